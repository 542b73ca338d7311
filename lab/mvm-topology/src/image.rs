//! The kinds of machine images, and the modules, programs and packages added to them.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use mvm_machine_core::elf::find_program;
use serde::{Deserialize, Serialize};

use crate::container::{Container, ContainerImage};

/// The base system of an image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ImageKind {
    /// A kernel, the agent, BusyBox and programs copied from the host. It boots in a second.
    #[default]
    Minimal,
    /// A Debian suite with systemd and additional packages.
    Debian,
}

impl ImageKind {
    /// Returns whether systemd is PID 1.
    pub fn has_systemd(self) -> bool {
        match self {
            ImageKind::Minimal => false,
            ImageKind::Debian => true,
        }
    }

    /// Returns whether changes to the root file system are stored on a private disk.
    pub fn has_root_disk(self) -> bool {
        match self {
            ImageKind::Minimal => false,
            ImageKind::Debian => true,
        }
    }

    /// Returns whether packages are installed from a Debian suite instead of copied from the host.
    pub fn has_suite(self) -> bool {
        match self {
            ImageKind::Minimal => false,
            ImageKind::Debian => true,
        }
    }
}

/// Debian 12.
const SUITE_DEFAULT: &str = "bookworm";

/// The base system of an image and the additions to it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ImageContents {
    /// The base system.
    pub kind: ImageKind,
    /// The Debian suite. Minimal images ignore it.
    pub suite: String,
    /// The names of additional kernel modules to load at boot.
    pub modules: Vec<String>,
    /// Host programs to copy with their shared libraries, by name or path.
    pub programs: Vec<String>,
    /// Host programs to install at a different path, as `(host path, guest path)`.
    pub renamed_programs: Vec<(PathBuf, String)>,
    /// The container image that provides the root, in the image of a container machine.
    pub container: Option<ContainerImage>,
    /// Packages to include. A minimal image copies all files of the host's package, for programs
    /// that need plug-ins or data files. A Debian image installs them from its suite.
    pub packages: Vec<String>,
    /// Whether to include tools for packet filtering, NAT and traffic shaping.
    pub firewall: bool,
}

impl Default for ImageContents {
    fn default() -> ImageContents {
        ImageContents {
            kind: ImageKind::default(),
            suite: SUITE_DEFAULT.to_owned(),
            modules: Vec::new(),
            programs: Vec::new(),
            renamed_programs: Vec::new(),
            container: None,
            packages: Vec::new(),
            firewall: false,
        }
    }
}

/// The differences between the image of an upgrade and that of the machine's first version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImageChanges {
    pub(crate) suite: Option<String>,
    /// Replaces the packages of both the machine and the topology's image.
    pub(crate) packages: Option<Vec<String>>,
    /// Names or paths of host programs, by their file name in the guest.
    pub(crate) programs: BTreeMap<String, PathBuf>,
}

/// The guest folder for programs given by a relative host path. It is in `PATH`.
const GUEST_PROGRAMS: &str = "/usr/local/bin";

/// The guest folder for programs whose name is taken, such as a second version of a server.
const GUEST_NAMESAKES: &str = "/usr/local/libexec";
/// Stands for the program of a command that is still one string. No program can have this name.
pub(crate) const UNSPLIT: &str = "\0";

/// The kernel modules that iptables, nft and tc need.
const FIREWALL_MODULES: &[&str] = &[
    // nftables and its expressions.
    "nf_tables",
    "nft_compat",
    "nft_ct",
    "nft_fib_inet",
    "nft_limit",
    "nft_log",
    "nft_reject_inet",
    "nf_log_syslog",
    // Address translation.
    "nft_chain_nat",
    "nft_masq",
    "nft_nat",
    "nft_redir",
    "xt_MASQUERADE",
    "xt_REDIRECT",
    "xt_nat",
    // Matches and targets of iptables.
    "xt_LOG",
    "xt_addrtype",
    "xt_comment",
    "xt_conntrack",
    "xt_limit",
    "xt_mark",
    "xt_multiport",
    "xt_pkttype",
    "xt_state",
    "xt_statistic",
    "xt_string",
    "xt_tcpudp",
    "ip6t_REJECT",
    "ipt_REJECT",
    // Queueing disciplines, classifiers and actions of tc.
    "sch_netem",
    "sch_tbf",
    "sch_htb",
    "sch_prio",
    "sch_ingress",
    "cls_u32",
    "act_mirred",
];
/// The host packages that provide the firewall tools with their plug-ins and data files.
const FIREWALL_PACKAGES: &[&str] = &["iptables", "iproute2"];
/// Firewall commands, including symlinks that belong to no package. The paths are absolute because
/// the user's `PATH` may lack `/usr/sbin`.
const FIREWALL_PROGRAMS: &[&str] = &["/usr/sbin/ip6tables", "/usr/sbin/iptables", "/usr/sbin/nft"];
/// The firewall packages of a Debian image, which loads kernel modules on demand.
const FIREWALL_DEBIAN_PACKAGES: &[&str] = &["iproute2", "iptables", "nftables"];

impl ImageContents {
    /// Adds `iptables`, `ip6tables`, `nft`, `tc`, `ip` and their kernel modules, for packet
    /// filtering, NAT and traffic shaping in the guest. Minimal images require the packages
    /// `iptables`, `nftables` and `iproute2` on the host.
    pub fn firewall(mut self) -> ImageContents {
        self.firewall = true;
        self
    }

    /// Resolves relative program paths against `folder`. Guests get these programs in their `PATH`.
    pub(crate) fn find_programs(&mut self, folder: &Path) {
        let is_relative = |program: &mut String| is_relative_path(program);
        let found = self.programs.extract_if(.., is_relative).map(|program| {
            let name = file_name(&program);
            (folder.join(&program), format!("{GUEST_PROGRAMS}/{name}"))
        });
        self.renamed_programs.extend(found);
    }

    /// Adds a host program unless the image has it, and returns its path in guests.
    pub(crate) fn add_program(&mut self, host: &Path) -> String {
        let name = host.file_name().unwrap_or_default().to_string_lossy();
        let programs = &mut self.renamed_programs;
        let others = (1..).map(|number| format!("{GUEST_NAMESAKES}/{number}/{name}"));
        let mut places = std::iter::once(format!("{GUEST_PROGRAMS}/{name}")).chain(others);
        let is_free = |place: &String| {
            programs
                .iter()
                .all(|(other, guest)| guest != place || other == host)
        };
        let guest = places.find(is_free).expect("the places never end");
        let program = (host.to_owned(), guest.clone());
        if !programs.contains(&program) {
            programs.push(program);
        }
        guest
    }

    /// Returns the image of a machine that may override the kind and add packages. A machine of a
    /// different kind does not inherit this image's packages.
    pub(crate) fn of_machine(&self, kind: Option<ImageKind>, packages: &[String]) -> ImageContents {
        let mut contents = self.clone();
        if let Some(kind) = kind.filter(|kind| *kind != self.kind) {
            contents.kind = kind;
            contents.packages.clear();
        }
        contents.packages.extend_from_slice(packages);
        if contents.firewall {
            contents.add_firewall();
        }
        contents.packages.sort_unstable();
        contents.packages.dedup();
        contents
    }

    /// Returns a machine's image after an upgrade.
    pub(crate) fn with_changes(&self, changes: &ImageChanges) -> ImageContents {
        let mut contents = self.clone();
        if let Some(suite) = &changes.suite {
            contents.suite.clone_from(suite);
        }
        if let Some(packages) = &changes.packages {
            contents.packages.clear();
            contents.packages = contents.of_machine(None, packages).packages;
        }
        for (name, host) in &changes.programs {
            contents.replace_program(name, host);
        }
        contents
    }

    /// Puts `host` in the place of each program with the file name `name`, or else into `PATH`.
    /// No path leads to the old program any more.
    fn replace_program(&mut self, name: &str, host: &Path) {
        let plain = self.programs.extract_if(.., |old| file_name(old) == name);
        let mut places = Vec::from_iter(plain.filter_map(guest_path));
        let renamed = self
            .renamed_programs
            .extract_if(.., |(_, old)| file_name(old) == name);
        places.extend(renamed.map(|(_, guest)| guest));
        if places.is_empty() {
            places.push(format!("{GUEST_PROGRAMS}/{name}"));
        }
        let programs = places.into_iter().map(|guest| (host.to_owned(), guest));
        self.renamed_programs.extend(programs);
    }

    /// Returns the image that the machine of a container boots.
    pub(crate) fn of_container(&self, container: &Container) -> ImageContents {
        ImageContents {
            container: Some(container.into()),
            modules: self.modules.clone(),
            ..ImageContents::default()
        }
    }

    /// Returns whether changes to the root file system are stored on the machine's private disk.
    pub fn has_root_disk(&self) -> bool {
        self.kind.has_root_disk() || self.container.is_some()
    }

    fn add_firewall(&mut self) {
        let owned = |names: &'static [&'static str]| names.iter().map(|name| (*name).to_owned());
        match self.kind {
            ImageKind::Minimal => {
                self.modules.extend(owned(FIREWALL_MODULES));
                self.packages.extend(owned(FIREWALL_PACKAGES));
                self.programs.extend(owned(FIREWALL_PROGRAMS));
            }
            ImageKind::Debian => self.packages.extend(owned(FIREWALL_DEBIAN_PACKAGES)),
        }
    }
}

/// Returns whether a program is named by a relative path, and not by a name or an absolute path.
pub(crate) fn is_relative_path(program: &str) -> bool {
    program.contains('/') && !program.starts_with('/')
}

/// Returns where guests have a program that is listed by name or absolute path: as on the host.
fn guest_path(program: String) -> Option<String> {
    if program.starts_with('/') {
        return Some(program);
    }
    Some(find_program(&program).ok()?.to_string_lossy().into_owned())
}

pub(crate) fn file_name(program: &str) -> &str {
    program.rsplit('/').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn packages_are_those_of_the_machines_kind() {
        let whole = ImageContents {
            packages: names(&["tcpdump", "jq"]),
            programs: names(&["curl"]),
            ..ImageContents::default()
        };
        let more = whole.of_machine(None, &names(&["jq", "busybox"]));
        assert_eq!(more.packages, ["busybox", "jq", "tcpdump"]);
        let debian = whole.of_machine(Some(ImageKind::Debian), &names(&["nginx"]));
        assert_eq!(debian.packages, ["nginx"]);
        assert_eq!(debian.programs, ["curl"]);
    }

    #[test]
    fn programs_by_relative_paths_are_seen_from_a_folder() {
        let mut contents = ImageContents {
            programs: names(&["curl", "bin/serve", "/usr/sbin/nft"]),
            ..ImageContents::default()
        };
        contents.find_programs(Path::new("tests"));
        assert_eq!(contents.programs, ["curl", "/usr/sbin/nft"]);
        let renamed = ("tests/bin/serve".into(), "/usr/local/bin/serve".to_owned());
        assert_eq!(contents.renamed_programs, [renamed]);
    }

    #[test]
    fn a_firewall_is_of_the_machines_kind() {
        let whole = ImageContents::default().firewall();
        let minimal = whole.of_machine(None, &[]);
        assert!(minimal.modules.contains(&"nf_tables".to_owned()));
        assert_eq!(minimal.packages, ["iproute2", "iptables"]);
        let debian = whole.of_machine(Some(ImageKind::Debian), &[]);
        assert!(debian.modules.is_empty() && debian.programs.is_empty());
        assert_eq!(debian.packages, ["iproute2", "iptables", "nftables"]);
    }
}
