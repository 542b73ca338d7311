//! The cluster's own record of its members: their addresses, the removed numbers, and the version
//! that all of them understand.
//!
//! The record is part of Raft's membership (`Seat`). So a node that knows a voter also knows its
//! address, and a restored cluster starts without the record of the backup's cluster. The rules
//! for changing it are in `replica::changes`.
//!
//! Joining numbers do not count for the majority, and leaving ones only in Raft's quorum. A number
//! that is in the leader's `members` and was never in the record counts as a member. `node.json`
//! has a copy of the committed record, which only serves to find nodes; they ask each other for
//! newer ones every 5 s.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

/// The version of the log entries and messages that this program understands. Release b3ee9370
/// and earlier ones have no record, and count as 0. Release e267d37b has 1.
pub(crate) const VERSION: u32 = 2;

/// The addresses of members, by number.
pub type Addresses = BTreeMap<u64, Address>;

/// The address of a member. It is empty if no configuration has named one.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Address {
    /// A host name or an IP address.
    pub host: String,
    /// The port for clients.
    pub http_port: u16,
    /// The port for other nodes.
    pub raft_port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} port {}", self.host, self.raft_port)
    }
}

/// The stage of a number's membership.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// It was added, and has not become a voter yet.
    Joining,
    /// It counts for the majority, also while it replaces its disk.
    Member,
    /// Its removal was accepted, and it is still in Raft's membership.
    Leaving,
    /// It was removed. No configuration brings it back.
    Removed,
}

/// The record's entry for one number.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Listing {
    /// The member's address.
    pub address: Address,
    /// The stage of its membership.
    pub stage: Stage,
    /// Whether a command has set the address, which then overrides every configuration.
    pub(crate) is_pinned: bool,
}

impl Listing {
    pub(crate) const fn configured(address: Address) -> Self {
        Self {
            address,
            stage: Stage::Member,
            is_pinned: false,
        }
    }
}

/// The record of a cluster. The default stands for a cluster that has none yet.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Record {
    /// The number of changes. Of two committed records, the greater revision is the newer one.
    pub revision: u64,
    /// Every member understands this version.
    pub version: u32,
    pub(crate) listings: BTreeMap<u64, Listing>,
}

impl Record {
    /// Returns the members as a node with this configuration sees them. The configuration adds
    /// numbers that the record has never had, and overrides addresses that are not pinned.
    pub fn members(&self, configured: &Addresses) -> BTreeMap<u64, Listing> {
        let mut members = self.listings.clone();
        for (node, address) in configured {
            let new = || Listing::configured(address.clone());
            let listing = members.entry(*node).or_insert_with(new);
            if !listing.is_pinned {
                listing.address.clone_from(address);
            }
        }
        members.retain(|_, listing| listing.stage != Stage::Removed);
        members
    }

    /// Returns the stage of a number, if the record has it.
    pub fn stage(&self, node: u64) -> Option<Stage> {
        self.listings.get(&node).map(|listing| listing.stage)
    }

    /// Returns the size of the smallest majority of the members.
    pub(crate) fn majority(&self, configured: &Addresses) -> usize {
        let recorded = self.listings.values();
        let recorded = recorded.filter(|listing| listing.stage == Stage::Member);
        let new = configured
            .keys()
            .filter(|node| self.stage(**node).is_none());
        let size = recorded.count() + new.count();
        size / 2 + 1
    }
}

/// Explains why a removed node takes no part.
pub fn removal_notice(node: u64) -> String {
    format!(
        "node {node} was removed from the cluster; stop it, or let it return with \
         `mvm-ci cluster add`"
    )
}
