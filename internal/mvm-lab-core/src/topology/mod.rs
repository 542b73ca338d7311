//! What a lab is made of: machines with names, numbers and cards, and the segments between them. Pure data, checked
//! once.
//!
//! Machines are numbered from 1 in the order of their names, as in the NixOS test driver; what follows from that for
//! their cards is `card`'s. Starting them is `lab`'s work.

mod added;
mod card;
mod compose;
pub(crate) mod container;
mod definition;
mod error;
mod file;
mod image;
mod nat;
mod plan;
mod provision;
mod public_network;
mod route;
mod workload;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use mvm_machine::{cache::ContentKey, machine::Mtu};

#[doc(hidden)]
pub use self::definition::{Definition, Selection};
pub(crate) use self::{added::ADDED_PATH, nat::router_commands};
use self::{
    card::card_name,
    provision::{bad_disabled_unit, bad_service},
};
pub use self::{
    card::{Card, CardAddress, CardAddressError},
    container::{Condition, Container},
    error::TopologyError,
    file::{FileError, FilePlace, file_schema},
    image::{ImageContents, ImageKind},
    nat::{NatError, NatKind},
    plan::{LinkPlan, PlanError, Region, Regions},
    provision::{BadWord, FileOwner, FileOwnerError, GuestContent, GuestFile, Provision},
    route::{Route, RouteError},
    workload::{
        ClientPlan, FaultKind, FaultPlan, Promise, Reads, WorkloadKind, WorkloadPlan,
        WorkloadSection,
    },
};
use crate::service::ServiceSpec;

/// Enough for a small service; the guest's own kernel and agent need about 60 MiB.
const MEMORY_MIB_DEFAULT: u32 = 256;
/// Below this the kernel cannot unpack its initramfs.
const MEMORY_MIB_MIN: u32 = 96;
/// More would only take turns on the host's.
const CPUS_MAX: u8 = 16;
/// Host numbers of an IPv4 /24: 254 would be the last, as in the NixOS test driver.
const MACHINES_MAX: usize = 250;
/// A host name label's limit (RFC 1123, section 2.1).
const NAME_BYTES_MAX: usize = 63;
/// Where machines are that are not told otherwise.
const SEGMENT_DEFAULT: u8 = 1;
/// What stands for it in addresses is a byte that is neither all zeros nor all ones.
const SEGMENT_MAX: u8 = 254;
/// As long as the NixOS test driver's.
const SCRIPT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(3600);
/// As many as a machine has room for beside its other devices.
const CARDS_MAX: usize = 8;
/// As many again.
const DISKS_MAX: usize = 8;
/// A smaller one has no room for its file system's journal and the lab's own files.
const DATA_DISK_MIB_MIN: u32 = 16;
/// More than any test writes; QEMU's format ends at four times that.
const DISK_MIB_MAX: u32 = 1 << 20;

/// One machine as the scenario asks for it.
#[derive(Clone, Debug)]
pub struct MachineConfig {
    /// Its host name.
    pub name: String,
    /// Its memory in MiB.
    pub memory_mib: u32,
    /// How many processors it has.
    pub cpus: u8,
    /// The segments it is on, by number: its cards are `eth1` upward in this order.
    pub segments: Vec<u8>,
    /// Addresses of its cards, by the card's name. They stand for the usual one of their family.
    pub addresses: BTreeMap<String, Vec<CardAddress>>,
    /// Routes by its cards, by the card's name, in force whenever it starts.
    pub routes: BTreeMap<String, Vec<Route>>,
    /// Whether it has a way out to the host's network: a card `eth0`, through QEMU's user network, behind which the
    /// host's loopback is 10.0.2.2. Nobody can reach the machine through it.
    pub gateway: bool,
    /// Whether it has a private disk at `/data`, kept across crashes.
    pub data_disk: bool,
    /// More disks by size in MiB, `/dev/vdb` and up in this order: nothing is on them when a run begins, and they are kept across
    /// crashes.
    pub disks_mib: Vec<u32>,
    /// What runs in it.
    pub services: Vec<ServiceSpec>,
    /// The kind of its image, where it is not the topology's.
    pub image: Option<ImageKind>,
    /// Packages beside those of the topology's image, of the same sort.
    pub packages: Vec<String>,
    /// Other names of its units, each with the unit's own.
    pub aliases: BTreeMap<String, String>,
    /// Units of its packages that do not start with it, services with or without `.service`. Only machines with systemd can have any.
    pub disabled_units: Vec<String>,
    /// Owners of its files by path; those of the others are root.
    pub owners: BTreeMap<String, FileOwner>,
    /// What it has beside its image, put there whenever it starts.
    pub provision: Provision,
}

impl MachineConfig {
    /// A machine on segment 1, with the usual memory, no way out, no disk and no services.
    pub fn new(name: impl Into<String>) -> MachineConfig {
        MachineConfig {
            name: name.into(),
            memory_mib: MEMORY_MIB_DEFAULT,
            cpus: 1,
            segments: vec![SEGMENT_DEFAULT],
            addresses: BTreeMap::new(),
            routes: BTreeMap::new(),
            gateway: false,
            data_disk: false,
            disks_mib: Vec::new(),
            services: Vec::new(),
            image: None,
            packages: Vec::new(),
            aliases: BTreeMap::new(),
            disabled_units: Vec::new(),
            owners: BTreeMap::new(),
            provision: Provision::default(),
        }
    }
}

/// The machines of one lab and what they boot.
#[derive(Clone, Debug)]
pub struct Topology {
    /// The machines, in any order, including the routers that [`Topology::with_nat`] adds.
    pub machines: Vec<MachineConfig>,
    /// The image that machines boot which say nothing else.
    pub image: ImageContents,
    /// Where the machines' memory lies, which decides how quick a checkpoint of them is.
    pub memory: MemoryPlan,
    /// What is special about segments, by number. Others are as [`SegmentConfig::default`] says.
    pub segments: BTreeMap<u8, SegmentConfig>,
    /// How long a machine may take from launch to an answering agent. If that is longer than usual, preparations have more time,
    /// too.
    pub boot_timeout: Duration,
    /// The test script that belongs to it, where one is run.
    pub script: ScriptPlan,
    /// The workload, if there is one of a kind that [`WorkloadKind`] has.
    pub workload: Option<WorkloadPlan>,
    /// What is done to it while clients ask.
    pub faults: FaultPlan,
}

/// What a topology says of its test script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptPlan {
    /// Where it is, seen from the topology's file; `None` where its name follows from that of the topology.
    pub path: Option<PathBuf>,
    /// How long all of it may take.
    pub timeout: Duration,
}

impl Default for ScriptPlan {
    fn default() -> ScriptPlan {
        ScriptPlan {
            path: None,
            timeout: SCRIPT_TIMEOUT_DEFAULT,
        }
    }
}

/// Where machines' memory lies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryPlan {
    /// What they have in common is shared; a checkpoint takes a detour that takes seconds. Under KVM, machines that are restored from
    /// such a checkpoint share nothing.
    Shared,
    /// Each has a file of its own, copied from the snapshot: a checkpoint takes a fraction of a second.
    Own,
}

/// A segment of the network: machines on it exchange Ethernet frames, as far as they are linked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentConfig {
    /// Which machines are linked, and how far apart they are.
    pub links: LinkPlan,
    /// The largest packet that its cards send.
    pub mtu: Mtu,
}

/// A machine with its place in the network.
#[derive(Clone, Debug)]
pub struct Member {
    /// What was asked for, and its routes through NAT routers.
    pub config: MachineConfig,
    /// Its number, from 1, by sorted name; NAT routers come last.
    pub number: u8,
    /// Its cards, `eth1` first.
    pub cards: Vec<Card>,
    /// What it boots.
    pub image: ImageContents,
}

impl Member {
    fn new(
        config: &MachineConfig,
        number: u8,
        mtu: impl Fn(u8) -> Mtu,
        image: &ImageContents,
    ) -> Member {
        let segments = config.segments.iter().copied().zip(1..);
        let told = |place| {
            config
                .addresses
                .get(&card_name(place))
                .map_or(&[][..], Vec::as_slice)
        };
        Member {
            config: config.clone(),
            number,
            cards: segments
                .map(|(segment, place)| {
                    Card::new(segment, mtu(segment), number, place, told(place))
                })
                .collect(),
            image: match config.container() {
                Some(container) => image.of_container(&container),
                None => image.of_machine(config.image, &config.packages),
            },
        }
    }

    /// Returns its card on a segment.
    pub fn card_on(&self, segment: u8) -> Option<&Card> {
        self.cards.iter().find(|card| card.segment == segment)
    }

    /// Returns the card by which another machine knows it: on the first of the other's segments that it is on too,
    /// else its first one, to which there may be a route.
    pub fn card_for(&self, other: &Member) -> Option<&Card> {
        let shared = other
            .cards
            .iter()
            .find_map(|card| self.card_on(card.segment));
        shared.or_else(|| self.cards.first())
    }

    /// Returns its machine id (machine-id(5)): the same in every run, and no other machine's of the lab.
    pub fn machine_id(&self) -> String {
        let key = ContentKey::of("machine id")
            .text(&self.config.name)
            .number(self.number.into());
        key.finish().as_str()[..32].to_owned()
    }
}

impl Topology {
    /// A topology of `machines`, with nothing special in their image or about their segments.
    pub fn new(machines: Vec<MachineConfig>) -> Topology {
        Topology {
            machines,
            image: ImageContents::default(),
            memory: MemoryPlan::Shared,
            segments: BTreeMap::new(),
            boot_timeout: Duration::from_secs(180),
            script: ScriptPlan::default(),
            workload: None,
            faults: FaultPlan::default(),
        }
    }

    /// Gives a program of the image's that is not the host's own: where `name` is among its programs, `host` is brought
    /// as `guest`.
    pub fn bring(&mut self, name: &str, host: &Path, guest: &str) {
        let asked = self.image.programs.len();
        self.image.programs.retain(|program| program != name);
        if self.image.programs.len() < asked {
            let renamed = (host.to_owned(), guest.to_owned());
            self.image.renamed_programs.push(renamed);
        }
    }

    /// The topology with the machines of segment 1 linked as a plan says.
    pub fn linked(mut self, links: LinkPlan) -> Topology {
        self.segments.entry(SEGMENT_DEFAULT).or_default().links = links;
        self
    }

    /// Looks for the host's files of its image and machines in `folder`, as far as their paths are relative.
    fn find_host_files(&mut self, folder: &Path) {
        self.image.find_programs(folder);
        for machine in &mut self.machines {
            machine.provision.find_host_files(folder);
        }
        self.change_containers(|container| {
            if let Ok(source) = container.image.parse::<mvm_oci::Source>() {
                container.image = source
                    .relative_to(&definition::absolute(folder))
                    .to_string();
            }
        });
    }

    /// The host's files that its machines are to have: the machine, the file's path in it, and the host's.
    fn host_files(&self) -> impl Iterator<Item = (&str, &str, &Path)> {
        self.machines.iter().flat_map(|machine| {
            let files = machine.provision.files.iter();
            files.filter_map(|(guest, file)| match &file.content {
                GuestContent::Host(host) => {
                    Some((machine.name.as_str(), guest.as_str(), host.as_path()))
                }
                GuestContent::Text(_) => None,
            })
        })
    }

    /// Checks the topology, and numbers its machines.
    pub fn members(&self) -> Result<BTreeMap<String, Member>, TopologyError> {
        let count = self.machines.len();
        if count == 0 || count > MACHINES_MAX {
            return Err(TopologyError::BadCount { count });
        }
        let mut by_name = BTreeMap::new();
        for config in &self.machines {
            check_machine(config)?;
            let name = config.name.clone();
            if by_name.insert(name.clone(), config).is_some() {
                return Err(TopologyError::NameTwice { name });
            }
        }
        check_names(by_name.keys())?;
        let mtu = |segment: u8| self.segments.get(&segment).cloned().unwrap_or_default().mtu;
        let router_image = nat::router_image(&self.image);
        // Routers come last, so that a NAT changes no other machine's address.
        let mut sorted = Vec::from_iter(by_name);
        sorted.sort_by_key(|(_, config)| config.is_nat_router());
        let numbered = sorted
            .into_iter()
            .zip(1u8..)
            .map(|((name, config), number)| {
                let image = match config.is_nat_router() {
                    true => &router_image,
                    false => &self.image,
                };
                (name, Member::new(config, number, mtu, image))
            });
        let mut members: BTreeMap<_, _> = numbered.collect();
        nat::connect(self, &mut members)?;
        for member in members.values() {
            check_provision(member, &members)?;
        }
        check_addresses(&members)?;
        self.check_segments(&members)?;
        Ok(members)
    }

    fn check_segments(&self, members: &BTreeMap<String, Member>) -> Result<(), TopologyError> {
        for (segment, config) in &self.segments {
            let on_it = members
                .values()
                .filter(|member| member.card_on(*segment).is_some());
            if on_it.clone().all(|it| it.config.is_router_of(*segment)) {
                return Err(TopologyError::EmptySegment { segment: *segment });
            }
            let names: Vec<&str> = on_it.map(|member| member.config.name.as_str()).collect();
            config
                .links
                .resolve(&names)
                .map_err(|source| TopologyError::Links {
                    segment: *segment,
                    source,
                })?;
        }
        Ok(())
    }
}

/// What a machine's hosts file says of all machines, itself included.
pub(crate) fn hosts(of: &Member, members: &BTreeMap<String, Member>) -> Vec<(IpAddr, String)> {
    if let Some(own) = of.config.container() {
        return container::hosts(of, &own, members);
    }
    let mut lines = Vec::new();
    for (name, member) in members {
        let Some(card) = member.card_for(of) else {
            continue;
        };
        let container = member.config.container().unwrap_or_default();
        for name in [name].into_iter().chain(container.names()) {
            lines.extend(
                [IpAddr::from(card.ipv4), card.ipv6.into()].map(|address| (address, name.clone())),
            );
        }
    }
    lines
}

fn check_machine(config: &MachineConfig) -> Result<(), TopologyError> {
    let name = config.name.clone();
    if !is_host_name(&name) {
        return Err(TopologyError::BadName { name });
    }
    if config.memory_mib < MEMORY_MIB_MIN {
        return Err(TopologyError::TooLittleMemory {
            name,
            memory_mib: config.memory_mib,
        });
    }
    let count = config.disks_mib.len();
    if count > DISKS_MAX {
        return Err(TopologyError::TooManyDisks { name, count });
    }
    let mut sizes = config.disks_mib.iter();
    if let Some(mib) = sizes.find(|mib| !(1..=DISK_MIB_MAX).contains(*mib)) {
        return Err(TopologyError::BadDisk { name, mib: *mib });
    }
    let count = config.segments.len();
    if count > CARDS_MAX {
        return Err(TopologyError::TooManyCards { name, count });
    }
    let mut seen = BTreeSet::new();
    for segment in config.segments.iter().copied() {
        if !(1..=SEGMENT_MAX).contains(&segment) {
            return Err(TopologyError::BadSegment { name, segment });
        }
        if !seen.insert(segment) {
            return Err(TopologyError::SegmentTwice { name, segment });
        }
    }
    let is_idle = |service: &&ServiceSpec| service.command.first().is_none_or(String::is_empty);
    if let Some(service) = config.services.iter().find(is_idle) {
        return Err(TopologyError::NoProgram {
            name,
            service: service.name.clone(),
        });
    }
    Ok(())
}

/// Refuses addresses and routes of cards that are not there, and addresses that two cards have.
fn check_addresses(members: &BTreeMap<String, Member>) -> Result<(), TopologyError> {
    for (name, member) in members {
        let is_there = |card: &&String| member.cards.iter().any(|known| known.name == **card);
        let config = &member.config;
        let mut told = config.addresses.keys().chain(config.routes.keys());
        if let Some(card) = told.find(|card| !is_there(card)) {
            return Err(TopologyError::NoCard {
                name: name.clone(),
                card: card.clone(),
                known: member.cards.iter().map(|card| card.name.clone()).collect(),
            });
        }
    }
    let mut owners: BTreeMap<IpAddr, (&Member, &Card)> = BTreeMap::new();
    for (member, card) in members
        .values()
        .flat_map(|member| member.cards.iter().map(move |card| (member, card)))
    {
        for address in &card.addresses {
            let Some(other) = owners.insert(address.address(), (member, card)) else {
                continue;
            };
            let is_told = |(member, card): &(&Member, &Card)| {
                let told = member.config.addresses.get(&card.name);
                told.is_some_and(|told| told.contains(address))
            };
            // One of the two was told, and that one can be changed.
            let (changed, other) = match is_told(&(member, card)) {
                true => ((member, card), other),
                false => (other, (member, card)),
            };
            return Err(TopologyError::AddressTwice {
                name: changed.0.config.name.clone(),
                card: changed.1.name.clone(),
                address: *address,
                other: other.0.config.name.clone(),
                by_number: !is_told(&other),
            });
        }
    }
    Ok(())
}

/// Checks what a machine is to have beside its image, and the names of what runs in it.
fn check_provision(
    member: &Member,
    members: &BTreeMap<String, Member>,
) -> Result<(), TopologyError> {
    let MachineConfig {
        name,
        cpus,
        data_disk,
        services,
        disabled_units,
        provision,
        ..
    } = &member.config;
    let name = name.clone();
    if !(1..=CPUS_MAX).contains(cpus) {
        return Err(TopologyError::BadCpus { name, cpus: *cpus });
    }
    if !member.image.kind.has_systemd() && !provision.units.is_empty() {
        return Err(TopologyError::NoSystemd { name });
    }
    let bad_word = bad_service(services, member.image.kind)
        .or_else(|| bad_disabled_unit(disabled_units, member.image.kind))
        .or_else(|| provision.bad_word(&member.image))
        .or_else(|| provision.bad_kept_file(&member.image, *data_disk))
        .or_else(|| container::bad_word(member, members))
        .or_else(|| public_network::bad_word(&member.config))
        .or_else(|| bad_data_disk(&member.config));
    match bad_word {
        Some(bad) => Err(TopologyError::BadWord {
            name,
            bad: Box::new(bad),
        }),
        None => Ok(()),
    }
}

fn bad_data_disk(config: &MachineConfig) -> Option<BadWord> {
    let mib = config.added().data_disk_mib?;
    (!(DATA_DISK_MIB_MIN..=DISK_MIB_MAX).contains(&mib)).then(|| BadWord {
        key: "data_disk_mib",
        what: "the disk size",
        word: mib.to_string(),
        rule: "it must be 16 to 1048576 MiB",
        meant: None,
    })
}

/// Refuses names that are the same to somebody, in the order in which they are given.
fn check_names<'a>(names: impl Iterator<Item = &'a String>) -> Result<(), TopologyError> {
    let mut by_case = BTreeMap::new();
    let mut by_variable = BTreeMap::new();
    for name in names {
        let same_case = by_case.insert(name.to_ascii_lowercase(), name);
        let same_variable = by_variable.insert(name.replace('-', "_"), name);
        let alike = [
            (same_case, "host names ignore case"),
            (same_variable, "in scripts, both are the same variable"),
        ];
        for (other, why) in alike {
            if let Some(other) = other {
                return Err(TopologyError::NamesAlike {
                    name: name.clone(),
                    other: other.clone(),
                    why,
                });
            }
        }
    }
    Ok(())
}

/// Tells whether a machine can have this name. NixOS has the same rule, but for digits that come first.
fn is_host_name(name: &str) -> bool {
    let inside = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.ends_with(|last: char| last.is_ascii_alphanumeric())
        && name.bytes().all(inside)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topology(names: &[&str]) -> Topology {
        Topology::new(names.iter().map(|name| MachineConfig::new(*name)).collect())
    }

    #[test]
    fn numbers_follow_sorted_names() {
        // As Nix sorts attributes: upper case before - before _ before lower case.
        let names = ["node3", "client", "monA", "node1", "a_b", "a-c", "Web"];
        let members = topology(&names).members().unwrap();
        let numbers: Vec<_> = members
            .iter()
            .map(|(name, member)| (name.as_str(), member.number))
            .collect();
        let expected = ["Web", "a-c", "a_b", "client", "monA", "node1", "node3"];
        assert_eq!(numbers, expected.into_iter().zip(1..).collect::<Vec<_>>());
    }

    #[test]
    fn names_lead_to_a_segment_that_both_are_on() {
        let mut topology = topology(&["client", "router", "server"]);
        topology.machines[1].segments = vec![2, 1];
        topology.machines[2].segments = vec![2];
        let members = topology.members().unwrap();
        let check = |machine: &str, expected: &[&str]| {
            let hosts = hosts(&members[machine], &members);
            let told: Vec<String> = hosts
                .iter()
                .filter(|(address, _)| address.is_ipv4())
                .map(|(address, name)| format!("{name} {address}"))
                .collect();
            assert_eq!(told, expected);
            assert_eq!(hosts.len(), 2 * told.len(), "both families");
        };
        let (client, server) = ("client 192.168.1.1", "server 192.168.2.3");
        check("client", &[client, "router 192.168.1.2", server]);
        check("router", &[client, "router 192.168.2.2", server]);
        check("server", &[client, "router 192.168.2.2", server]);
    }

    #[test]
    fn machines_linked_otherwise_have_other_checkpoints() {
        let mesh = topology(&["node1", "node2", "node3"]);
        let line = mesh.clone().linked(LinkPlan::Line);
        let key = crate::checkpoint::topology_key;
        assert_eq!(key(&mesh), key(&mesh.clone()));
        assert_ne!(key(&mesh), key(&line));
    }

    #[track_caller]
    fn check_refused(names: &[&str], expected: &str) {
        assert_eq!(topology(names).members().unwrap_err().to_string(), expected);
    }

    #[test]
    fn bad_topologies_are_refused() {
        check_refused(
            &["node1", "node1"],
            "the machine name \"node1\" is used twice",
        );
        check_refused(&[], "the topology has 0 machines; it must have 1 to 250");
        let alike = "machines Node1 and node1 have the same name: host names ignore case";
        check_refused(&["node1", "Node1"], alike);
        let alike =
            "machines a-b and a_b have the same name: in scripts, both are the same variable";
        check_refused(&["a_b", "a-b"], alike);
        let rule =
            "is not a host name (1 to 63 letters, digits, - and _, a letter first, no - or _ last)";
        for name in [
            "",
            "1node",
            "no de",
            "node-",
            "../x",
            "_node",
            "node_",
            "nöde",
            &"n".repeat(64),
        ] {
            check_refused(&[name], &format!("{name:?} {rule}"));
        }
        let mut small = topology(&["node1"]);
        small.machines[0].memory_mib = 8;
        assert!(matches!(
            small.members(),
            Err(TopologyError::TooLittleMemory { .. })
        ));
        let star = LinkPlan::Star {
            centre: "hub".to_owned(),
        };
        assert_eq!(
            topology(&["node1"])
                .linked(star)
                .members()
                .unwrap_err()
                .to_string(),
            "could not link the machines of segment 1: there is no machine \"hub\", there are node1"
        );
    }

    #[track_caller]
    fn check_segments_refused(segments: &[u8], expected: &str) {
        let mut topology = topology(&["node1"]);
        topology.machines[0].segments = segments.to_vec();
        topology.segments.insert(1, SegmentConfig::default());
        assert_eq!(topology.members().unwrap_err().to_string(), expected);
    }

    #[test]
    fn bad_segments_are_refused() {
        check_segments_refused(&[0], "there is no segment 0; the number must be 1 to 254");
        check_segments_refused(
            &[255],
            "there is no segment 255; the number must be 1 to 254",
        );
        check_segments_refused(&[1, 2, 1], "machine node1 is on segment 1 twice");
        check_segments_refused(
            &[1, 2, 3, 4, 5, 6, 7, 8, 9],
            "machine node1 is on 9 segments; it must be on at most 8",
        );
        check_segments_refused(&[2], "segment 1 is configured, but no machine is on it");
    }
}
