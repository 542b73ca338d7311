//! A run and its inputs in one file: a tar archive, compressed with Zstandard.
//!
//! It has only regular files: `mvm-ci-pack` with the format's version, then `run/PATH` and
//! `inputs/HASH`. The reader trusts nothing in it.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::ffi::OsStringExt as _,
    path::{Component, Path, PathBuf},
};

use mvm_text::quoted;
use tar::{Archive, Builder, EntryType, Header};

use crate::{
    index::{Index, UNPACKED},
    private::{CORES, cores_key},
    store::{self, RUN_BYTES_MAX, Store},
};

/// The extension of a pack's default name. Packs are recognized by their content.
pub const EXTENSION: &str = "mvmpack";
const SIGNATURE: &str = "mvm-ci-pack";
const VERSION: &str = "1\n";
const DAMAGED: &str = "it is damaged, or was changed after packing";
const BYTES_MAX: u64 = 8 << 30;
const FILES_MAX: usize = 100_000;
const PATH_BYTES_MAX: u64 = 1024;
/// The limit for a JSON file, which commands read whole.
const JSON_BYTES_MAX: u64 = 256 << 20;

/// A file to pack.
#[derive(Debug)]
pub struct Item {
    /// Its name for the user.
    pub name: String,
    /// Its path on this host.
    pub source: PathBuf,
    /// Its length.
    pub bytes: u64,
    /// Its path in the pack.
    place: PathBuf,
}

/// Lists the regular files of a run directory and its cores, and then its inputs.
pub fn items(run: &Path, index: Option<&Index>, store: &Store) -> io::Result<Vec<Item>> {
    let mut items = Vec::new();
    let mut directories = vec![(run.to_owned(), PathBuf::from("run"))];
    if !run.join(CORES.name).exists() {
        let cores = store.search(|cache| cache.find(CORES, &cores_key(run).ok()?));
        directories.extend(cores.map(|it| (it, Path::new("run").join(CORES.name))));
    }
    while let Some((directory, place)) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let (source, place) = (entry.path(), place.join(entry.file_name()));
            // Links are not followed: guests can make them in the shared directory.
            let metadata = entry.metadata()?;
            if metadata.is_dir() {
                directories.push((source, place));
            } else if metadata.is_file() && place.extension().is_none_or(|it| it != EXTENSION) {
                let (name, bytes) = (place.display().to_string(), metadata.len());
                items.push(Item {
                    name,
                    source,
                    bytes,
                    place,
                });
            }
        }
    }
    items.sort_by(|one, other| one.place.cmp(&other.place));
    for (name, blob) in index.into_iter().flat_map(Index::blobs) {
        let source = store.path(blob)?;
        items.push(Item {
            name: name.to_owned(),
            bytes: source.metadata()?.len(),
            source,
            place: Path::new("inputs").join(blob.key().as_str()),
        });
    }
    Ok(items)
}

/// Writes a pack, unless [`unpack`] would refuse it.
pub fn write(items: &[Item], output: impl Write) -> io::Result<()> {
    let (mut seen, mut budget) = (BTreeSet::new(), Budget::default());
    let items = Vec::from_iter(items.iter().filter(|item| seen.insert(&item.place)));
    for item in &items {
        budget.spend(&item.place, item.bytes)?;
    }
    let mut encoder = zstd::Encoder::new(output, zstd::DEFAULT_COMPRESSION_LEVEL)?;
    encoder.include_checksum(true)?;
    let mut archive = Builder::new(encoder);
    let mut append = |place: &Path, bytes: u64, content: &mut dyn Read| {
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::Regular);
        header.set_mode(0o600);
        header.set_size(bytes);
        let mut content = content.take(bytes);
        archive.append_data(&mut header, place, &mut content)?;
        require(content.limit() == 0, "a file changed while it was packed")
    };
    append(
        SIGNATURE.as_ref(),
        VERSION.len() as u64,
        &mut VERSION.as_bytes(),
    )?;
    for item in items {
        append(&item.place, item.bytes, &mut File::open(&item.source)?)?;
    }
    archive.into_inner()?.finish()?.flush()
}

/// Returns whether `path` is a regular file that begins like a pack, or is named like a pack.
pub fn is_pack(path: &Path) -> bool {
    let begins = || {
        let mut name = [0; SIGNATURE.len()];
        zstd::Decoder::new(File::open(path)?)?.read_exact(&mut name)?;
        io::Result::Ok(name == SIGNATURE.as_bytes())
    };
    let is_named = path.extension().is_some_and(|it| it == EXTENSION);
    is_named && !path.exists() || path.is_file() && (is_named || begins().unwrap_or(false))
}

/// Unpacks the run into the empty directory `run`, and its inputs into `store` if there is one.
pub fn unpack(pack: impl Read, run: &Path, store: Option<&Store>) -> io::Result<()> {
    File::create(run.join(UNPACKED))?;
    let mut archive = Archive::new(Decoded(zstd::Decoder::new(pack)?));
    // The library would load extension headers of any size.
    let mut entries = archive.entries()?.raw(true);
    let first = entries.next().and_then(Result::ok);
    let first = first.filter(|entry| *entry.path_bytes() == *SIGNATURE.as_bytes());
    let first =
        first.ok_or_else(|| io::Error::other("it is damaged, or not a file of `mvm-ci pack`"))?;
    let version = io::read_to_string(first.take(16))?;
    require(version == VERSION, "it needs a newer mvm-ci")?;
    let (mut budget, mut long_name, mut blobs) = (Budget::default(), None, BTreeSet::new());
    for entry in entries {
        let mut entry = entry?;
        let kind = entry.header().entry_type();
        if kind.is_gnu_longname() && long_name.is_none() && entry.size() <= PATH_BYTES_MAX {
            let name = long_name.insert(Vec::new());
            entry.read_to_end(name)?;
            name.pop_if(|last| *last == 0);
            continue;
        }
        let place = long_name
            .take()
            .unwrap_or_else(|| entry.path_bytes().into());
        let place = PathBuf::from(OsString::from_vec(place));
        let name = quoted(place.display());
        let is_plain = place
            .components()
            .all(|it| matches!(it, Component::Normal(_)));
        require(
            kind.is_file() && is_plain,
            format!("{DAMAGED}: {name} is not a regular file within it"),
        )?;
        budget.spend(&place, entry.size())?;
        if let Ok(path) = place.strip_prefix("run") {
            let path = run.join(path);
            fs::create_dir_all(path.parent().unwrap_or(run))?;
            store::copy(&mut entry, &File::create(path)?)?;
        } else if let Some(store) = store {
            blobs.insert(store.add(entry)?);
        }
    }
    // Otherwise a pack could get at other files of the store by their hashes.
    let index = Index::read(run)?.filter(|_| store.is_some());
    for (name, blob) in index.iter().flat_map(Index::blobs) {
        require(
            blobs.contains(blob),
            format!("{DAMAGED}: it lacks {}", quoted(name)),
        )?;
    }
    // The checksum is at the end.
    let rest = io::copy(&mut archive.into_inner().take(1 << 20), &mut io::sink())?;
    require(rest < 1 << 20, "it has data after its end")
}

/// Separates the errors of a decoder from those of writing its output.
struct Decoded<R>(R);

impl<R: Read> Read for Decoded<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(buffer);
        read.map_err(|error| io::Error::new(error.kind(), format!("{DAMAGED}: {error}")))
    }
}

/// The size of a pack so far.
#[derive(Default)]
struct Budget {
    bytes: u64,
    /// More than one run can keep would displace the failures of the user from the store.
    input_bytes: u64,
    files: usize,
}

impl Budget {
    fn spend(&mut self, place: &Path, bytes: u64) -> io::Result<()> {
        // Each of its directories may take a block.
        let directories = 4096 * place.components().count() as u64;
        self.bytes = self.bytes.saturating_add(bytes).saturating_add(directories);
        if !place.starts_with("run") {
            self.input_bytes = self.input_bytes.saturating_add(bytes);
        }
        self.files += 1;
        let is_json = place.extension().is_some_and(|it| it == "json");
        let limit = match () {
            () if self.bytes > BYTES_MAX => format!("{} GiB", BYTES_MAX >> 30),
            () if self.input_bytes > RUN_BYTES_MAX + JSON_BYTES_MAX => {
                format!("{} GiB of inputs", RUN_BYTES_MAX >> 30)
            }
            () if self.files > FILES_MAX => format!("{FILES_MAX} files"),
            () if is_json && bytes > JSON_BYTES_MAX => {
                format!("{} MiB for a JSON file", JSON_BYTES_MAX >> 20)
            }
            () if place.as_os_str().len() as u64 >= PATH_BYTES_MAX => {
                format!("{PATH_BYTES_MAX} bytes for a path")
            }
            () => return Ok(()),
        };
        let name = quoted(place.display());
        Err(io::Error::other(format!(
            "{name} exceeds a pack's limit of {limit}"
        )))
    }
}

fn require(holds: bool, otherwise: impl Into<String>) -> io::Result<()> {
    holds
        .then_some(())
        .ok_or_else(|| io::Error::other(otherwise.into()))
}
