//! A plain user's first runs on newer hosts, with an empty cache.
//!
//! mmdebstrap installs Debian 13 in a temporary root with namespaces of its own, which needs root
//! or user namespaces. The programs there run at native speed, on this host's kernel, without KVM.

use std::process::Command;

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/by_hand/hosts");
const PACKAGES: &str = "busybox-static,ca-certificates,e2fsprogs,mmdebstrap,mount,passwd,python3,\
                        python3-seccomp,qemu-system-x86,squashfs-tools,uidmap";

/// Runs `check.sh` with these arguments.
fn check(arguments: &str) {
    let program = env!("CARGO_BIN_EXE_mvm-ci");
    let hooks = [
        format!("copy-in '{FILES}' /opt"),
        format!("copy-in '{program}' /usr/local/bin"),
        "upload /etc/hosts /etc/hosts".to_owned(),
        format!(r#"unshare --mount sh "$1/opt/hosts/enter.sh" "$1" {arguments}"#),
    ];
    let status = Command::new("mmdebstrap")
        .args(["--mode=unshare", "--variant=apt", "--format=null"])
        .args(["--dpkgopt=force-unsafe-io", "--include", PACKAGES])
        .args(hooks.map(|hook| format!("--customize-hook={hook}")))
        .args(["trixie", "/dev/null", &format!("{FILES}/debian.sources")])
        .current_dir("/")
        .status();
    assert!(status.unwrap().success());
}

#[test]
#[ignore = "installs Debian 13 and builds all images again"]
fn debian_13() {
    check("allowed trixie");
}

#[test]
#[ignore = "installs Debian 13 and builds a Debian image in an emulated machine"]
fn without_user_namespaces() {
    check("denied bookworm");
}
