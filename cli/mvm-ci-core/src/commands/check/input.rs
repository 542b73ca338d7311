//! Finds the histories in folders, and opens them whatever their compression and encoding.

use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, Cursor, Read},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use flate2::read::MultiGzDecoder;
use mvm_check_core::operations::{CutOff, History, ReadError, ReadOptions, read_with};
use mvm_text::listed;

use crate::commands::connect::InputError;

const WHAT: &str = "the history";

/// The history of a run, from the most to the least complete form. Each may end in `.gz`.
pub(super) const NAMES: [&str; 5] = [
    "history.edn",
    "history.jsonl",
    "history.json",
    "history.txt",
    "jepsen.log",
];

/// Jepsen's runs are in `store/TEST/TIME`, and a test's name may have a slash.
const DEPTH_MAX: u32 = 4;

/// Returns the name of an input for use in messages.
pub(super) fn name(path: &Path) -> String {
    if path.as_os_str() == "-" {
        "standard input".to_owned()
    } else {
        path.display().to_string()
    }
}

/// Expands each folder in `paths` to the histories of the runs in it.
pub(super) fn files(paths: &[PathBuf]) -> Result<Vec<PathBuf>, InputError> {
    let mut files = Vec::new();
    for path in paths {
        if path.as_os_str() == "-" || !path.is_dir() {
            files.push(path.clone());
            continue;
        }
        let none = || {
            io::Error::other(format!(
                "neither the directory nor its subdirectories contain one of {}",
                listed(NAMES)
            ))
        };
        let found = runs(path, DEPTH_MAX).and_then(|found| {
            if found.is_empty() {
                Err(none())
            } else {
                Ok(found)
            }
        });
        files.extend(found.map_err(|error| InputError::File {
            what: WHAT,
            path: path.clone(),
            error,
        })?);
    }
    Ok(files)
}

/// Finds one history per run. Skips symlinks such as `latest`, and a run's subfolders, which repeat
/// its history by key.
fn runs(folder: &Path, depth: u32) -> io::Result<Vec<PathBuf>> {
    let mut candidates = NAMES
        .iter()
        .flat_map(|name| [folder.join(name), folder.join(format!("{name}.gz"))]);
    if let Some(history) = candidates.find(|path| path.is_file()) {
        return Ok(vec![history]);
    }
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if depth > 0 && entry.file_type()?.is_dir() {
            found.extend(runs(&entry.path(), depth - 1)?);
        }
    }
    found.sort();
    Ok(found)
}

/// Rejects an output path that would overwrite a history, as in `--html a.edn b.edn`, or whose
/// folder does not exist.
pub(super) fn check_page_path(page: &Path, histories: &[PathBuf]) -> io::Result<()> {
    let identity = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    let is_input = identity(page).is_some()
        && histories
            .iter()
            .any(|history| identity(history) == identity(page));
    let extension = page.extension().and_then(|extension| extension.to_str());
    let looks_like_one = page.is_file()
        && matches!(
            extension,
            Some("edn" | "jsonl" | "json" | "txt" | "log" | "gz")
        );
    if is_input || looks_like_one {
        return Err(io::Error::other(
            "it would overwrite a history; name a file that ends in .html",
        ));
    }
    let folder = page
        .parent()
        .filter(|folder| !folder.as_os_str().is_empty());
    folder.map_or(Ok(()), |folder| fs::metadata(folder).map(drop))
}

pub(super) fn load(
    path: &Path,
    options: ReadOptions,
) -> Result<(History, Option<CutOff>), InputError> {
    if path.as_os_str() == "-" {
        return parse(io::stdin().lock(), options)
            .map_err(|error| InputError::Stdin { what: WHAT, error });
    }
    File::open(path)
        .and_then(|file| parse(file, options))
        .map_err(|error| InputError::File {
            what: WHAT,
            path: path.to_owned(),
            error,
        })
}

/// Returns up to `bytes` from the beginning of a file, without its compression.
pub(super) fn head(path: &Path, bytes: u64) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    match peek_magic(File::open(path)?)? {
        ([0x1f, 0x8b], input) => MultiGzDecoder::new(input)
            .take(bytes)
            .read_to_end(&mut head),
        (_, input) => input.take(bytes).read_to_end(&mut head),
    }?;
    Ok(head)
}

fn parse(input: impl Read, options: ReadOptions) -> io::Result<(History, Option<CutOff>)> {
    match peek_magic(input)? {
        ([0x1f, 0x8b], input) => parse_text(MultiGzDecoder::new(input), options),
        (_, input) => parse_text(input, options),
    }
}

fn parse_text(input: impl Read, options: ReadOptions) -> io::Result<(History, Option<CutOff>)> {
    let (first, mut input) = peek_magic(input)?;
    let read = match first {
        // UTF-16 is read as a whole.
        [0xff, 0xfe] | [0xfe, 0xff] => {
            let mut bytes = Vec::new();
            let most = options.limits.bytes as u64;
            input.by_ref().take(most + 1).read_to_end(&mut bytes)?;
            if bytes.len() as u64 > most {
                let reason = format!("it is UTF-16 of more than {most} bytes; save it as UTF-8");
                return Err(io::Error::other(reason));
            }
            let text = mvm_text::decode(bytes).map_err(io::Error::other)?;
            read_with(text.as_bytes(), options)
        }
        _ => read_with(input, options),
    };
    read.map_err(|error| match error {
        ReadError::Io(error) => error,
        error => io::Error::other(error),
    })
}

/// Returns the first two bytes, and a reader that still yields the whole input.
fn peek_magic(mut input: impl Read) -> io::Result<([u8; 2], impl BufRead)> {
    let mut first = Vec::new();
    input.by_ref().take(2).read_to_end(&mut first)?;
    let mut bytes = [0; 2];
    bytes[..first.len()].copy_from_slice(&first);
    Ok((bytes, BufReader::new(Cursor::new(first).chain(input))))
}
