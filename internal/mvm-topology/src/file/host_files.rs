//! Files of the host that machines are to have, and programs told by their paths: whether they are there is found out
//! before anything boots.

use std::{io, path::Path};

use super::{FileError, FilePlace};
use crate::{suggestion::nearest, topology::Topology};

/// Refuses a topology, told by a text at `path`, whose machines are to have a file that cannot be read.
pub(super) fn check(topology: &Topology, text: &str, path: &Path) -> Result<(), FileError> {
    let folder = path.parent().unwrap_or(Path::new(""));
    let files = topology.host_files().map(|(machine, guest, host)| {
        let keys = ["machines", machine, "files", guest, "host"];
        (keys.map(str::to_owned).to_vec(), host)
    });
    let programs = topology.image.renamed_programs.iter().map(|(host, _)| {
        let keys = ["image", "programs", &as_told(host, folder)];
        (keys.map(str::to_owned).to_vec(), host.as_path())
    });
    for (keys, host) in files.chain(programs) {
        check_readable(host).map_err(|source| FileError::HostFile {
            place: FilePlace::of(text, path, &[keys]),
            path: host.to_owned(),
            source,
            suggestion: file_like(host, folder),
        })?;
    }
    Ok(())
}

/// A file's path as the topology in `folder` tells it.
fn as_told(path: &Path, folder: &Path) -> String {
    let told = path.strip_prefix(folder).unwrap_or(path);
    told.display().to_string()
}

fn check_readable(path: &Path) -> io::Result<()> {
    let metadata = std::fs::metadata(path)?;
    if metadata.is_dir() {
        return Err(io::ErrorKind::IsADirectory.into());
    }
    // A pipe's content can be had once, when the machine starts.
    if metadata.is_file() {
        std::fs::File::open(path)?;
    }
    Ok(())
}

/// A file beside a missing one whose name may be meant, as the topology in `folder` would tell it.
fn file_like(missing: &Path, folder: &Path) -> Option<String> {
    let beside = match missing.parent()? {
        here if here.as_os_str().is_empty() => Path::new("."),
        beside => beside,
    };
    let names = std::fs::read_dir(beside).ok()?.flatten();
    let names: Vec<String> = names
        .filter(|entry| entry.file_type().is_ok_and(|kind| !kind.is_dir()))
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect();
    let like = nearest(
        missing.file_name()?.to_str()?,
        names.iter().map(String::as_str),
    )?;
    Some(as_told(&missing.with_file_name(like), folder))
}
