//! The released store, and its adapters from and to the product's.

#![allow(missing_docs, reason = "each type links to its documented counterpart")]

mod queries;

use std::sync::Arc;

use bytes::Bytes;
pub use mvm_node_core::consensus::{Glance, RaftGlance};
pub use mvm_node_core::store::{
    Backup, BackupContents, BackupMade, BackupsUnread, Deadline, GIVE_UP_AFTER, MemberStatus,
    Outage, REFUSE_AFTER, Status,
};
use mvm_node_core::{
    consensus as raw,
    store::{Store as _, propose_compatibly},
};
use mvm_queue::{Answer, Command, Query};
use mvm_queue_core::{Command as RawCommand, Query as RawQuery, sql::SERVING_VERSION_MIN};

use self::queries::read_compatibly;
use crate::{
    consensus::{Barrier, Proposal, Reading, Unavailable},
    join::Standing,
    metrics::Metrics,
};

/// A replicated store of jobs. [`mvm_node_core::store::Store`] states each method's contract.
pub trait Store: Send + Sync + 'static {
    fn propose(
        &self,
        command: Command,
        deadline: Deadline,
    ) -> impl Future<Output = Proposal> + Send;

    fn read(
        &self,
        barrier: Barrier,
        query: Query,
        deadline: Deadline,
    ) -> impl Future<Output = Reading> + Send;

    fn status(&self) -> impl Future<Output = Status> + Send;

    fn glance(&self) -> impl Future<Output = Glance> + Send;

    fn metrics(&self) -> &Arc<Metrics>;

    fn propose_forwarded(
        &self,
        command: Command,
        deadline: Deadline,
    ) -> impl Future<Output = Proposal> + Send;

    fn read_forwarded(
        &self,
        query: Query,
        deadline: Deadline,
    ) -> impl Future<Output = Reading> + Send;

    fn applied(&self, beyond: u64) -> impl Future<Output = u64> + Send;

    fn lead(&self) -> impl Future<Output = Result<(), Unavailable>> + Send;

    fn answer(&self, _message: Bytes) -> impl Future<Output = Result<Bytes, String>> + Send {
        async { Err("this store has no replicas".into()) }
    }

    fn back_up(&self) -> impl Future<Output = BackupMade> + Send;

    fn back_up_forwarded(&self) -> impl Future<Output = BackupMade> + Send;

    fn backups(&self) -> impl Future<Output = Result<Vec<Backup>, BackupsUnread>> + Send;

    fn open_backup(
        &self,
        name: &str,
    ) -> impl Future<Output = Result<Option<BackupContents>, BackupsUnread>> + Send;

    fn standing(&self) -> Standing;
}

/// Implements the methods that are the same in both traits by those of `self.0`.
macro_rules! delegate_store {
    () => {
        async fn status(&self) -> Status {
            self.0.status().await
        }

        async fn glance(&self) -> Glance {
            self.0.glance().await
        }

        fn metrics(&self) -> &Arc<Metrics> {
            self.0.metrics()
        }

        async fn applied(&self, beyond: u64) -> u64 {
            self.0.applied(beyond).await
        }

        async fn lead(&self) -> Result<(), Unavailable> {
            self.0.lead().await
        }

        async fn back_up(&self) -> BackupMade {
            self.0.back_up().await
        }

        async fn back_up_forwarded(&self) -> BackupMade {
            self.0.back_up_forwarded().await
        }

        async fn backups(&self) -> Result<Vec<Backup>, BackupsUnread> {
            self.0.backups().await
        }

        async fn open_backup(&self, name: &str) -> Result<Option<BackupContents>, BackupsUnread> {
            self.0.open_backup(name).await
        }

        fn standing(&self) -> Standing {
            self.0.standing()
        }
    };
}

/// A user's store as one of the product. It gets only the released changes and queries.
#[derive(Debug)]
pub(crate) struct StoreAdapter<S>(pub(crate) Arc<S>);

impl<S: Store> mvm_node_core::store::Store for StoreAdapter<S> {
    delegate_store!();

    async fn propose(&self, command: RawCommand, deadline: Deadline) -> raw::Proposal {
        let propose = |command: RawCommand| self.0.propose(command.into(), deadline);
        let read = |query| self.read(Barrier::Linearizable, query, deadline);
        propose_compatibly(SERVING_VERSION_MIN, command, propose, read).await
    }

    async fn propose_forwarded(&self, command: RawCommand, deadline: Deadline) -> raw::Proposal {
        let propose = |command: RawCommand| self.0.propose_forwarded(command.into(), deadline);
        let read = |query| self.read_forwarded(query, deadline);
        propose_compatibly(SERVING_VERSION_MIN, command, propose, read).await
    }

    async fn read(&self, barrier: Barrier, query: RawQuery, deadline: Deadline) -> raw::Reading {
        read_compatibly(query, |query| self.0.read(barrier, query.into(), deadline)).await
    }

    async fn read_forwarded(&self, query: RawQuery, deadline: Deadline) -> raw::Reading {
        read_compatibly(query, |query| self.0.read_forwarded(query.into(), deadline)).await
    }

    async fn answer(&self, message: Bytes) -> Result<Bytes, String> {
        self.0.answer(message).await
    }
}

/// A store for tests: see [`mvm_node_core::store::MemoryStore`].
#[derive(Debug, Default)]
pub struct MemoryStore(mvm_node_core::store::MemoryStore);

impl MemoryStore {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn set_outage(&self, outage: Option<Outage>) {
        self.0.set_outage(outage);
    }

    pub fn stop_replica(&self) {
        self.0.stop_replica();
    }

    pub fn apply(&self, command: &Command) -> Proposal {
        self.0.apply(&command.clone().into()).into()
    }

    pub fn answer(&self, query: &Query) -> Answer {
        self.0.answer(&query.clone().into()).into()
    }

    pub fn forget_requests(&self) {
        self.0.forget_requests();
    }
}

impl Store for MemoryStore {
    delegate_store!();

    async fn propose(&self, command: Command, deadline: Deadline) -> Proposal {
        self.0.propose(command.into(), deadline).await.into()
    }

    async fn propose_forwarded(&self, command: Command, deadline: Deadline) -> Proposal {
        self.0
            .propose_forwarded(command.into(), deadline)
            .await
            .into()
    }

    async fn read(&self, barrier: Barrier, query: Query, deadline: Deadline) -> Reading {
        self.0.read(barrier, query.into(), deadline).await.into()
    }

    async fn read_forwarded(&self, query: Query, deadline: Deadline) -> Reading {
        self.0.read_forwarded(query.into(), deadline).await.into()
    }
}
