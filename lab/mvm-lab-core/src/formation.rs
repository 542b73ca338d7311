//! A run's progress in forming its cluster. `cluster_cache` restores and saves the cluster.

use std::path::PathBuf;

use mvm_machine_core::cache::{ContentKey, Workspace};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::failure::Outcome;

/// A run's progress with the checkpoint of its formed cluster.
pub struct ClusterFormation {
    /// The test's name, by which its old checkpoints are found.
    pub(crate) test: String,
    pub(crate) phase: Mutex<FormationPhase>,
    /// The seed of the set-up that was demanded or restored.
    pub(crate) seed: Mutex<Option<u64>>,
    /// The inputs of the checkpoint that this run has restored or taken, and the file that points
    /// to it.
    pub(crate) used: Mutex<Option<(String, PathBuf)>>,
}

pub(crate) enum FormationPhase {
    /// No workload has begun.
    Unused,
    /// The workload is forming the cluster, while other runs wait for the lock.
    Forming {
        key: ContentKey,
        _turn: Option<Workspace>,
    },
    /// A script's session handles the calls.
    Delegated(mpsc::Sender<FormationRequest>),
    /// No further checkpoint is restored or taken.
    Over,
}

/// A workload's request to a script's session, with the workload's inputs.
pub enum FormationRequest {
    /// A call of `Run::restore_formed`.
    Restore(String, oneshot::Sender<bool>),
    /// A call of `Run::keep_formed`.
    Keep(String, oneshot::Sender<Outcome>),
}

impl ClusterFormation {
    pub(crate) fn new(test: &str) -> ClusterFormation {
        ClusterFormation {
            test: test.to_owned(),
            phase: Mutex::new(FormationPhase::Unused),
            seed: Mutex::default(),
            used: Mutex::default(),
        }
    }

    /// Passes the calls of the next workload to the returned receiver.
    pub fn delegate(&self) -> mpsc::Receiver<FormationRequest> {
        let (sender, receiver) = mpsc::channel(1);
        *self.phase.lock() = FormationPhase::Delegated(sender);
        receiver
    }

    /// Disables restoring and taking the checkpoint, and lets waiting runs continue.
    pub fn end(&self) {
        self.take_phase();
    }

    pub(crate) fn take_phase(&self) -> FormationPhase {
        std::mem::replace(&mut *self.phase.lock(), FormationPhase::Over)
    }
}
