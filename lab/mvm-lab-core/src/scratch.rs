//! Private temporary folders. They are removed on drop, or by the watcher if this process is
//! killed.

use std::{
    fs::Permissions,
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use mvm_machine_core::{
    cache::Cache,
    process::{Keeper, PathGuard},
};

/// Creates a folder in the host's temporary folder. It is guarded while still empty.
pub fn folder() -> io::Result<PathGuard> {
    guarded(&std::env::temp_dir())
}

/// Creates a folder on the cache's file system, so that its files can move into the cache without
/// copying. Falls back to [`folder`] if the cache is not writable.
pub(crate) fn folder_in(cache: &Cache) -> io::Result<PathGuard> {
    let running = cache.root().join("running");
    let made = std::fs::create_dir_all(&running).and_then(|()| guarded(&running));
    made.or_else(|error| {
        tracing::warn!(%error, "the cache is not writable; using the temporary directory");
        folder()
    })
}

/// Creates a folder whose path has at most `path_bytes_max` bytes, to fit in a socket address.
pub(crate) fn folder_with_short_path(path_bytes_max: usize) -> io::Result<PathGuard> {
    let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    let parents = runtime
        .filter(|folder| folder.is_absolute())
        .into_iter()
        .chain([std::env::temp_dir(), PathBuf::from("/tmp")]);
    let mut last = io::Error::from(io::ErrorKind::InvalidFilename);
    for parent in parents {
        match guarded(&parent) {
            Ok(folder) if folder.path().as_os_str().len() <= path_bytes_max => return Ok(folder),
            Ok(_) => {}
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Creates a guarded folder in `parent`.
pub(crate) fn guarded(parent: &Path) -> io::Result<PathGuard> {
    let keeper = Keeper::get().map_err(io::Error::other)?;
    let folder = tempfile::Builder::new()
        .prefix(&format!("mvm-ci-{}-", std::process::id()))
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(parent)?;
    keeper.guard_path(&folder.keep()).map_err(io::Error::other)
}
