//! Images that are built before a test asks for them.

use std::{
    fs,
    os::unix::fs::symlink,
    path::Path,
    process::{Command, Output},
};

use mvm_machine_core::{cache::Cache, image::IMAGES};

/// Makes a cache that has what the user's has, but for images: they are built without a network.
fn cache_without_images(folder: &Path) {
    fs::create_dir(folder).unwrap();
    for entry in fs::read_dir(Cache::for_user().unwrap().root()).unwrap() {
        let entry = entry.unwrap();
        if entry.file_name() != IMAGES.name {
            symlink(entry.path(), folder.join(entry.file_name())).unwrap();
        }
    }
}

/// `mvm-ci image build` of a folder with this topology.
fn build(folder: &Path, topology: &str) -> Output {
    fs::write(folder.join("topology.toml"), topology).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_mvm-ci"));
    command.args(["image", "build", "."]).current_dir(folder);
    command.env("MVM_CI_CACHE", folder.join("cache"));
    command.output().unwrap()
}

#[test]
fn each_image_of_a_topology_is_built_once() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    cache_without_images(&folder.path().join("cache"));
    let told = || {
        let topology =
            "[machines.one]\n[machines.two]\n[machines.three]\npackages = [\"hostname\"]\n";
        let output = build(folder.path(), topology);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(0), "{errors}");
        String::from_utf8(output.stdout).unwrap()
    };
    let first = told();
    let lines: Vec<&str> = first.lines().collect();
    let [both, alone] = lines[..] else {
        panic!("two images are expected: {first}");
    };
    assert!(both.ends_with("  minimal, for one, two"), "{both}");
    assert!(alone.ends_with("  minimal, for three"), "{alone}");
    assert!(
        lines.iter().all(|line| line.starts_with("built ")),
        "{first}"
    );
    assert_eq!(told(), first.replace("built    ", "cached   "));
}

#[test]
fn an_image_that_cannot_be_built_is_told_as_by_a_test() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    cache_without_images(&folder.path().join("cache"));
    let topology = "[image]\nprograms = [\"no-such-program\"]\n[machines.one]\n";
    let output = build(folder.path(), topology);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(4), "{errors}");
    assert!(errors.contains("no-such-program"), "{errors}");
}
