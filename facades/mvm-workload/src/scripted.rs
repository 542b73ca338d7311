//! The workload that a test script calls.

use std::panic::{RefUnwindSafe, UnwindSafe};

use mvm_lab::{
    scenario::Run,
    script::{Workload, WorkloadFuture},
    topology::Topology,
};
use mvm_script::Workload as _;
use serde_json::Value as Json;

use crate::plan::{Order, Plan, PlanError, internal_topology};

/// The workload of a topology for its script.
pub struct Scripted(mvm_workload_core::ScriptWorkload);

// Only a hunt has a lock, and an `Order` cannot request one.
impl UnwindSafe for Scripted {}
impl RefUnwindSafe for Scripted {}

impl Scripted {
    /// Creates the workload. `order` overrides the script's arguments.
    ///
    /// # Errors
    ///
    /// If the topology and `order` do not make a valid [`Plan`].
    pub fn new(topology: Topology, order: Order) -> Result<Scripted, PlanError> {
        Plan::new(&topology, &order)?;
        let request = order.request(&topology);
        Ok(Scripted(mvm_workload_core::ScriptWorkload::new(
            internal_topology(topology),
            request,
        )))
    }
}

impl Workload for Scripted {
    fn run<'a>(&'a self, on: &'a Run, arguments: Json) -> WorkloadFuture<'a> {
        let run = self.0.run(on.as_ref(), arguments);
        Box::pin(async { run.await.map_err(|error| (on.as_ref(), error).into()) })
    }

    fn run_for_script<'a>(&'a self, on: &'a Run, arguments: Json) -> WorkloadFuture<'a> {
        let run = self.0.run_for_script(on.as_ref(), arguments);
        Box::pin(async { run.await.map_err(|error| (on.as_ref(), error).into()) })
    }
}
