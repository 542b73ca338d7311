//! The place of cores and kept inputs, which may have secrets. CI publishes run directories and
//! shares the cache, so there they go to the user's state directory instead.

use std::{
    env,
    ffi::OsString,
    fs::DirBuilder,
    io,
    os::unix::fs::DirBuilderExt as _,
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
/// Most services set the first. The others are those of Jenkins and TeamCity, Azure Pipelines,
/// CodeBuild, Cloud Build, Bamboo and GoCD.
const SIGNS_OF_CI: [&str; 7] = [
    "CI",
    "BUILD_NUMBER",
    "TF_BUILD",
    "CODEBUILD_BUILD_ID",
    "BUILDER_OUTPUT",
    "bamboo_buildKey",
    "GO_PIPELINE_NAME",
];

fn is_published(variable: impl Fn(&str) -> Option<OsString>) -> bool {
    match variable("MVM_CI_PRIVATE").filter(|it| !it.is_empty()) {
        Some(value) => value != "1" && value != "true",
        None => SIGNS_OF_CI.iter().any(|name| variable(name).is_some()),
    }
}

fn apart() -> Option<io::Result<Cache>> {
    static STATE: LazyLock<Option<Cache>> = LazyLock::new(|| {
        let below = |name, path| Some(PathBuf::from(env::var_os(name)?).join(path));
        let named = [
            below("XDG_STATE_HOME", "mvm-ci"),
            below("HOME", ".local/state/mvm-ci"),
        ];
        let mut absolute = named.into_iter().flatten().filter(|it| it.is_absolute());
        let temporary = || Cache::at(tempfile::tempdir().ok()?.keep()).ok();
        absolute
            .find_map(|it| Cache::at(it).ok())
            .or_else(temporary)
    });
    let error = || io::Error::other("set XDG_STATE_HOME to a writable directory");
    is_published(|name| env::var_os(name)).then(|| STATE.clone().ok_or_else(error))
}

/// Returns the cache that has the kept inputs of `cache`.
pub fn private_cache(cache: &Cache) -> io::Result<Cache> {
    apart().unwrap_or_else(|| Ok(cache.clone()))
}

/// Returns the directory for the cores of a run directory.
pub fn cores_of(run: &Path) -> io::Result<PathBuf> {
    let Some(cache) = apart().transpose()? else {
        return Ok(run.join(CORES.name));
    };
    let run = run.canonicalize()?.into_os_string();
    let key = ContentKey::of("cores").bytes(run.as_encoded_bytes());
    let shelf = cache.root().join(CORES.name);
    cache.shrink(&[CORES], CORES_BYTES_MAX);
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&shelf)?;
    Ok(shelf.join(key.finish().as_str()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn runs_in_ci_are_published_unless_the_user_says_otherwise() {
        for (variables, expected) in [
            ("HOME=/", false),
            ("CI=woodpecker", true),
            ("BUILD_NUMBER=7 MVM_CI_PRIVATE=", true),
            ("CI=true MVM_CI_PRIVATE=1", false),
            ("MVM_CI_PRIVATE=0", true),
        ] {
            let pairs = || variables.split(' ').filter_map(|it| it.split_once('='));
            let variable = |name: &str| Some(pairs().find(|it| it.0 == name)?.1.into());
            assert_eq!(super::is_published(variable), expected, "{variables}");
        }
    }
}
