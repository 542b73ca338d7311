//! The place of cores and kept inputs, which may have secrets. CI publishes run directories and
//! shares the cache, and cannot be recognized, so they go to the user's state directory.

use std::{
    env,
    fs::{self, DirBuilder},
    hash::{BuildHasher as _, RandomState},
    io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    sync::LazyLock,
};

use mvm_machine_core::cache::{Cache, ContentKey, Shelf};

/// The shelf of cores that are kept out of their run directories.
pub const CORES: Shelf = Shelf {
    name: "cores",
    unused_max: None,
};
const CORES_BYTES_MAX: u64 = 2 << 30;
/// A file in a run directory that identifies its cores, also after a move.
const CORES_ID: &str = "dumps.id";
/// A file in a cache that lists the state directories that were used with it. Others may have
/// written it, so it never decides where a file is stored.
const STATES: &str = "state-directories";

fn apart() -> Option<io::Result<Cache>> {
    static STATE: LazyLock<Option<Cache>> = LazyLock::new(|| {
        let below = |name, path| Some(PathBuf::from(env::var_os(name)?).join(path));
        let named = [
            below("XDG_STATE_HOME", "mvm-ci"),
            below("HOME", ".local/state/mvm-ci"),
        ];
        let absolute = named.into_iter().flatten().filter(|it| it.is_absolute());
        absolute
            .flat_map(Cache::at)
            .find(|it| tempfile::tempfile_in(it.root()).is_ok())
            .or_else(|| temporary(&env::temp_dir()))
    });
    let error = || io::Error::other("set XDG_STATE_HOME to a writable directory");
    let is_private = env::var("MVM_CI_PRIVATE").is_ok_and(|it| it == "1" || it == "true");
    (!is_private).then(|| STATE.clone().ok_or_else(error))
}

/// Returns the user's one directory in `parent`, unless another user could have prepared it.
fn temporary(parent: &Path) -> Option<Cache> {
    let user = tempfile::tempfile_in(parent).ok()?.metadata().ok()?.uid();
    let path = parent.join(format!("mvm-ci-state-{user}"));
    let _ = DirBuilder::new().mode(0o700).create(&path);
    let found = fs::symlink_metadata(&path).ok()?;
    let is_own = found.is_dir() && found.uid() == user && found.mode().trailing_zeros() >= 6;
    is_own.then(|| Cache::at(path).ok())?
}

/// Returns the cache that has the kept inputs of `cache`.
pub fn private_cache(cache: &Cache) -> io::Result<Cache> {
    apart().unwrap_or_else(|| Ok(cache.clone()))
}

/// Returns the places of what was kept with another `HOME` or `MVM_CI_PRIVATE`.
pub(crate) fn other_places(cache: &Cache) -> Vec<Cache> {
    let listed = fs::read_to_string(cache.root().join(STATES)).unwrap_or_default();
    let existing = listed.lines().filter(|it| Path::new(it).is_dir());
    Vec::from_iter(existing.flat_map(Cache::at).chain([cache.clone()]))
}

/// Adds `state` to [`other_places`], unless the cache is read-only.
pub(crate) fn register(cache: &Cache, state: &Cache) {
    let known = other_places(cache);
    if known.iter().all(|it| it.root() != state.root()) {
        let states = known.iter().filter(|it| it.root() != cache.root());
        let lines = states
            .chain([state])
            .map(|it| format!("{}\n", it.root().display()));
        let _ = fs::write(cache.root().join(STATES), String::from_iter(lines));
    }
}

pub(crate) fn cores_key(run: &Path) -> io::Result<ContentKey> {
    let id = fs::read(run.join(CORES_ID))?;
    Ok(ContentKey::of("cores").bytes(&id).finish())
}

/// Returns the directory for the cores of a run directory.
pub fn cores_of(run: &Path) -> io::Result<PathBuf> {
    let Some(cache) = apart().transpose()? else {
        return Ok(run.join(CORES.name));
    };
    if cores_key(run).is_err() {
        let id = RandomState::new().hash_one(run);
        fs::write(run.join(CORES_ID), format!("{id:x}\n"))?;
    }
    let shelf = cache.root().join(CORES.name);
    cache.shrink(&[CORES], CORES_BYTES_MAX);
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&shelf)?;
    Ok(shelf.join(cores_key(run)?.as_str()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn commands_without_a_home_share_one_closed_directory() {
        let parent = tempfile::tempdir().unwrap();
        let [first, second] = [(); 2].map(|()| temporary(parent.path()).unwrap());
        assert_eq!(first.root(), second.root());
        fs::set_permissions(first.root(), fs::Permissions::from_mode(0o777)).unwrap();
        assert!(temporary(parent.path()).is_none());
    }
}
