//! A store in the memory of one process.
//!
//! It is fast because it needs no consensus, and realistic because it runs the replicas' stored
//! procedures. Tests can inject faults. It has no timekeeper, so leases do not expire.

pub(super) mod database;

use std::{sync::Arc, time::Duration};

use mvm_queue_core::{Answer, Command, Query, UnixMillis};
use parking_lot::Mutex;
use tokio::sync::watch;

use self::database::Database;
use super::{
    Backup, BackupContents, BackupMade, BackupsUnread, Deadline, MemberStatus, Status, Store,
    above, noted, room::is_new,
};
use crate::{
    consensus::{Barrier, Glance, Proposal, RaftGlance, Reading, Unavailable},
    metrics::Metrics,
    protocol::{Phase, Standing},
};

/// The number of the only node.
const NODE: u64 = 1;

/// The contents of its backups.
const BACKUP: &[u8] = b"SQLite format 3\0";

/// A store for tests.
#[derive(Debug, Default)]
pub struct MemoryStore {
    contents: Mutex<Contents>,
    applied: watch::Sender<u64>,
    metrics: Arc<Metrics>,
}

#[derive(Debug, Default)]
struct Contents {
    database: Database,
    /// This node's replica, if it lags.
    replica: Option<Database>,
    backups: Vec<Backup>,
    outage: Option<Outage>,
}

/// A fault of a [`MemoryStore`].
#[derive(Clone, Debug)]
pub enum Outage {
    /// Nothing can be handed to the log.
    Unavailable(Unavailable),
    /// Commands are applied, and their answers get lost.
    AnswersLost,
    /// Commands are applied, and their answers are delayed by this time.
    AnswersLate(Duration),
    /// There is no room for a backup, nor for what a nearly full disk refuses.
    DiskFull,
}

impl MemoryStore {
    /// An empty store.
    pub fn new() -> Self {
        Self::default()
    }

    /// Injects or clears a fault.
    pub fn set_outage(&self, outage: Option<Outage>) {
        self.contents.lock().outage = outage;
    }

    /// From now on, this node's replica stays as it is.
    pub fn stop_replica(&self) {
        let mut contents = self.contents.lock();
        let replica = contents.database.copy();
        contents.replica = Some(replica.expect("there is memory"));
    }

    /// Applies a command as every replica would.
    pub fn apply(&self, command: &Command) -> Proposal {
        let applied = self.contents.lock().database.apply(command);
        let outcome = match applied {
            Ok(outcome) => outcome,
            Err(error) => {
                return Proposal::Broken {
                    detail: error.to_string(),
                };
            }
        };
        noted::note(&self.metrics, NODE, command, &outcome);
        self.applied.send_modify(|index| *index += 1);
        Proposal::from(outcome)
    }

    /// Reads without a barrier.
    pub fn answer(&self, query: &Query) -> Answer {
        let answer = self.contents.lock().database.answer(query);
        answer.expect("the database answers every query")
    }

    /// Forgets the requests that it has applied, as after [`mvm_queue_core::REQUESTS_KEPT`] others.
    pub fn forget_requests(&self) {
        let forgotten = self.contents.lock().database.forget_requests();
        forgotten.expect("the database is in memory");
    }

    fn unavailable(&self) -> Option<Unavailable> {
        match &self.contents.lock().outage {
            Some(Outage::Unavailable(cause)) => Some(cause.clone()),
            Some(Outage::AnswersLost | Outage::AnswersLate(_) | Outage::DiskFull) | None => None,
        }
    }
}

impl Store for MemoryStore {
    async fn propose(&self, command: Command, _deadline: Deadline) -> Proposal {
        let outage = self.contents.lock().outage.clone();
        match outage {
            Some(Outage::Unavailable(cause)) => Proposal::Unavailable { cause },
            Some(Outage::AnswersLost) => {
                self.apply(&command);
                Proposal::Unknown
            }
            Some(Outage::AnswersLate(by)) => {
                let proposal = self.apply(&command);
                tokio::time::sleep(by).await;
                proposal
            }
            Some(Outage::DiskFull) if is_new(&command.change) => Proposal::Unavailable {
                cause: Unavailable::NoRoom {
                    node: NODE,
                    free_bytes: 0,
                },
            },
            Some(Outage::DiskFull) | None => self.apply(&command),
        }
    }

    async fn read(&self, barrier: Barrier, query: Query, _deadline: Deadline) -> Reading {
        match (barrier, self.unavailable()) {
            (Barrier::Linearizable, Some(cause))
            | (
                Barrier::Local,
                Some(cause @ (Unavailable::Forming | Unavailable::Waiting { .. })),
            ) => Reading::Unavailable { cause },
            (Barrier::Linearizable | Barrier::Local, _) => {
                // Taken before the read: the answer reflects at least this much.
                let log_index = *self.applied.borrow();
                let contents = self.contents.lock();
                let replica = contents.replica.as_ref();
                let database = replica.filter(|_| barrier == Barrier::Local);
                let answer = database.unwrap_or(&contents.database).answer(&query);
                match answer {
                    Ok(answer) => Reading::Done { answer, log_index },
                    Err(error) => Reading::Broken {
                        detail: error.to_string(),
                    },
                }
            }
        }
    }

    async fn status(&self) -> Status {
        let unavailable = self.unavailable();
        let applied = *self.applied.borrow();
        Status {
            node: NODE,
            members: vec![MemberStatus {
                id: NODE,
                http: "127.0.0.1:3020".into(),
                raft: "127.0.0.1:9000".into(),
                store: "127.0.0.1:9001".into(),
                voter: true,
            }],
            leader: unavailable.is_none().then_some(NODE),
            term: 1,
            last_log_index: applied,
            applied_index: applied,
            unavailable,
        }
    }

    async fn glance(&self) -> Glance {
        let unavailable = self.unavailable();
        let applied = *self.applied.borrow();
        let leads = unavailable.is_none();
        let closed = unavailable.filter(|cause| match cause {
            Unavailable::Forming
            | Unavailable::Waiting { .. }
            | Unavailable::Recovering { .. }
            | Unavailable::ShuttingDown => true,
            Unavailable::NoRoom { .. }
            | Unavailable::Behind { .. }
            | Unavailable::NoLeader
            | Unavailable::NoQuorum { .. }
            | Unavailable::LeaderUnreachable { .. }
            | Unavailable::NotLeader { .. } => false,
        });
        let raft = RaftGlance {
            leader: leads.then_some(NODE),
            leads,
            term: 1,
            last_log_index: applied,
            applied_index: applied,
            voters: 1,
            quorum_age: leads.then_some(Duration::ZERO),
        };
        Glance {
            raft: (closed != Some(Unavailable::Forming)).then_some(raft),
            closed,
        }
    }

    fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    async fn propose_forwarded(&self, command: Command, deadline: Deadline) -> Proposal {
        self.propose(command, deadline).await
    }

    async fn read_forwarded(&self, query: Query, deadline: Deadline) -> Reading {
        self.read(Barrier::Linearizable, query, deadline).await
    }

    async fn applied(&self, beyond: u64) -> u64 {
        above(self.applied.subscribe(), beyond).await
    }

    async fn lead(&self) -> Result<(), Unavailable> {
        self.unavailable().map_or(Ok(()), Err)
    }

    async fn back_up(&self) -> BackupMade {
        let outage = self.contents.lock().outage.clone();
        match outage {
            Some(Outage::Unavailable(cause)) => return BackupMade::Unavailable { cause },
            Some(Outage::AnswersLost) => {
                let detail = "no answer from the leader".into();
                return BackupMade::Unknown { detail };
            }
            Some(Outage::DiskFull) => {
                let detail = "database or disk is full".into();
                return BackupMade::Failed { node: NODE, detail };
            }
            Some(Outage::AnswersLate(_)) | None => {}
        }
        let made = Backup {
            name: "backup_node_1_1764028800.sqlite".into(),
            created_at_ms: UnixMillis(1_764_028_800_000),
            bytes: BACKUP.len() as u64,
        };
        self.contents.lock().backups = vec![made.clone()];
        BackupMade::Done { made, is_new: true }
    }

    async fn back_up_forwarded(&self) -> BackupMade {
        self.back_up().await
    }

    async fn backups(&self) -> Result<Vec<Backup>, BackupsUnread> {
        self.unavailable().map_or(Ok(()), Err)?;
        Ok(self.contents.lock().backups.clone())
    }

    async fn open_backup(&self, name: &str) -> Result<Option<BackupContents>, BackupsUnread> {
        self.unavailable().map_or(Ok(()), Err)?;
        let known = self
            .contents
            .lock()
            .backups
            .iter()
            .any(|backup| backup.name == name);
        Ok(known.then(|| BackupContents {
            bytes: BACKUP.len() as u64,
            reader: Box::pin(BACKUP),
        }))
    }

    fn standing(&self) -> Standing {
        Standing {
            node: 1,
            phase: Phase::Member,
            cluster: None,
            incarnation: 0,
        }
    }
}
