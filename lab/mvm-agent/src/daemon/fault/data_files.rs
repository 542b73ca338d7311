//! Finds the files in which processes keep their data.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use glob::Pattern;

use super::paths::is_skipped;
use super::process::{self, Process};
use crate::daemon::container::is_container_machine;

/// Folders for logs and for files that need not outlast a restart.
const NOT_DATA: [&str; 5] = ["/var/log", "/run", "/var/run", "/var/tmp", "/tmp"];
/// The types of tmpfs and ramfs (statfs(2)).
const IN_MEMORY: [u32; 2] = [0x0102_1994, 0x8584_58f6];
/// The link of a descriptor has this permission if the descriptor is open for writing.
const WRITABLE: u32 = 0o200;

/// Returns, as patterns, the files with content on a disk that the processes have open for writing. If all are empty, as lock
/// files are, it returns the files beside them.
pub(super) fn of(processes: &[&Process]) -> Vec<String> {
    let (mut written, mut output) = (BTreeSet::new(), BTreeSet::new());
    let pids = processes.iter().map(|process| process.status.id.pid);
    for (link, path) in pids.flat_map(process::descriptors) {
        if link.ends_with("1") || link.ends_with("2") {
            output.insert(path);
        } else if fs::symlink_metadata(link).is_ok_and(|link| link.mode() & WRITABLE != 0) {
            written.insert(path);
        }
    }
    written.retain(|path| !output.contains(path) && is_stored(path));
    let mut files = Vec::from_iter(written.iter().filter(|path| has_content(path)).cloned());
    if files.is_empty() {
        files = beside(&written);
        files.retain(|path| !output.contains(path) && is_stored(path) && has_content(path));
    }
    let names = files.iter().filter_map(|path| path.to_str());
    names.map(Pattern::escape).collect()
}

/// Lists all that is in the folders of these files.
fn beside(files: &BTreeSet<PathBuf>) -> Vec<PathBuf> {
    let (mut folders, mut paths) = (BTreeSet::new(), BTreeSet::new());
    folders.extend(
        files
            .iter()
            .filter_map(|file| Some(file.parent()?.to_owned())),
    );
    let entries = folders.into_iter().flat_map(fs::read_dir).flatten();
    paths.extend(entries.flatten().map(|entry| entry.path()));
    Vec::from_iter(paths)
}

/// Whether a path names a regular file on a disk, in a folder that may hold data.
fn is_stored(path: &Path) -> bool {
    let device = |folder: &Path| fs::metadata(folder).ok().map(|folder| folder.dev());
    may_hold_data(path)
        && fs::symlink_metadata(path).is_ok_and(|file| file.is_file())
        // Changes of a machine's root stay in memory.
        && (is_container_machine() || path.parent().and_then(device) != device(Path::new("/")))
        && rustix::fs::statfs(path).is_ok_and(|system| !IN_MEMORY.contains(&(system.f_type as u32)))
}

/// Whether a path is in a folder that may hold data.
pub(super) fn may_hold_data(path: &Path) -> bool {
    let is_in = |folders: &[&str]| folders.iter().any(|folder| path.starts_with(folder));
    path.is_absolute()
        && !is_skipped(path)
        && !is_in(&NOT_DATA[..3])
        // All of a container's root is on its disk, and some images keep their data in `/tmp`.
        && (!is_in(&NOT_DATA[3..]) || is_container_machine())
}

fn has_content(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.len() > 0)
}
