//! Validates a topology and numbers its machines.

pub(crate) mod container;
mod stored;
mod upgrades;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use crate::{
    card::Card,
    error::TopologyError,
    limits::{
        CARDS_MAX, CPUS_MAX, DATA_DISK_MIB_MIN, DISK_MIB_MAX, DISKS_MAX, MACHINES_MAX,
        MEMORY_MIB_MIN, SEGMENT_MAX, is_host_name,
    },
    links::resolve_links,
    machine::MachineConfig,
    member::Member,
    nat,
    provision::{BadWord, bad_collected_path, bad_disabled_unit, bad_service},
    service::ServiceSpec,
    topology::Topology,
};

impl Topology {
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
                let image = if config.is_nat_router() {
                    &router_image
                } else {
                    &self.image
                };
                (name, Member::new(config, number, mtu, image))
            });
        let mut members: BTreeMap<_, _> = numbered.collect();
        nat::connect(self, &mut members)?;
        for member in members.values_mut() {
            let later = member.config.upgrades.iter();
            member.upgrades = later.map(|upgrade| member.upgraded(upgrade)).collect();
        }
        for member in members.values() {
            check_provision(member, &members)?;
            upgrades::check(member)?;
            for later in &member.upgrades {
                check_machine(&later.config)?;
                check_provision(later, &members)?;
            }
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
            resolve_links(&config.links, &names).map_err(|source| TopologyError::Links {
                segment: *segment,
                source,
            })?;
        }
        Ok(())
    }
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
    let lacks_program =
        |service: &&ServiceSpec| service.command.first().is_none_or(String::is_empty);
    if let Some(service) = config.services.iter().find(lacks_program) {
        return Err(TopologyError::NoProgram {
            name,
            service: service.name.clone(),
        });
    }
    Ok(())
}

/// Rejects duplicate addresses, and addresses or routes for unknown interfaces.
fn check_addresses(members: &BTreeMap<String, Member>) -> Result<(), TopologyError> {
    for (name, member) in members {
        let exists = |card: &&String| member.cards.iter().any(|known| known.name == **card);
        let config = &member.config;
        let mut configured = config.addresses.keys().chain(config.routes.keys());
        if let Some(card) = configured.find(|card| !exists(card)) {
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
            let is_configured = |(member, card): &(&Member, &Card)| {
                let configured = member.config.addresses.get(&card.name);
                configured.is_some_and(|configured| configured.contains(address))
            };
            // Report the explicitly configured address, because the user can change it.
            let (changed, other) = if is_configured(&(member, card)) {
                ((member, card), other)
            } else {
                (other, (member, card))
            };
            return Err(TopologyError::AddressTwice {
                name: changed.0.config.name.clone(),
                card: changed.1.name.clone(),
                address: *address,
                other: other.0.config.name.clone(),
                by_number: !is_configured(&other),
            });
        }
    }
    Ok(())
}

/// Checks a machine's CPU count, provisioning, services, container, uplink and data disk.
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
        .or_else(|| bad_collected_path(&member.config.collect))
        .or_else(|| bad_public_network(&member.config))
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
    let mib = config.data_disk_mib?;
    (!(DATA_DISK_MIB_MIN..=DISK_MIB_MAX).contains(&mib)).then(|| BadWord {
        key: "data_disk_mib",
        what: "the disk size",
        word: mib.to_string(),
        rule: "it must be 16 to 1048576 MiB",
        meant: None,
    })
}

/// Rejects the first name that collides with an earlier one as a host name or script variable.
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

/// Refuses the public network if `eth0` has another use.
fn bad_public_network(config: &MachineConfig) -> Option<BadWord> {
    config.public_network.as_ref()?;
    let rule = if config.gateway {
        "it also has `gateway = true`, which reaches every address; remove one of the two"
    } else if config.container.as_ref()?.is_of_compose {
        "services of a compose file have only its networks"
    } else {
        return None;
    };
    Some(BadWord {
        key: "network",
        what: "the network",
        word: "public".to_owned(),
        rule,
        meant: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LinkPlan, SegmentConfig, hosts};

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
            let actual: Vec<String> = hosts
                .iter()
                .filter(|(address, _)| address.is_ipv4())
                .map(|(address, name)| format!("{name} {address}"))
                .collect();
            assert_eq!(actual, expected);
            assert_eq!(hosts.len(), 2 * actual.len(), "both families");
        };
        let (client, server) = ("client 192.168.1.1", "server 192.168.2.3");
        check("client", &[client, "router 192.168.1.2", server]);
        check("router", &[client, "router 192.168.2.2", server]);
        check("server", &[client, "router 192.168.2.2", server]);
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
