//! The points at which a deterministic workload can branch, and the changes of its faults.

use std::time::Duration;

use mvm_lab_core::scenario::{Failure, Outcome};
use mvm_machine_core::stepping::Conductor;
use mvm_verdict::Code;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{faults::PlannedFault, hunt::Episode};

/// The branch point after the set-up and the clients' first operations. A change of the leader, the
/// first test command and the first fault come later.
pub const FORMED: &str = "formed";

/// Returns the branch point at which a run has just recorded this many faults.
pub fn fault_point(injected: usize) -> String {
    format!("fault {injected}")
}

/// The part of a change in a run's path that concerns its workload.
///
/// `Redraw` and `Replace` drop all faults that have not begun, and let the others end as planned.
/// They wait for the fault phase, and do nothing after it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultChange {
    /// Makes the run an episode of a hunt. It has no effect after [`FORMED`].
    Episode(Episode),
    /// Continues with new faults. The run no longer needs each kind to pass.
    Redraw {
        /// The seed of the new faults.
        seed: u64,
        /// Their duration, on the schedule's clock. Defaults to the time that was left.
        time: Option<Duration>,
    },
    /// Continues as a replay of these faults.
    Replace {
        /// The faults still to come, with times on the schedule's clock.
        faults: Vec<PlannedFault>,
        /// Clients work at least until that clock has this value.
        time_ms: u64,
    },
}

impl FaultChange {
    /// Returns the form that a path holds.
    pub fn to_value(&self) -> Value {
        serde_json::to_value(self).expect("changes serialize")
    }
}

/// Passes a branch point, if the run is deterministic.
pub(crate) async fn pass(point: &str) {
    if let Some(conductor) = Conductor::current() {
        conductor.branch_point(point).await;
    }
}

/// Reads the fault changes of this thread's run as they become due. A normal run has none.
#[derive(Default)]
pub(crate) struct ChangeReader {
    taken: usize,
}

impl ChangeReader {
    pub(crate) fn take(&mut self) -> Outcome<Option<FaultChange>> {
        let Some(value) = self.peek() else {
            return Ok(None);
        };
        self.taken += 1;
        serde_json::from_value(value).map(Some).map_err(|error| {
            Failure::new(
                Code::TestError,
                format!("could not read the run's path: {error}"),
            )
        })
    }

    pub(crate) fn is_due(&self) -> bool {
        self.peek().is_some()
    }

    /// Cancel safe.
    pub(crate) async fn until_due(&self) {
        let Some(conductor) = Conductor::current() else {
            return std::future::pending().await;
        };
        while !self.is_due() {
            conductor.next_change(conductor.changes().len()).await;
        }
    }

    fn peek(&self) -> Option<Value> {
        let changes = Conductor::current()?.changes().into_iter();
        changes.filter_map(|change| change.faults).nth(self.taken)
    }
}
