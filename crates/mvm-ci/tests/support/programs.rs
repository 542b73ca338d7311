//! Programs that the host has, or that `cargo xtask ci` has unpacked.

use std::{
    env,
    path::{Path, PathBuf},
};

/// Finds a program, or reports that the test is skipped.
pub(crate) fn find(name: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let unpacked = Path::new(env!("CARGO_TARGET_TMPDIR")).join("servers");
    let others = ["/usr/sbin", "usr/bin", "usr/sbin", "bin"].map(|folder| unpacked.join(folder));
    let found = env::split_paths(&path)
        .chain(others)
        .map(|folder| folder.join(name))
        .find(|program| program.is_file());
    if found.is_none() {
        println!("skipped: this host has no {name}");
    }
    found
}
