//! mvm-ci under KVM, inside an emulated machine. `test.py` has the steps.
//!
//! The outer machine is emulated even if the host has KVM, so the test depends neither on the
//! processor's vendor nor on nested virtualization. It does not test VMX, or real timing.

use std::fs;

use mvm_machine_core::{
    cache::Cache,
    image::{self, Image},
    kernel::{Kernel, KernelSource},
};
use serde_json::{Value, json};

use super::{Project, shell};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/by_hand/containers/kvm");
const DISK_OPTIONS: &str = "-drive if=none,id=inner,format=raw,cache=unsafe,file=inner.img \
    -device virtio-blk-pci,drive=inner,serial=inner";

#[test]
fn each_kind_of_fault_has_a_case() {
    let schema = include_str!("../../../../../../docs/fault.schema.json");
    let schema: Value = serde_json::from_str(schema).unwrap();
    let script = fs::read_to_string(format!("{FOLDER}/inner/faults.py")).unwrap();
    for variant in schema["oneOf"].as_array().unwrap() {
        let function = format!("def check_{}():", variant["required"][0].as_str().unwrap());
        assert!(
            script.contains(&function),
            "add `{function}` to {FOLDER}/inner/faults.py"
        );
    }
}

#[test]
#[ignore = "runs machines inside a machine, for many minutes"]
fn the_lab_and_jobs_work_under_kvm() {
    let project = Project::new(&json!({}));
    prepare_disk(&project);
    let runs = concat!(env!("CARGO_TARGET_TMPDIR"), "/kvm-runs");
    let mut test = project.command(&["test", FOLDER, "--runs", runs]);
    test.args(["--cold", "--accelerator", "tcg"]);
    assert!(
        test.env("QEMU_OPTS", DISK_OPTIONS)
            .status()
            .unwrap()
            .success()
    );
}

/// Writes `inner.img` with the inner tests and a cache for them, because the outer machine has no
/// network and is ten times slower.
fn prepare_disk(project: &Project) {
    let cache = Cache::for_user().unwrap();
    let kernel = Kernel::obtain(&cache, &KernelSource::Distribution).unwrap();
    let debian = Image::debian(&kernel, "bookworm").build(&cache).unwrap();
    let files = [
        debian.kernel,
        debian.root.unwrap(),
        image::bash(&cache).unwrap(),
        image::busybox(&cache).unwrap(),
        image::tools(&cache).unwrap(),
    ];
    let entries = files.map(|file| {
        let entry = file.parent().unwrap().strip_prefix(cache.root());
        let entry = entry.expect("this test needs Debian 12's packages, not a guest kit");
        entry.display().to_string()
    });
    let (entries, disk) = (entries.join(" "), project.path().join("disk"));
    shell(
        project.path(),
        &format!("cp -r '{FOLDER}/inner' disk && mv image.tar disk && mkdir disk/cache"),
    );
    shell(
        cache.root(),
        &format!(
            "cp -a --parents kernel-of-* {entries} '{}/cache'",
            disk.display()
        ),
    );
    for topology in ["disk/container.toml", "disk/debian.toml"] {
        let mut build = project.command(&["image", "build", topology]);
        build.env("MVM_CI_CACHE", "disk/cache");
        assert!(build.status().unwrap().success());
    }
    shell(
        project.path(),
        "PATH=$PATH:/usr/sbin mke2fs -q -t ext4 -d disk inner.img 6G && rm -r disk",
    );
}
