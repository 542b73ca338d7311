//! Reports what a script or a Rust test has left out, so that it cannot pass without testing.

use mvm_lab_core::scenario::Run;
use mvm_topology::Topology;
use mvm_verdict::{Code, Evidence};

/// The user's code that controls the machines of a test.
#[derive(Clone, Copy, Debug)]
pub enum TestBody {
    /// A Python script.
    Script,
    /// A function in pytest.
    Pytest,
    /// A closure in Rust.
    Rust,
}

/// Tracks what the body of a test has done in one run.
#[derive(Debug)]
pub struct Guards {
    body: TestBody,
    awaits_workload: bool,
    has_used_machine: bool,
}

impl Guards {
    /// Creates the guards for a body that is about to start.
    pub fn new(body: TestBody, topology: &Topology) -> Guards {
        Guards {
            body,
            awaits_workload: topology.workload.is_some(),
            has_used_machine: false,
        }
    }

    /// Notes that the workload has reported its evidence.
    pub fn note_workload_end(&mut self) {
        self.awaits_workload = false;
    }

    /// Notes the use of machines. Call it before a restore, which may make them unused again.
    pub fn note_machines(&mut self, run: &Run) {
        let mut machines = run.lab.machines_and_routers();
        self.has_used_machine |= machines.any(|machine| machine.has_been_up());
    }

    /// Reports the gaps of a body that has ended without an error.
    pub fn report_gaps(&mut self, run: &Run) {
        let (body, remedy) = match self.body {
            TestBody::Script => ("script", "workload.run() in it"),
            TestBody::Pytest => ("test", "mvm.workload.run() in it"),
            TestBody::Rust => (
                "test",
                "Cluster::run_workload, or Topology::without_workload",
            ),
        };
        if self.awaits_workload {
            let message =
                format!("the {body} did not run the topology's workload to its end; call {remedy}");
            run.report(Evidence::new(Code::WorkloadNotRun, message));
        }
        self.note_machines(run);
        // Any other reason, such as a test that never ran, is the cause of this one.
        if !self.has_used_machine && run.conclusion().decisive().is_none() {
            let message = format!("the {body} used no machine, so it tested nothing");
            run.report(Evidence::new(Code::NothingTested, message));
        }
    }
}
