//! Validation errors, with their locations in a topology file and suggested corrections.

use mvm_text::{listed, quoted};

use crate::{
    card::CardAddress,
    limits::{
        CARDS_MAX, CPUS_MAX, DISK_MIB_MAX, DISKS_MAX, MACHINES_MAX, MEMORY_MIB_MIN, SEGMENT_MAX,
        is_host_name,
    },
    links::PlanError,
    provision::BadWord,
    suggestion::nearest,
};

/// An error from validating a topology.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TopologyError {
    /// Two machines share a name.
    #[error("the machine name {} is used twice", quoted(.name))]
    NameTwice {
        /// The name.
        name: String,
    },
    /// A machine name is not a valid host name.
    #[error(
        "{} is not a host name (1 to 63 letters, digits, - and _, a letter first, no - or _ last)",
        quoted(.name)
    )]
    BadName {
        /// The name.
        name: String,
    },
    /// Two machine names collide as host names or as script variables.
    #[error("machines {other} and {name} have the same name: {why}")]
    NamesAlike {
        /// The machine.
        name: String,
        /// The other machine.
        other: String,
        /// The reason for the collision.
        why: &'static str,
    },
    /// The number of machines is out of range.
    #[error("the topology has {count} machines; it must have 1 to {MACHINES_MAX}")]
    BadCount {
        /// The number of machines.
        count: usize,
    },
    /// Too little memory to boot.
    #[error(
        "machine {name} has {memory_mib} MiB of memory; it must have at least {MEMORY_MIB_MIN} MiB"
    )]
    TooLittleMemory {
        /// The machine.
        name: String,
        /// The configured memory in MiB.
        memory_mib: u32,
    },
    /// A segment number is out of range.
    #[error("there is no segment {segment}; the number must be 1 to {SEGMENT_MAX}")]
    BadSegment {
        /// The machine.
        name: String,
        /// The number.
        segment: u8,
    },
    /// A machine is on a segment twice.
    #[error("machine {name} is on segment {segment} twice")]
    SegmentTwice {
        /// The machine.
        name: String,
        /// The segment.
        segment: u8,
    },
    /// A machine is on too many segments.
    #[error("machine {name} is on {count} segments; it must be on at most {CARDS_MAX}")]
    TooManyCards {
        /// The machine.
        name: String,
        /// The number of segments.
        count: usize,
    },
    /// A machine has too many disks.
    #[error("machine {name} has {count} disks; it must have at most {DISKS_MAX}")]
    TooManyDisks {
        /// The machine.
        name: String,
        /// The number of disks.
        count: usize,
    },
    /// A disk size is out of range.
    #[error("machine {name} has a disk of {mib} MiB; the size must be 1 to {DISK_MIB_MAX} MiB")]
    BadDisk {
        /// The machine.
        name: String,
        /// The configured size in MiB.
        mib: u32,
    },
    /// Addresses or routes refer to a network interface that does not exist.
    #[error("machine {name} has no network interface {}; it has {}", quoted(.card), listed(.known))]
    NoCard {
        /// The machine.
        name: String,
        /// The unknown interface.
        card: String,
        /// The machine's interfaces.
        known: Vec<String>,
    },
    /// Two network interfaces have the same address.
    #[error(
        "machine {name} cannot have the address {}: machine {other} has it{}", .address.address(),
        if *.by_number { " as its default address" } else { "" }
    )]
    AddressTwice {
        /// The machine.
        name: String,
        /// The interface.
        card: String,
        /// The address.
        address: CardAddress,
        /// The other machine.
        other: String,
        /// Whether this is the other machine's default address.
        by_number: bool,
    },
    /// A service's command names no program.
    #[error("service {} of machine {name} has no program to run", quoted(.service))]
    NoProgram {
        /// The machine.
        name: String,
        /// The service.
        service: String,
    },
    /// A machine without systemd has units.
    #[error(
        "machine {name} defines systemd units, but its image has no systemd; set image = \"debian\""
    )]
    NoSystemd {
        /// The machine.
        name: String,
    },
    /// A name or value in a machine's configuration is invalid.
    #[error("machine {name} cannot have {} {}: {}", .bad.what, quoted(&.bad.word), .bad.rule)]
    BadWord {
        /// The machine.
        name: String,
        /// The value and the rule that it violates.
        bad: Box<BadWord>,
    },
    /// The number of CPUs is out of range.
    #[error("machine {name} has {cpus} CPUs; it must have 1 to {CPUS_MAX}")]
    BadCpus {
        /// The machine.
        name: String,
        /// The configured number of CPUs.
        cpus: u8,
    },
    /// A configured segment has no machines.
    #[error("segment {segment} is configured, but no machine is on it")]
    EmptySegment {
        /// The segment.
        segment: u8,
    },
    /// A segment's link plan is invalid.
    #[error("could not link the machines of segment {segment}: {source}")]
    Links {
        /// The segment.
        segment: u8,
        /// The cause.
        source: PlanError,
    },
}

/// Returns the error for the upgrade of `machine` to `version`, which violates `rule`.
pub fn bad_upgrade(machine: &str, version: &str, rule: &'static str) -> TopologyError {
    TopologyError::BadWord {
        name: machine.to_owned(),
        bad: Box::new(BadWord {
            key: "upgrades",
            what: "the version",
            word: version.to_owned(),
            rule,
            meant: None,
        }),
    }
}

impl TopologyError {
    /// Returns the key paths at which a topology file may have the invalid value. Each path starts
    /// at the outermost key, and identifies a list element by its value.
    pub(crate) fn places(&self) -> Vec<Vec<String>> {
        let machine = |name: &str, keys: &[&str]| {
            let keys = keys.iter().map(|key| (*key).to_owned());
            let outer = ["machines".to_owned(), name.to_owned()];
            vec![outer.into_iter().chain(keys).collect::<Vec<_>>()]
        };
        let segment = |number: &u8, key: Option<&str>| {
            let outer = ["segments".to_owned(), number.to_string()];
            vec![outer.into_iter().chain(key.map(str::to_owned)).collect()]
        };
        match self {
            TopologyError::BadCount { .. } => vec![vec!["machines".to_owned()]],
            TopologyError::NameTwice { name }
            | TopologyError::BadName { name }
            | TopologyError::NamesAlike { name, .. } => machine(name, &[]),
            TopologyError::TooLittleMemory { name, .. } => machine(name, &["memory_mib"]),
            TopologyError::BadSegment { name, segment }
            | TopologyError::SegmentTwice { name, segment } => {
                machine(name, &["segments", &segment.to_string()])
            }
            TopologyError::TooManyCards { name, .. } => machine(name, &["segments"]),
            TopologyError::TooManyDisks { name, .. } => machine(name, &["disks_mib"]),
            TopologyError::BadDisk { name, mib } => machine(name, &["disks_mib", &mib.to_string()]),
            TopologyError::NoCard { name, card, .. } => ["addresses", "routes"]
                .into_iter()
                .flat_map(|key| machine(name, &[key, card]))
                .collect(),
            TopologyError::AddressTwice {
                name,
                card,
                address,
                ..
            } => machine(name, &["addresses", card, &address.to_string()]),
            TopologyError::NoProgram { name, service } => {
                machine(name, &["services", service, "command"])
            }
            TopologyError::NoSystemd { name } => machine(name, &["units"]),
            TopologyError::BadCpus { name, .. } => machine(name, &["cpus"]),
            TopologyError::BadWord { name, bad } => {
                let mut places = machine(name, &[bad.key, &bad.word]);
                places.extend(machine(name, &["container", bad.key, &bad.word]));
                // The value may come from the image that machines share.
                places.push(["image", bad.key, &bad.word].map(str::to_owned).into());
                places
            }
            TopologyError::EmptySegment { segment: number } => segment(number, None),
            TopologyError::Links {
                segment: number, ..
            } => segment(number, Some("links")),
        }
    }

    /// Returns a likely correction, if there is one.
    pub(crate) fn suggestion(&self) -> Option<String> {
        match self {
            TopologyError::BadName { name } => {
                let meant = name.replace(|other: char| !other.is_ascii_alphanumeric(), "-");
                is_host_name(&meant).then_some(meant)
            }
            TopologyError::BadWord { bad, .. } => bad.meant.clone(),
            TopologyError::Links {
                source: PlanError::UnknownMachine { name, known },
                ..
            } => nearest(name, known.iter().map(String::as_str)),
            _ => None,
        }
    }
}
