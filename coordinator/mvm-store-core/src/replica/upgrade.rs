//! The gate for everything that older releases do not understand.
//!
//! The leader writes a version into the cluster's record once every member has reported at least
//! that one. An older node cannot decode a membership with that record. So it takes no later entry
//! and no copy of the database, and cannot be elected. The leader does not admit it either.
//!
//! The version is 1 for 0.1.1, and 2 for 0.1.2. Release 0.1.0 has no record.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use futures_util::future::join_all;
use tokio::time::sleep;

use crate::{
    record::{Address, Listing, Record, VERSION},
    replica::{Replica, members::ADMIT_TIMEOUT},
    types::{Incarnation, Membership, directory_in, record_of},
    wire::{Envelope, NoAnswer, Request, Response, ask},
};

/// The heartbeats between two rounds of questions, while a member is older or down.
const RETRY_HEARTBEATS: u32 = 4;

/// Opens the gate when this node leads and all members are upgraded, and then ends.
pub(crate) async fn open_gate(replica: Weak<Replica>) {
    while let Some(replica) = replica.upgrade() {
        let committed = replica.committed_record();
        // A transport without addresses has no use for a record.
        if committed.is_some_and(|record| record.version >= VERSION)
            || replica.links().wire.configured().is_empty()
        {
            return;
        }
        let mut pause = replica.options().heartbeat;
        if replica.leads()
            && !replica.is_current()
            && let Err(reason) = replica.raise_version().await
        {
            tracing::debug!(reason, "the cluster is not upgraded yet");
            pause *= RETRY_HEARTBEATS;
        }
        drop(replica);
        sleep(pause).await;
    }
}

impl Replica {
    /// Whether the cluster has a record, so that no member is older than release e267d37b.
    pub fn is_upgraded(&self) -> bool {
        self.record().version > 0
    }

    /// Whether every member understands this version's entries and messages. Asks no other node.
    pub fn is_current(&self) -> bool {
        self.record().version >= VERSION
    }

    /// The newest record in this node's log, committed or not.
    pub fn record(&self) -> Arc<Record> {
        record_of(self.members().membership())
    }

    /// That record, if this node knows it to be committed.
    pub fn committed_record(&self) -> Option<Arc<Record>> {
        let members = self.members();
        let index = members.log_id().as_ref()?.index;
        (index <= *self.applied().borrow()).then(|| record_of(members.membership()))
    }

    async fn raise_version(&self) -> Result<(), String> {
        let members = self.members();
        // Without the lock, so that a silent member does not delay admissions.
        let record = self.raised_record(members.membership(), None).await?;
        let version = record.version;
        let _one_at_a_time = self.admitting.lock().await;
        self.settle_members().await?;
        self.write_record(&members, record).await?;
        tracing::info!(
            version,
            "all members are upgraded; older releases can no longer take part"
        );
        Ok(())
    }

    /// Returns the record, or a first one if all members understand it.
    pub(crate) async fn upgraded_record(
        &self,
        members: &Membership,
        leaving: Option<u64>,
    ) -> Result<Record, String> {
        match record_of(members) {
            record if record.version > 0 => Ok(Record::clone(&record)),
            _ => self.raised_record(members, leaving).await,
        }
    }

    /// Returns the record with the lowest version of the members, if that is a higher one.
    ///
    /// A member that is gone for good would prevent its own removal. So if one is `leaving`, it
    /// need not answer, and neither need those that are configured or in Raft but not both.
    async fn raised_record(
        &self,
        members: &Membership,
        leaving: Option<u64>,
    ) -> Result<Record, String> {
        let mut record = Record::clone(&record_of(members));
        let recorded = record.version;
        let listings = self.listings(members);
        let others = listings.iter().filter(|(node, _)| **node != self.node());
        let checks = others.map(async |(node, listing)| {
            let directory = directory_in(members, *node);
            let is_partial = directory.is_none() || listing.address.host.is_empty();
            match self.version_of(*node, directory).await {
                Ok(version) if version > recorded => Ok(version),
                Ok(_) => Err(runs_older_release(*node)),
                Err(_) if leaving.is_some_and(|leaving| leaving == *node || is_partial) => {
                    Ok(VERSION)
                }
                Err(cause) => Err(format!(
                    "node {node} does not answer ({cause}), and may run an older release; \
                     start it or remove it first"
                )),
            }
        });
        record.version = VERSION;
        for version in join_all(checks).await {
            record.version = record.version.min(version?);
        }
        if recorded == 0 {
            record.listings.extend(listings);
        }
        Ok(record)
    }

    /// All members by the record, the configuration and Raft.
    pub(crate) fn listings(&self, members: &Membership) -> BTreeMap<u64, Listing> {
        let mut listings = record_of(members).members(&self.links().wire.configured());
        for (node, _) in members.nodes() {
            let unknown = || Listing::configured(Address::default());
            listings.entry(*node).or_insert_with(unknown);
        }
        listings
    }

    /// Asks a node for its version. With a `directory`, no other one answers.
    pub(crate) async fn version_of(
        &self,
        node: u64,
        directory: Option<Incarnation>,
    ) -> Result<u32, NoAnswer> {
        let send = |asked| {
            let envelope = Envelope {
                from: self.node(),
                to: directory,
                asked,
            };
            ask(&self.links().wire, node, envelope, ADMIT_TIMEOUT)
        };
        // Every release answers this request, which has no effect. Older ones reject the next.
        send(Request::Digest { index: 0 }).await?;
        match send(Request::Version).await {
            Ok(Response::Version(version)) => Ok(version),
            // A node that has just stopped fails in the same way.
            Err(NoAnswer::NotSent(_)) => send(Request::Digest { index: 0 }).await.map(|_| 0),
            Ok(_) | Err(NoAnswer::Lost) => Err(NoAnswer::Lost),
        }
    }
}

pub(crate) fn runs_older_release(node: u64) -> String {
    format!("node {node} runs an older release; upgrade it first")
}
