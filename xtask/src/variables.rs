//! The lab's variables that name paths, for programs that tasks start in another folder than the user's.

use std::env;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{self, Path, PathBuf};

/// A value without a slash is a program in `PATH`.
const PYTHON: &str = "MVM_CI_PYTHON";
const NAMES: [&str; 4] = ["MVM_CI_CACHE", "MVM_CI_GUESTS", "MVM_CI_RUNS", PYTHON];

/// The variables whose paths are relative, with absolute ones.
pub(crate) fn made_absolute() -> impl Iterator<Item = (&'static str, PathBuf)> {
    let resolved = |name| Some((name, absolute(name, &env::var_os(name)?)?));
    NAMES.into_iter().filter_map(resolved)
}

/// `None` if the value means the same in every folder. The lab expands `~` itself.
fn absolute(name: &str, value: &OsStr) -> Option<PathBuf> {
    let path = Path::new(value);
    let is_in_path = name == PYTHON && !value.as_bytes().contains(&b'/');
    if is_in_path || path.is_absolute() || path.starts_with("~") {
        return None;
    }
    path::absolute(path).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_relative_paths_change() {
        let here = env::current_dir().unwrap();
        for (name, value, changes) in [
            ("MVM_CI_CACHE", "cache", true),
            ("MVM_CI_CACHE", "/cache", false),
            ("MVM_CI_CACHE", "~/cache", false),
            ("MVM_CI_CACHE", "", false),
            (PYTHON, "venv/bin/python", true),
            (PYTHON, "python3.12", false),
        ] {
            let expected = changes.then(|| here.join(value));
            assert_eq!(absolute(name, value.as_ref()), expected, "{value}");
        }
    }
}
