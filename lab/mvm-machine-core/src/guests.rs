//! The guest kit: kernel, modules, BusyBox and bash in a folder, for hosts that have no apt or cannot reach a mirror.
//!
//! Where there is a whole kit it is used, and apt is not asked for what it has. [`crate::kernel`] and [`crate::image`] take its
//! files; `cargo xtask package` makes it.

use std::env;
use std::path::{Path, PathBuf};

use crate::path_variable::{self, GUESTS as VARIABLE};

/// Where a kit lies in a folder like `/usr`.
const PLACE: &str = "share/mvm-ci/guests";

/// The uncompressed kernel. Its modules are in [`MODULES`] beside it, in a folder named after its release.
pub const KERNEL: &str = "vmlinux";
/// The folder of modules.
pub const MODULES: &str = "lib/modules";
/// The dynamically linked BusyBox.
pub const BUSYBOX: &str = "busybox";
/// The static BusyBox.
pub const TOOLS: &str = "busybox-static";
/// The static bash.
pub const BASH: &str = "bash-static";
/// A kit must have all of them: a kernel without its modules would boot and not find its disks.
const PARTS: [&str; 5] = [KERNEL, MODULES, BUSYBOX, TOOLS, BASH];

/// The environment names a folder that is no kit, or only a part of one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "could not find {part} in {}, which {VARIABLE} names; unpack mvm-ci-guests-VERSION{}.tar.gz and name its directory `guests`",
    folder.display(),
    crate::arch::GUEST.suffix
)]
pub struct NoKit {
    folder: PathBuf,
    part: &'static str,
}

/// Finds the kit: the one that the environment names, else the first in the usual places.
pub fn find() -> Result<Option<PathBuf>, NoKit> {
    find_among(path_variable::read(VARIABLE), usual_places())
}

/// The file of that name in the kit, if there is a kit.
pub(crate) fn file(name: &str) -> Result<Option<PathBuf>, NoKit> {
    Ok(find()?.map(|kit| kit.join(name)))
}

fn find_among(
    named: Option<PathBuf>,
    mut usual: impl Iterator<Item = PathBuf>,
) -> Result<Option<PathBuf>, NoKit> {
    let Some(folder) = named else {
        return Ok(usual.find(|folder| missing(folder).is_none()));
    };
    match missing(&folder) {
        None => Ok(Some(folder)),
        Some(part) => Err(NoKit { folder, part }),
    }
}

/// Beside this program, in the user's home, and where packages put it.
fn usual_places() -> impl Iterator<Item = PathBuf> {
    let program = env::current_exe().ok();
    let beside = program.and_then(|program| Some(program.parent()?.parent()?.to_owned()));
    let home = env::var_os("HOME").map(|home| Path::new(&home).join(".local"));
    let folders = [beside, home, Some("/usr".into())].into_iter().flatten();
    folders.map(|folder| folder.join(PLACE))
}

/// The first part that a folder lacks.
fn missing(folder: &Path) -> Option<&'static str> {
    PARTS.into_iter().find(|part| !folder.join(part).exists())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kit_is_where_it_is_named_or_in_a_usual_place() {
        let directory = tempfile::tempdir().unwrap();
        let [none, half, kit] = ["none", "half", "kit"].map(|name| directory.path().join(name));
        for part in PARTS {
            std::fs::create_dir_all(kit.join(part)).unwrap();
        }
        std::fs::create_dir_all(half.join(KERNEL)).unwrap();
        let usual = || [none.clone(), half.clone(), kit.clone()].into_iter();
        assert_eq!(find_among(None, usual()), Ok(Some(kit.clone())));
        assert_eq!(find_among(None, usual().take(2)), Ok(None));
        let named = find_among(Some(kit.clone()), std::iter::empty());
        assert_eq!(named, Ok(Some(kit.clone())));
        // What is misspelt or half there is not made up for in silence.
        for (folder, told) in [
            (none.clone(), "find vmlinux in "),
            (half.clone(), "find lib/modules in "),
        ] {
            let message = find_among(Some(folder), usual()).unwrap_err().to_string();
            assert!(message.contains(told), "{message}");
            assert!(message.contains(", which MVM_CI_GUESTS names"), "{message}");
        }
    }
}
