//! The fingerprint of a source tree, which shows whether a part passed on the same sources, and its changed files.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use anyhow::{Context, ensure};

/// Hashes the name, mode and content of every file that git does not ignore, committed or not.
///
/// Another version of Rust may hash differently, and then all parts run again.
pub(super) fn fingerprint(root: &Path) -> anyhow::Result<String> {
    let mut hasher = DefaultHasher::new();
    let names = list(
        root,
        &[
            "ls-files",
            "-z",
            "--cached",
            "--others",
            "--exclude-standard",
        ],
    )?;
    let names = BTreeSet::from_iter(names);
    ensure!(!names.is_empty(), "git lists no file in {}", root.display());
    for name in names {
        let path = root.join(&name);
        // Git lists a submodule or a nested repository as a folder. Nothing is built from one.
        if path.symlink_metadata().is_ok_and(|file| file.is_dir()) {
            continue;
        }
        match read(&path) {
            // Git lists a deleted file until the deletion is staged.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            file => {
                let file = file.with_context(|| format!("could not read {}", path.display()))?;
                (name, file).hash(&mut hasher);
            }
        }
    }
    Ok(format!("{:016x}", hasher.finish()))
}

/// Returns the tracked files that differ from those of a commit.
pub(super) fn changed(root: &Path, commit: &str) -> anyhow::Result<Vec<PathBuf>> {
    let diff = ["diff", "-z", "--name-only", "--no-renames"];
    list(
        root,
        &[&diff[..], &["--end-of-options", commit, "--"]].concat(),
    )
}

fn list(root: &Path, arguments: &[&str]) -> anyhow::Result<Vec<PathBuf>> {
    let output = without_hook_variables(&mut Command::new("git"))
        .args(arguments)
        .current_dir(root)
        .output()
        .context("could not start git to list the source files")?;
    ensure!(
        output.status.success(),
        "could not list the source files: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    let names = output.stdout.split(|byte| *byte == 0);
    let names = names.filter(|name| !name.is_empty());
    Ok(names.map(|name| OsStr::from_bytes(name).into()).collect())
}

/// Makes git use the repository of its folder. In a hook, these variables name the hook's repository.
pub(super) fn without_hook_variables(command: &mut Command) -> &mut Command {
    command
        .env_remove("GIT_DIR")
        .env_remove("GIT_INDEX_FILE")
        .env_remove("GIT_WORK_TREE")
}

/// Returns a file's mode and content. The content of a symbolic link is its target.
fn read(path: &Path) -> io::Result<(u32, Vec<u8>)> {
    let metadata = fs::symlink_metadata(path)?;
    let content = match metadata.is_symlink() {
        true => fs::read_link(path)?.as_os_str().as_bytes().to_vec(),
        false => fs::read(path)?,
    };
    Ok((metadata.permissions().mode(), content))
}
