//! A test whose steps are a function in pytest's process.

use std::os::unix::net::UnixStream;

use mvm_lab_core::scenario::{Outcome, Run};
use mvm_script::{PytestEnd, serve_pytest};
use mvm_topology::Topology;
use mvm_workload_core::{ScriptWorkload, spec::Request};

use crate::guards::{Guards, TestBody};

/// Serves the test at the other end of `socket`, and reports what it has left out.
pub async fn run_pytest(
    run: &Run,
    socket: UnixStream,
    topology: &Topology,
    request: Request,
) -> Outcome {
    let section = topology.workload.as_ref();
    let workload = section.map(|_| ScriptWorkload::new(topology.clone(), request));
    let served = workload.as_ref().map(|it| it as _);
    match serve_pytest(run, socket, topology.script.timeout, served).await? {
        PytestEnd::Skipped => run.remark("pytest skipped the test"),
        PytestEnd::Returned => {
            let mut guards = Guards::new(TestBody::Pytest, topology);
            if workload.is_some_and(|workload| workload.has_verdict()) {
                guards.note_workload_end();
            }
            guards.report_gaps(run);
        }
    }
    Ok(())
}
