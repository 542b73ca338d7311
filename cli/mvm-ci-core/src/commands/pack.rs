//! `mvm-ci pack`, and the unpacking for the commands that take a run.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    fs::{self, File},
    io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use mvm_inputs::{
    Index, Store,
    credentials::{Concern, concern, passwords},
    pack::{self, EXTENSION, Item},
};
use mvm_lab_core::{control::POINTER, run_folder::shell_line, runs_directory};
use mvm_machine_core::cache::Cache;
use mvm_suite::directories::is_run;
use mvm_text::{counted, quoted};
use serde_json::json;
use tempfile::TempDir;

use super::{latest, result::CommandOutcome, run};
use crate::{
    cli::PackArgs,
    command_error::{CommandResult, ErrorContext as _, exit_code},
};

/// Directories whose files are counted instead of listed.
const SUMMED: [&str; 6] = [
    "run/collected/",
    "run/cores/",
    "run/shared/",
    "run/",
    "/usr/",
    "/lib/",
];

#[derive(Debug, thiserror::Error)]
enum PackError {
    #[error("could not pack {}: it is not the directory of a run that has ended", quoted(.0.display()))]
    NoRun(PathBuf),
    #[error(
        "could not pack the run: {} is not kept on this host; pack it where it ran, or pack a replay",
        quoted(.0)
    )]
    Missing(String),
    #[error("could not write {}: it exists, and is not a pack", quoted(.0.display()))]
    Occupied(PathBuf),
    #[error("could not unpack {}", quoted(.0.display()))]
    Unpack(PathBuf, #[source] io::Error),
}

exit_code!(USAGE for PackError);

pub(super) fn pack(arguments: &PackArgs) -> CommandResult<CommandOutcome> {
    let (runs, json) = (&arguments.runs.runs, arguments.json);
    let folder = latest::run_folder(&unpacked(&arguments.folder, runs)?, runs, json, |_| true)?;
    if !is_run(&folder) {
        return Err(PackError::NoRun(folder).into());
    }
    let (folder, store) = (folder.canonicalize()?, Store::new(Cache::for_user()?));
    let index = Index::read(&folder)?;
    if let Some(name) = index.iter().flat_map(|it| it.missing(&store)).next() {
        return Err(PackError::Missing(name.to_owned()).into());
    }
    let name = Path::new(folder.file_name().unwrap_or_default()).with_added_extension(EXTENSION);
    let output = match &arguments.output {
        Some(directory) if directory.is_dir() => directory.join(name),
        file => file.clone().unwrap_or(name),
    };
    let is_free = output
        .metadata()
        .map_or(true, |it| it.is_file() && it.len() == 0);
    if !is_free && !pack::is_pack(&output) {
        return Err(PackError::Occupied(output).into());
    }
    let items = pack::items(&folder, index.as_ref(), &store)?;
    let mut warnings = warnings(&items, index.as_ref())?;
    if run::read_verdict(&folder)["cores"][0].is_object()
        && !items.iter().any(|it| it.name.starts_with("run/cores/"))
    {
        warnings.push("the run's cores are no longer kept; pack a replay to get new ones".into());
    }
    let bytes = write(&items, &output)
        .with_context(|| format!("could not write {}", quoted(output.display())))?;
    let mut text = listing(&items);
    text.extend(warnings.iter().map(|it| format!("warning: {it}\n")));
    let file = output.to_string_lossy().into_owned();
    let files = items
        .iter()
        .map(|it| json!({"name": it.name, "bytes": it.bytes}));
    let (file, size) = (shell_line(&[file]), size(bytes));
    let command = match (latest::can_be_replayed(&folder), index) {
        (true, Some(_)) => "replay",
        (true, None) => "replay --test DIR",
        (false, _) => "report",
    };
    text += &format!("wrote {file} ({size}); to open it: mvm-ci {command} {file}\n");
    run::print_text(json, &text)?;
    Ok(CommandOutcome::new(0)
        .with_folder(&folder)
        .with_path("file", &output)
        .with("files", Vec::from_iter(files))
        .with("warnings", warnings))
}

fn write(items: &[Item], output: &Path) -> io::Result<u64> {
    let part = tempfile::Builder::new()
        .permissions(fs::Permissions::from_mode(0o666))
        .tempfile_in(std::path::absolute(output)?.with_file_name(""))?;
    pack::write(items, &part)?;
    part.as_file().sync_all()?;
    Ok(part.persist(output)?.metadata()?.len())
}

fn warnings(items: &[Item], index: Option<&Index>) -> io::Result<Vec<String>> {
    let all = ["every input: runs that passed, and those of older versions, keep none".to_owned()];
    let left_out = index.map_or(&all[..], |it| &it.left_out).iter();
    let lacks = |it: &String| format!("a replay will lack {}", it.replace(char::is_control, "?"));
    let mut warnings = Vec::from_iter(left_out.map(lacks));
    let mut own = Vec::new();
    for item in items {
        if ["run/workload.json", Index::SETTINGS].contains(&&*item.name) {
            own.extend(passwords(&fs::read(&item.source)?));
        }
    }
    for item in items {
        let name = quoted(&item.name);
        warnings.extend(
            concern(&item.name, &item.source, &own)?.map(|found| match found {
                Concern::Credentials(Some(line)) => {
                    format!("{name} may have credentials: line {line}")
                }
                Concern::Credentials(None) => format!("{name} may have credentials"),
                Concern::Core => format!("{name} is a core, with any secrets of its process"),
            }),
        );
    }
    Ok(warnings)
}

fn listing(items: &[Item]) -> String {
    let mut rows = BTreeMap::<&str, (u64, usize)>::new();
    for item in items {
        let directory = SUMMED.into_iter().find(|it| item.name.starts_with(it));
        let row = rows.entry(directory.unwrap_or(&item.name)).or_default();
        *row = (row.0 + item.bytes, row.1 + 1);
    }
    let mut text = String::new();
    for (name, (bytes, files)) in rows {
        let _ = write!(
            text,
            "{:>10}  {}",
            size(bytes),
            name.replace(char::is_control, "?")
        );
        if SUMMED.contains(&name) {
            let _ = write!(text, " ({})", counted(files, "file", "files"));
        }
        text.push('\n');
    }
    text + "images and other binary files are not searched for credentials\n"
}

fn size(bytes: u64) -> String {
    match bytes.div_ceil(1 << 10) {
        kib @ ..1024 => format!("{kib} KiB"),
        kib => format!("{:.1} MiB", kib as f64 / 1024.0),
    }
}

/// Returns `named`, or if it is a pack, its run directory in `runs`.
pub(super) fn unpacked(named: &Path, runs: &Path) -> CommandResult<PathBuf> {
    if !pack::is_pack(named) {
        return Ok(named.to_owned());
    }
    let folder = unpack(named, runs, Cache::for_user()?);
    Ok(folder.map_err(|error| PackError::Unpack(named.to_owned(), error))?)
}

/// If `named` is a pack, returns its run in a temporary directory, without the inputs.
pub(super) fn temporary(named: &Path) -> CommandResult<Option<TempDir>> {
    let run = pack::is_pack(named).then(|| {
        let run = tempfile::tempdir()?;
        pack::unpack(File::open(named)?, run.path(), None).map(|()| run)
    });
    let failed = |error| PackError::Unpack(named.to_owned(), error);
    Ok(run.transpose().map_err(failed)?)
}

fn unpack(file: &Path, runs: &Path, cache: Cache) -> io::Result<PathBuf> {
    let key = cache.file_key(file).map_err(io::Error::other)?;
    let (packs, store) = (runs.join("packs"), Store::new(cache));
    let folder = packs.join(key.short());
    if Index::read(&folder)?.is_some_and(|index| index.missing(&store).is_empty()) {
        return Ok(folder);
    }
    runs_directory::create(runs)?;
    fs::create_dir_all(&packs)?;
    let part = tempfile::tempdir_in(packs)?;
    let unpacked = pack::unpack(File::open(file)?, part.path(), Some(&store));
    store.enforce_limit();
    unpacked?;
    if !is_run(part.path()) {
        return Err(io::Error::other("it has no run"));
    }
    // They would name a socket of this host, count in its hunts, and run scripts in its browser.
    for name in [POINTER, runs_directory::SHARD_FILE, "report.html"] {
        let _ = fs::remove_file(part.path().join(name));
    }
    match fs::rename(part.path(), &folder) {
        Err(error) if !folder.is_dir() => Err(error),
        _ => Ok(folder),
    }
}
