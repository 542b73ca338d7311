//! Documents a facade and its internal crate with rustdoc, and plants changes in them.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use super::{RUSTDOC, items, link, need_pinned_rustdoc};
use crate::cargo::root;

const RELEASE: &str = "
    #[derive(Clone)] pub struct Disk { pub size: u32 }
    impl Disk { pub fn fail(&self, _: Fault) {} }
    pub enum Fault { Stall }";

fn list(internal: &str, facade: &str) -> BTreeSet<String> {
    let folder = tempfile::tempdir().unwrap();
    let crates = [("mvm_core", internal), ("mvm_facade", facade)].map(|(name, source)| {
        let file = folder.path().join(name).with_extension("rs");
        fs::write(&file, source).unwrap();
        for program in ["rustc".into(), root().join(RUSTDOC)] {
            let output = Command::new(program)
                .arg(&file)
                .args(["--edition=2024", "--crate-type=lib", "--out-dir=.", "-L."])
                .args(["--extern", "mvm_core"])
                .current_dir(&folder)
                .output()
                .unwrap();
            assert!(output.status.success(), "{output:?}");
        }
        serde_json::from_slice(&fs::read(file.with_extension("json")).unwrap()).unwrap()
    });
    items::list(
        &link::link(crates.into(), &["mvm_facade".to_owned()]),
        &BTreeSet::new(),
    )
}

#[test]
fn a_change_behind_a_facade_is_caught() {
    if need_pinned_rustdoc().is_err() {
        return crate::talk::say("skipped: rustdoc is not that of rust-version");
    }
    let released = list("", RELEASE);
    let facade = "pub use mvm_core::{Disk, Fault};";
    let renamed = format!(
        "mod a {{ {} }} pub use a::*;",
        RELEASE.replace("Disk", "Drive")
    );
    assert_eq!(
        list(&renamed, "pub use mvm_core::{Drive as Disk, Fault};"),
        released
    );
    for (old, new, lost) in [
        ("u32", "u64", "Disk::size field u32"),
        ("u32", "u32, pub more: u8", "Disk struct { size }"),
        ("u32", "u32, private: u8", "Disk struct { size }"),
        ("Stall", "Stall, Lie", "Fault enum { Stall }"),
        ("Clone", "Debug", "Disk implements Clone"),
        ("&self", "self", "Disk::fail fn(&Self, mvm_facade::Fault)"),
    ] {
        let changed = list(&RELEASE.replace(old, new), facade);
        assert_eq!(
            items::missing(&released, &changed),
            [format!("mvm_facade::{lost}")]
        );
    }
    // The method still takes the internal type.
    let half_moved = list(RELEASE, "pub use mvm_core::Disk; pub enum Fault { Stall }");
    assert_eq!(items::missing(&released, &half_moved).len(), 1);
}
