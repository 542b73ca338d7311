//! The mounts of services. Machines get a copy of a bind mount's source, so that must be a
//! file or folder that can be copied.

use std::{collections::BTreeSet, io::ErrorKind, path::Path};

use mvm_compose::{Error, MountKind, Problem, Project};
use mvm_text::quoted;

use crate::container::{Content, Mount};

/// Pseudo file systems of the host's kernel, which cannot be copied.
const KERNEL_FOLDERS: [&str; 3] = ["/dev", "/proc", "/sys"];

pub(super) fn convert(mount: &mvm_compose::Mount) -> Mount {
    let content = match mount.kind.clone() {
        MountKind::Volume { name, nocopy } => Content::Volume {
            name,
            is_empty: nocopy,
        },
        MountKind::Bind { source, .. } if source == Path::new("/dev/null") => Content::Text {
            text: String::new(),
            mode: 0o666,
            owner: (0, 0),
        },
        MountKind::Bind { source, .. } if source.exists() => Content::Host(source),
        MountKind::Bind { source, .. } => Content::NewFolder(source),
        MountKind::Tmpfs { size, mode } => Content::Memory { bytes: size, mode },
        MountKind::Content {
            text,
            mode,
            uid,
            gid,
        } => Content::Text {
            text,
            mode,
            owner: (uid, gid),
        },
    };
    Mount {
        target: mount.target.clone(),
        read_only: mount.read_only,
        content,
    }
}

/// Rejects sources that cannot be copied, and warns about missing ones.
pub(super) fn check(project: &Project, warnings: &mut Vec<Problem>) -> Result<(), Error> {
    let mounts = project.services.iter().flat_map(|service| &service.mounts);
    let binds = Vec::from_iter(mounts.filter_map(|mount| match &mount.value.kind {
        MountKind::Bind { source, create } => Some((source, *create, mount)),
        MountKind::Volume { .. } | MountKind::Tmpfs { .. } | MountKind::Content { .. } => None,
    }));
    let (mut problems, mut missing) = (Vec::new(), BTreeSet::new());
    for (source, create, mount) in &binds {
        let name = quoted(source.display());
        if let Err(why) = check_source(source, *create) {
            let problem = mount
                .place
                .problem(format_args!("could not mount {name}: {why}"));
            problems.push(problem.remedy(
                "A machine gets a copy of a file or directory; correct the path, or remove the mount",
            ));
        } else if !source.exists() && missing.insert(source) {
            // Data folders are often missing at first. A missing file is a mistake, unless a
            // service can create it.
            let is_written = binds.iter().any(|(outer, _, other)| {
                !other.value.read_only
                    && source.starts_with(outer)
                    && (source != outer || source.extension().is_none())
            });
            if !is_written {
                warnings.push(mount.place.problem(format_args!(
                    "{name} does not exist, so an empty directory is mounted"
                )));
            }
        }
    }
    if problems.is_empty() {
        Ok(())
    } else {
        Err(problems.into())
    }
}

fn check_source(source: &Path, create: bool) -> Result<(), String> {
    if source == Path::new("/dev/null") {
        return Ok(());
    }
    let is_of_host = KERNEL_FOLDERS
        .iter()
        .any(|folder| source.starts_with(folder))
        && !source
            .parent()
            .is_some_and(|parent| parent.starts_with("/dev/shm"));
    if source.parent().is_none() || is_of_host {
        return Err("it is a part of the host's system".to_owned());
    }
    match source.metadata() {
        Ok(found) if found.is_dir() || found.is_file() => Ok(()),
        Ok(_) => Err("it is a socket, a pipe or a device".to_owned()),
        Err(error) if error.kind() == ErrorKind::NotFound && create => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}
