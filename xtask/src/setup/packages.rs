//! The packages that tasks need, by what they are for. `mvm-ci doctor` names some of them too; a test compares the two lists.

use std::fs;

use crate::arch::HOST;
use crate::search;

/// What a package is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Building `mvm-ci`.
    Build,
    /// Machines of any kind.
    Machines,
    /// Test scripts, and `scenarios/simple-network`.
    Scripts,
    /// Images of Debian, which tests and scenarios use.
    DebianImages,
    /// Minimal machines with `firewall = true`, which get the host's programs. Tests and scenarios use them.
    Firewalls,
    /// `cargo xtask ci`.
    Tests,
    /// `cargo xtask test --full`.
    FullTier,
    /// Building for arm64 on x86-64.
    CrossBuild,
    /// Two of the tests.
    BrowserTest,
    /// `bench containers`.
    ContainersBench,
    /// `bench disks`.
    DisksBench,
    /// `bench fabric`.
    FabricBench,
    /// `bench queue`, which starts a server of its own.
    QueueBench,
}

/// A package, and a file by which we know that it is there.
#[derive(Debug)]
pub(super) struct Package {
    pub(super) purpose: Purpose,
    /// A program's name, or the path of another file.
    pub(super) file: &'static str,
    /// The package's name in Debian and Ubuntu.
    pub(super) name: &'static str,
    /// What does not work without it.
    pub(super) without: &'static str,
}

const fn package(
    purpose: Purpose,
    file: &'static str,
    name: &'static str,
    without: &'static str,
) -> Package {
    Package {
        purpose,
        file,
        name,
        without,
    }
}

const PACKAGES: &[Package] = &[
    package(
        Purpose::Build,
        HOST.static_libc,
        "libc6-dev",
        "the agent that runs in machines cannot be built",
    ),
    package(
        Purpose::Machines,
        HOST.qemu,
        HOST.qemu_package,
        "no machine boots",
    ),
    package(
        Purpose::Machines,
        "mke2fs",
        "e2fsprogs",
        "machines with a private disk do not boot",
    ),
    package(
        Purpose::Scripts,
        "python3",
        "python3",
        "test scripts do not run",
    ),
    package(
        Purpose::Scripts,
        "curl",
        "curl",
        "scenarios/simple-network does not run",
    ),
    package(
        Purpose::Scripts,
        "git",
        "git",
        "no job can check out a repository",
    ),
    package(
        Purpose::DebianImages,
        "mmdebstrap",
        "mmdebstrap",
        "no Debian image can be built",
    ),
    package(
        Purpose::DebianImages,
        "sqfstar",
        "squashfs-tools",
        "no Debian image can be built",
    ),
    package(
        Purpose::DebianImages,
        "/usr/share/keyrings/debian-archive-keyring.gpg",
        "debian-archive-keyring",
        "no Debian image can be built",
    ),
    package(
        Purpose::DebianImages,
        "newuidmap",
        "uidmap",
        "Debian images are built in a machine, which is slower, unless root builds them",
    ),
    package(
        Purpose::Firewalls,
        "iptables",
        "iptables",
        "minimal machines have no firewall",
    ),
    package(
        Purpose::Firewalls,
        "nft",
        "nftables",
        "minimal machines have no nftables",
    ),
    package(
        Purpose::Firewalls,
        "tc",
        "iproute2",
        "minimal machines cannot delay outgoing traffic",
    ),
    package(
        Purpose::Tests,
        "tshark",
        "tshark",
        "tests cannot check packet captures",
    ),
    package(
        Purpose::Tests,
        "openssl",
        "openssl",
        "one test of scripts does not run",
    ),
    package(
        Purpose::Tests,
        "sqlite3",
        "sqlite3",
        "the tests of power losses do not run",
    ),
    // Containers have neither `ps` nor a program `kill`.
    package(Purpose::Tests, "ps", "procps", "tests cannot send signals"),
    package(
        Purpose::Tests,
        "pip3",
        "python3-pip",
        "workflows and Python files are not linted, and the Antithesis SDK for Python is not tested",
    ),
    package(
        Purpose::Tests,
        "nix-instantiate",
        "nix-bin",
        "the files for Nix are not checked",
    ),
    package(
        Purpose::Tests,
        "umoci",
        "umoci",
        "merged layers of container images are not compared with their oracle",
    ),
    package(
        Purpose::Tests,
        "skopeo",
        "skopeo",
        "container images are not tested with a real registry and real archives",
    ),
    package(
        Purpose::FullTier,
        "/usr/include/openssl/ssl.h",
        "libssl-dev",
        "the client of flawless cannot be built",
    ),
    package(
        Purpose::FullTier,
        "musl-gcc",
        "musl-tools",
        "assertions are not tested with musl",
    ),
    package(
        Purpose::FullTier,
        "pkg-config",
        "pkg-config",
        "the client of flawless cannot be built",
    ),
    package(
        Purpose::FullTier,
        "protoc",
        "protobuf-compiler",
        "the server of scenarios/tsoracle cannot be built",
    ),
    // The library's own path depends on the version of LLVM.
    package(
        Purpose::FullTier,
        "/usr/share/doc/libclang-dev/copyright",
        "libclang-dev",
        "the server of scenarios/tsoracle cannot be built",
    ),
    package(
        Purpose::FullTier,
        "g++",
        "g++",
        "the server of scenarios/tsoracle cannot be built",
    ),
    package(
        Purpose::CrossBuild,
        "aarch64-linux-gnu-gcc",
        "gcc-aarch64-linux-gnu",
        "nothing can be built for arm64",
    ),
    package(
        Purpose::CrossBuild,
        "/usr/aarch64-linux-gnu/lib/libc.a",
        "libc6-dev-arm64-cross",
        "nothing can be built for arm64",
    ),
    package(
        Purpose::FullTier,
        "qemu-system-aarch64",
        "qemu-system-arm",
        "arm64 is not tested",
    ),
    package(
        Purpose::BrowserTest,
        "chromium",
        "chromium",
        "requests from browser pages to a node are not tested, nor is the report of a run",
    ),
    package(
        Purpose::ContainersBench,
        "umoci",
        "umoci",
        "container images cannot be made, nor their import compared with its peer",
    ),
    package(
        Purpose::DisksBench,
        "qemu-nbd",
        "qemu-utils",
        "the disks cannot be compared with their peer",
    ),
    package(
        Purpose::FabricBench,
        "vde_switch",
        "vde2",
        "the switch cannot be compared with its peer",
    ),
    package(
        Purpose::FabricBench,
        "iperf3",
        "iperf3",
        "the speed between guests cannot be measured",
    ),
    // The server's programs are in no folder of `PATH`; this one, which comes with them, is.
    package(
        Purpose::QueueBench,
        "pg_createcluster",
        "postgresql",
        "the queue cannot be compared with its peer",
    ),
];

/// The packages for these purposes that this host lacks.
pub(super) fn missing(purposes: &[Purpose]) -> Vec<&'static Package> {
    let wanted = PACKAGES
        .iter()
        .filter(|package| purposes.contains(&package.purpose));
    wanted
        .filter(|package| !search::is_there(package.file))
        .collect()
}

/// Whether this is Debian itself: Ubuntu's apt has no browser, without which two tests are skipped.
pub(crate) fn is_debian() -> bool {
    let told = fs::read_to_string("/etc/os-release").unwrap_or_default();
    told.lines().any(|line| line == "ID=debian")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::os::unix::fs::symlink;

    use mvm_machine_core::host::{HostView, survey};

    use super::{PACKAGES, Purpose};

    #[test]
    fn what_mvm_ci_names_is_installed() {
        // A Debian with nothing but apt-get.
        let host = tempfile::tempdir().unwrap();
        let path = |inside: &str| host.path().join(inside);
        fs::create_dir(path("etc")).unwrap();
        fs::write(path("etc/os-release"), "ID=debian\nVERSION_ID=12\n").unwrap();
        fs::create_dir(path("bin")).unwrap();
        symlink("/bin/sh", path("bin/apt-get")).unwrap();
        let survey = survey(&HostView {
            search_path: vec![path("bin")],
            root: path(""),
            cache: path("cache"),
            temporary: path("tmp"),
            given_kernel: None,
            cached_kernel: None,
            guests: Ok(None),
        });

        let ours = |purposes: &[Purpose]| -> BTreeSet<&str> {
            let packages = PACKAGES
                .iter()
                .filter(|package| purposes.contains(&package.purpose));
            packages.map(|package| package.name).collect()
        };
        assert_eq!(survey.missing_packages(), ours(&[Purpose::Machines]));
        let advice = survey
            .advice()
            .filter_map(|finding| finding.remedy.as_ref());
        let advised: BTreeSet<&str> = advice
            .flat_map(|remedy| remedy.packages.iter().map(String::as_str))
            .collect();
        assert!(advised.contains("python3"), "{survey}");
        let ours = ours(&[Purpose::Scripts, Purpose::DebianImages]);
        assert!(advised.is_subset(&ours), "{survey}");
    }

    #[test]
    fn the_deb_recommends_what_debian_images_need() {
        let control = fs::read_to_string(crate::cargo::root().join("packaging/debian/control"));
        let control = control.unwrap();
        let mut lines = control.lines();
        let recommends = lines.find_map(|line| line.strip_prefix("Recommends: "));
        let recommended: Vec<&str> = recommends.unwrap().split(", ").collect();
        for package in PACKAGES {
            let is_needed = package.purpose == Purpose::DebianImages;
            let name = package.name;
            assert!(!is_needed || recommended.contains(&name), "{name}");
        }
    }
}
