//! The survey against made-up hosts: a folder for `/`, and a `PATH` of fake programs.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use expect_test::expect;
use tempfile::TempDir;

use super::{Finding, HostView, Installer, Requirement, State, Survey, survey};
use crate::arch::{HOST, X86_64};

const QEMU_OK: &str = "QEMU emulator version 7.2.22 (Debian 1:7.2+dfsg-7)";
const KEYRING: &str = "usr/share/keyrings/debian-archive-keyring.gpg";

/// A host in a temporary folder: Debian 12 with its archive keys, plenty of memory, no programs.
struct FakeHost {
    folder: TempDir,
}

impl FakeHost {
    fn debian() -> Self {
        let host = Self {
            folder: tempfile::tempdir().unwrap(),
        };
        host.file(
            "etc/os-release",
            "ID=debian\nVERSION_ID=12\nPRETTY_NAME='Debian 12'\n",
        );
        host.file("proc/meminfo", "MemAvailable: 8388608 kB\n");
        host.file(KEYRING, "keys");
        fs::create_dir(host.path("tmp")).unwrap();
        fs::create_dir(host.path("bin")).unwrap();
        host
    }

    fn path(&self, inside: &str) -> PathBuf {
        self.folder.path().join(inside)
    }

    fn file(&self, inside: &str, text: &str) {
        let path = self.path(inside);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// A shell writes the program: were it our own file descriptor, a test that forks at this moment would
    /// inherit it and the program could not be executed ("text file busy").
    fn program(self, name: &str, body: &str) -> Self {
        let made = Command::new("/bin/sh")
            .args([
                "-c",
                r#"printf '#!/bin/sh\n%s\n' "$2" > "$1" && chmod 755 "$1""#,
                "sh",
            ])
            .arg(self.path("bin").join(name))
            .arg(body)
            .status()
            .unwrap();
        assert!(made.success());
        self
    }

    fn saying(self, name: &str, output: &str) -> Self {
        self.program(name, &format!("echo '{output}'"))
    }

    fn view(&self) -> HostView {
        HostView {
            search_path: vec![self.path("bin")],
            root: self.folder.path().to_path_buf(),
            cache: self.path("home/.cache/mvm-ci"),
            temporary: self.path("tmp"),
            given_kernel: None,
            cached_kernel: None,
            guests: Ok(None),
        }
    }

    fn survey(&self) -> Survey {
        survey(&self.view())
    }
}

fn finding(survey: &Survey, requirement: Requirement) -> &Finding {
    survey
        .findings
        .iter()
        .find(|finding| finding.requirement == requirement)
        .unwrap()
}

#[track_caller]
fn check(host: &FakeHost, requirement: Requirement, state: State, found: &str) {
    let survey = host.survey();
    let finding = finding(&survey, requirement);
    assert_eq!(finding.state, state, "{finding:?}");
    assert!(
        finding.found.contains(found),
        "{:?} should tell {found:?}",
        finding.found
    );
    assert_eq!(finding.remedy.is_none(), state == State::Ok, "{finding:?}");
}

#[test]
fn qemu_is_judged_by_what_it_says() {
    let qemu = |body: &str| FakeHost::debian().program(HOST.qemu, body);
    check(
        &FakeHost::debian(),
        Requirement::Qemu,
        State::Missing,
        &format!("no {} in PATH", HOST.qemu),
    );
    check(
        &qemu("echo 'QEMU emulator version 6.2.0 (Debian 1:6.2)'"),
        Requirement::Qemu,
        State::TooOld,
        "6.2",
    );
    check(
        &qemu("echo 'QEMU emulator version 7.1.90'"),
        Requirement::Qemu,
        State::TooOld,
        "7.1",
    );
    check(
        &qemu(&format!("echo '{QEMU_OK}'")),
        Requirement::Qemu,
        State::Ok,
        "7.2",
    );
    check(
        &qemu("echo 'QEMU emulator version 10.0.0'"),
        Requirement::Qemu,
        State::Ok,
        "10.0",
    );
    check(
        &qemu("echo; echo 'hello there'"),
        Requirement::Qemu,
        State::Unfit,
        "saying \"hello there\"",
    );
    check(
        &qemu("printf '\\377\\376'"),
        Requirement::Qemu,
        State::Unfit,
        "does not report its version",
    );
    check(
        &qemu("while :; do echo garbage; done"),
        Requirement::Qemu,
        State::Unfit,
        "fails on --version with signal",
    );
    check(
        &qemu(&format!("echo '{QEMU_OK}'; exit 3")),
        Requirement::Qemu,
        State::Unfit,
        "exit status: 3",
    );
}

#[test]
fn a_program_that_cannot_start_is_unfit() {
    let host = FakeHost::debian();
    let path = host.path(&format!("bin/{}", HOST.qemu));
    let made = Command::new("/bin/sh")
        .args([
            "-c",
            r#"printf '#!/no/such/shell\n' > "$1" && chmod 755 "$1""#,
            "sh",
        ])
        .arg(&path)
        .status()
        .unwrap();
    assert!(made.success());
    check(&host, Requirement::Qemu, State::Unfit, "does not start");
}

#[test]
fn a_file_that_is_not_executable_is_no_program() {
    let host = FakeHost::debian();
    host.file(&format!("bin/{}", HOST.qemu), "text");
    fs::create_dir(host.path("bin/mke2fs")).unwrap();
    check(&host, Requirement::Qemu, State::Missing, "no qemu-system-");
    check(&host, Requirement::Mke2fs, State::Missing, "no mke2fs");
}

#[test]
fn python_is_judged_by_its_version() {
    check(
        &FakeHost::debian(),
        Requirement::Python,
        State::Missing,
        "no python3",
    );
    check(
        &FakeHost::debian().saying("python3", "Python 3.8.20"),
        Requirement::Python,
        State::TooOld,
        "3.8",
    );
    check(
        &FakeHost::debian().saying("python3", "Python 3.14.0"),
        Requirement::Python,
        State::Ok,
        "3.14",
    );
}

#[test]
fn busybox_is_found_or_downloaded() {
    check(
        &FakeHost::debian().saying("busybox", ""),
        Requirement::Busybox,
        State::Ok,
        "bin/busybox",
    );
    check(
        &FakeHost::debian().saying("apt-get", ""),
        Requirement::Busybox,
        State::Ok,
        "downloaded when needed",
    );
    check(
        &FakeHost::debian(),
        Requirement::Busybox,
        State::Missing,
        "no busybox",
    );
}

#[test]
fn a_kernel_comes_from_the_cache_then_apt_then_boot() {
    let host = FakeHost::debian();
    check(
        &host,
        Requirement::Kernel,
        State::Missing,
        "nothing in the cache",
    );
    host.file("proc/sys/kernel/osrelease", "6.1.0-50-amd64\n");
    host.file("boot/vmlinuz-6.1.0-50-amd64", "kernel");
    check(
        &host,
        Requirement::Kernel,
        State::Missing,
        "nothing readable",
    );
    fs::create_dir_all(host.path("lib/modules/6.1.0-50-amd64")).unwrap();
    check(&host, Requirement::Kernel, State::Ok, "the host's own");
    let host = host.saying("apt-get", "");
    check(
        &host,
        Requirement::Kernel,
        State::Ok,
        "the kernel package of Debian 12",
    );

    let cached = HostView {
        cached_kernel: Some("/kept/vmlinux".into()),
        ..host.view()
    };
    assert_eq!(
        finding(&survey(&cached), Requirement::Kernel).found,
        "/kept/vmlinux, in the cache"
    );
}

#[test]
fn a_guest_kit_does_for_minimal_machines_what_apt_does() {
    let host = FakeHost::debian();
    host.file("etc/os-release", "ID=fedora\nPRETTY_NAME='Fedora'\n");
    let survey = survey(&HostView {
        guests: Ok(Some("/kit".into())),
        ..host.view()
    });
    for requirement in [Requirement::Kernel, Requirement::Busybox] {
        let found = &finding(&survey, requirement).found;
        assert_eq!(found, "the guest kit's, in /kit");
    }
    let remedy = finding(&survey, Requirement::DebianImages).remedy.as_ref();
    assert!(remedy.unwrap().advice.contains("a host with apt"));
}

#[test]
fn a_given_kernel_is_the_only_one_looked_at() {
    let host = FakeHost::debian().saying("apt-get", "");
    host.file("kernel", "kernel");
    let given = |path: &Path| {
        let view = HostView {
            given_kernel: Some(path.to_path_buf()),
            ..host.view()
        };
        finding(&survey(&view), Requirement::Kernel).state
    };
    assert_eq!(given(&host.path("kernel")), State::Ok);
    assert_eq!(given(&host.path("nowhere")), State::Missing);
    assert_eq!(given(&host.path("bin")), State::Unfit);
}

#[test]
fn scarce_memory_is_advice_and_a_bad_folder_blocks() {
    let host = FakeHost::debian();
    host.file("proc/meminfo", "MemAvailable: 524288 kB\n");
    check(
        &host,
        Requirement::Memory,
        State::Unfit,
        "512 MiB free, at least 1024 MiB needed",
    );
    assert!(!finding(&host.survey(), Requirement::Memory).blocks());

    host.file("home", "a file where a folder should be");
    check(
        &host,
        Requirement::CacheFolder,
        State::Unfit,
        "is not a directory",
    );
    assert!(finding(&host.survey(), Requirement::CacheFolder).blocks());
}

#[test]
fn packages_are_named_only_where_apt_rules() {
    let host = FakeHost::debian();
    assert_eq!(
        host.survey()
            .missing_packages()
            .into_iter()
            .collect::<Vec<_>>(),
        ["e2fsprogs", HOST.qemu_package]
    );

    host.file(
        "etc/os-release",
        "ID=fedora\nPRETTY_NAME='Fedora Linux 43'\n",
    );
    let survey = host.survey();
    assert!(survey.missing_packages().is_empty());
    let advice = finding(&survey, Requirement::Qemu)
        .remedy
        .clone()
        .unwrap()
        .advice;
    assert_eq!(
        advice,
        format!(
            "install QEMU 7.2 or newer ({}) with the package manager of Fedora Linux 43",
            HOST.qemu
        )
    );
}

#[test]
fn the_table_is_aligned_and_tells_the_remedy() {
    let host = FakeHost::debian()
        .saying("apt-get", "")
        .saying(HOST.qemu, QEMU_OK)
        .saying("mmdebstrap", "");
    let mut survey = host.survey();
    survey.findings.retain(|finding| {
        !matches!(
            finding.requirement,
            Requirement::CacheFolder | Requirement::TemporaryFolder
        )
    });
    survey.push(Finding::accelerator(
        "tcg",
        "the probe guest did not boot with KVM",
    ));
    let text = survey
        .to_string()
        .replace(&host.folder.path().display().to_string(), "ROOT");
    expect![[r#"
        host: Debian 12
        QEMU           ok       7.2 at ROOT/bin/qemu-system-x86_64
        accelerator    ok       tcg: the probe guest did not boot with KVM
        kernel source  ok       the kernel package of Debian 12, downloaded when needed
        mke2fs         missing  no mke2fs in PATH
                                needed: without it, machines with a private disk do not boot
                                to get it: apt-get install --no-install-recommends e2fsprogs
        BusyBox        ok       the busybox package, downloaded when needed
        apt tools      ok       ROOT/bin/apt-get
        memory         ok       8192 MiB free
        Python         missing  no python3 in PATH
                                optional: without it, everything works but test scripts in Python
                                to get it: apt-get install --no-install-recommends python3
        Debian images  missing  no sqfstar in PATH
                                optional: without it, machines with Debian and systemd do not boot unless their image is in the cache
                                to get it: apt-get install --no-install-recommends squashfs-tools
    "#]]
    .assert_eq(&as_on_x86(&text));
}

#[test]
fn why_machines_cannot_be_frozen_is_told_on_one_line() {
    assert_eq!(Finding::freezing(Ok(())).state, State::Ok);
    let finding = Finding::freezing(Err("QEMU ended\n  qemu: not supported"));
    assert!(!finding.blocks());
    expect![[r#"freezing is unfit: QEMU ended; qemu: not supported; put another version of QEMU first in PATH; this one is tried again a day after it failed"#]]
        .assert_eq(&finding.summary());
}

/// Gives QEMU the names that the expected texts have.
fn as_on_x86(text: &str) -> String {
    text.replace(HOST.qemu, X86_64.qemu)
        .replace(HOST.qemu_package, X86_64.qemu_package)
}

/// A host with apt, and nothing of what we need.
fn bare_host() -> FakeHost {
    let host = FakeHost::debian().saying("apt-get", "");
    let list =
        "var/lib/apt/lists/deb.debian.org_debian_dists_bookworm_main_binary-amd64_Packages.lz4";
    host.file(list, "");
    host
}

#[test]
fn one_command_brings_all_that_is_missing() {
    let survey = bare_host().survey();
    let conclusion = |host: &FakeHost, is_root| {
        let installer = Installer::new(&host.view(), is_root);
        as_on_x86(&installer.conclusion(&survey))
    };
    let host = bare_host();
    expect![[r#"

        to install what is missing (machines need e2fsprogs and qemu-system-x86, the rest is optional):
            apt-get install --no-install-recommends e2fsprogs qemu-system-x86 mmdebstrap python3 squashfs-tools
    "#]]
    .assert_eq(&conclusion(&host, true));
    let last = |text: String| text.lines().last().unwrap().trim().to_owned();
    let install = "apt-get install --no-install-recommends e2fsprogs qemu-system-x86 mmdebstrap python3 squashfs-tools";
    assert_eq!(
        last(conclusion(&host, false)),
        format!("su - -c '{install}'")
    );
    assert_eq!(
        last(conclusion(&host.saying("sudo", ""), false)),
        format!("sudo {install}")
    );
    // A container has no package lists.
    let container = FakeHost::debian().saying("sudo", "");
    assert_eq!(
        last(conclusion(&container, false)),
        format!("sudo apt-get update && sudo {install}")
    );
    assert_eq!(
        last(conclusion(&container, true)),
        format!("apt-get update && {install}")
    );
}

#[test]
fn nothing_is_to_be_installed_where_no_package_would_help() {
    let fit = bare_host()
        .saying(HOST.qemu, QEMU_OK)
        .saying("mke2fs", "")
        .saying("mmdebstrap", "")
        .saying("sqfstar", "")
        .saying("python3", "Python 3.11.2");
    let other = bare_host();
    other.file(
        "etc/os-release",
        "ID=fedora\nPRETTY_NAME='Fedora Linux 43'\n",
    );
    for host in [fit, other] {
        let survey = host.survey();
        let installer = Installer::new(&host.view(), false);
        assert_eq!(installer.command_for(&survey), None, "{survey}");
        assert_eq!(installer.conclusion(&survey), "");
    }
}

#[test]
fn what_keeps_machines_from_booting_is_told_in_one_sentence() {
    let sentence = |host: &FakeHost| {
        let survey = host.survey();
        let blocking = survey
            .blocking()
            .filter(|finding| finding.requirement != Requirement::CacheFolder);
        let sentence = Installer::new(&host.view(), true).sentence(blocking);
        as_on_x86(&sentence).replace(&host.folder.path().display().to_string(), "ROOT")
    };
    let host = bare_host();
    expect!["QEMU is missing (no qemu-system-x86_64 in PATH) and mke2fs is missing (no mke2fs in PATH); run `apt-get install --no-install-recommends e2fsprogs qemu-system-x86`"]
        .assert_eq(&sentence(&host));
    let host = host
        .saying(HOST.qemu, "QEMU emulator version 6.2.0")
        .saying("mke2fs", "");
    expect!["QEMU is too old (6.2 at ROOT/bin/qemu-system-x86_64; it must be 7.2 or newer); put QEMU 7.2 or newer, which has `-netdev stream`, first in PATH; Debian 12 and Ubuntu 24.04 package one"]
        .assert_eq(&sentence(&host));
}

#[test]
fn debian_images_need_apt() {
    let host = FakeHost::debian()
        .saying("mmdebstrap", "")
        .saying("sqfstar", "");
    host.file("etc/os-release", "ID=arch\nPRETTY_NAME='Arch Linux'\n");
    check(
        &host,
        Requirement::DebianImages,
        State::Missing,
        "no apt-get in PATH",
    );
}

#[test]
fn debian_images_need_the_archive_keys_that_ubuntu_lacks() {
    let host = bare_host().saying("mmdebstrap", "").saying("sqfstar", "");
    host.file("etc/os-release", "ID=ubuntu\nVERSION_ID=24.04\n");
    check(&host, Requirement::DebianImages, State::Ok, "mmdebstrap");
    fs::remove_file(host.path(KEYRING)).unwrap();
    check(&host, Requirement::DebianImages, State::Missing, KEYRING);
    let survey = host.survey();
    let remedy = finding(&survey, Requirement::DebianImages).remedy.as_ref();
    assert_eq!(remedy.unwrap().packages, ["debian-archive-keyring"]);
}

#[test]
fn the_json_words_are_stable() {
    let survey = FakeHost::debian().survey();
    let value = serde_json::to_value(finding(&survey, Requirement::Mke2fs)).unwrap();
    let expected = serde_json::json!({
        "requirement": "mke2fs",
        "necessity": "required",
        "state": "missing",
        "found": "no mke2fs in PATH",
        "without": "machines with a private disk do not boot",
        "remedy": {
            "packages": ["e2fsprogs"],
            "advice": "apt-get install --no-install-recommends e2fsprogs",
        },
    });
    assert_eq!(value, expected);
    assert_eq!(
        serde_json::to_value(&survey.distribution).unwrap()["support"],
        "supported"
    );
}
