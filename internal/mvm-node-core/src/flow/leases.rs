//! The workflows that this node holds, and their leases: renewed together, a few times in each.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use mvm_flow_core::id::ExecutionId;
use mvm_queue_core::{FencingToken, JobId};
use parking_lot::Mutex;

use crate::worker::Control;

/// A lease of this node's.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Lease {
    pub(super) job: JobId,
    pub(super) token: FencingToken,
    /// Which run of this node's has it.
    pub(super) run: u64,
    /// Whether the cluster knows that the work has begun.
    started: bool,
}

/// All of them.
#[derive(Debug, Default)]
pub(super) struct Leases {
    held: Mutex<HashMap<ExecutionId, Lease>>,
    runs: AtomicU64,
    /// Is told how many there are.
    control: Arc<Control>,
}

impl Leases {
    /// None yet.
    pub(super) fn new(control: Arc<Control>) -> Self {
        Self {
            control,
            ..Self::default()
        }
    }

    /// Holds one, and returns the number of its run.
    pub(super) fn hold(&self, id: ExecutionId, job: JobId, token: FencingToken) -> u64 {
        let run = self.runs.fetch_add(1, Ordering::Relaxed);
        let lease = Lease {
            job,
            token,
            run,
            started: false,
        };
        let mut leases = self.held.lock();
        leases.insert(id, lease);
        self.control.tell_workflows(leases.len());
        run
    }

    /// Whether that run has this one.
    pub(super) fn holds(&self, id: ExecutionId, run: u64) -> bool {
        self.held
            .lock()
            .get(&id)
            .is_some_and(|lease| lease.run == run)
    }

    /// Whether this one is held at all.
    pub(super) fn is_here(&self, id: ExecutionId) -> bool {
        self.held.lock().contains_key(&id)
    }

    /// Whether the work has begun, as far as the cluster knows.
    pub(super) fn is_started(&self, id: ExecutionId) -> bool {
        self.held.lock().get(&id).is_some_and(|lease| lease.started)
    }

    /// The cluster knows that the work has begun.
    pub(super) fn started(&self, id: ExecutionId) {
        if let Some(lease) = self.held.lock().get_mut(&id) {
            lease.started = true;
        }
    }

    /// Forgets one, if that run has it.
    pub(super) fn drop(&self, id: ExecutionId, run: u64) {
        let mut leases = self.held.lock();
        if leases.get(&id).is_some_and(|lease| lease.run == run) {
            leases.remove(&id);
            self.control.tell_workflows(leases.len());
        }
    }

    /// Returns a copy of all leases.
    pub(super) fn all(&self) -> HashMap<ExecutionId, Lease> {
        self.held.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_drains_the_node_sees_what_it_holds() {
        let control = Arc::new(Control::default());
        let leases = Leases::new(Arc::clone(&control));
        let id: ExecutionId = "wkf_0000000000001".parse().unwrap();
        let run = leases.hold(id, JobId(id.to_string()), FencingToken(1));
        assert_eq!(control.workflows(), 1);
        leases.drop(id, run);
        assert_eq!(control.workflows(), 0);
    }
}
