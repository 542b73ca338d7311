//! Takes directories of cores out of the place where they wait, whose content is untrusted.

use std::{
    fs::{self, DirBuilder, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::{Path, PathBuf},
};

use mvm_agent::fault::{CORES_PREFIX, is_plain};

pub(super) const PER_DIRECTORY_MAX: usize = 4;

/// Moves the regular files with plain names to `target`, and returns the first few cores.
pub(super) fn take(waiting: &Path, name: &str, target: &Path) -> io::Result<Vec<PathBuf>> {
    // Here, guests can no longer replace a file with a link.
    let private = tempfile::tempdir_in(waiting)?;
    let source = private.path().join(name);
    fs::rename(waiting.join(format!("{CORES_PREFIX}{name}")), &source)?;
    if source.is_symlink() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    let mut cores = Vec::new();
    for entry in fs::read_dir(source)?.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type()?.is_file() && name.chars().all(is_plain) && name != ".gdbinit" {
            let (old, new) = (entry.path(), target.join(&name));
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(target)?;
            fs::set_permissions(&old, Permissions::from_mode(0o600))?;
            fs::rename(&old, &new).or_else(|_| fs::copy(&old, &new).map(drop))?;
            cores.extend(name.ends_with(".core").then_some(new));
        }
    }
    cores.sort();
    cores.truncate(PER_DIRECTORY_MAX);
    Ok(cores)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_regular_files_with_plain_names_are_taken() {
        let runs = tempfile::tempdir().unwrap();
        let folder = runs.path().join("waiting");
        let saved = |name| folder.join(format!("{CORES_PREFIX}{name}"));
        fs::create_dir_all(saved("0")).unwrap();
        fs::write(saved("0/db.7.core"), "").unwrap();
        fs::write(saved("0/a\nb.7.core"), "").unwrap();
        symlink("db.7.core", saved("0/db")).unwrap();
        symlink(saved("0"), saved("1")).unwrap();
        let target = runs.path().join("cores");
        take(&folder, "1", &target).unwrap_err();
        let cores = take(&folder, "0", &target).unwrap();
        assert_eq!(cores[0].metadata().unwrap().permissions().mode(), 0o100_600);
        assert_eq!(fs::read_dir(target).unwrap().count(), 1);
    }
}
