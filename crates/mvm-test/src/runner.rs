//! The functions that run a test to its verdict.

use mvm_lab_core::scenario::Run;
use mvm_script::ScriptError;
use mvm_suite::{Guards, LoadError, Test, TestBody, Wanted, regression::Regression, workload_of};
use mvm_text::duration::show;
use mvm_verdict::{Code, Evidence};

use crate::{
    cluster::Cluster,
    error::{TestResult, to_failure},
    topology::Topology,
};

/// Runs a closure on the machines of a topology, which are off at first.
///
/// Call it from a plain `#[test]` function: it creates a tokio runtime, which the closure may use.
/// Several tests may run at the same time. The [crate's documentation](crate) has an example.
///
/// The closure takes the place of the topology's script, and has its time limit, `script.timeout`
/// (an hour by default). It must use a machine, and call [`Cluster::run_workload`] if the topology
/// has a workload.
///
/// # Panics
///
/// If the topology is invalid, or the verdict is anything but `passed`, including `unknown`. The
/// message of a run has the reason, the command that repeats the test, and the run directory.
#[track_caller]
pub fn test_cluster(topology: impl Into<Topology>, test: impl AsyncFnOnce(&Cluster) -> TestResult) {
    let (mut definition, mut request) = or_panic(topology.into().load());
    (request.test, request.is_prepared) = (rust_test_name(), true);
    // Containers of compose files get `/tmp/shared` only if there is a script.
    let machines = definition.topology.machines.iter_mut();
    for container in machines.filter_map(|machine| machine.container.as_mut()) {
        container.lacks_shared_folder = false;
    }
    let workload = or_panic(workload_of(&definition.topology, &request));
    let guards = Guards::new(TestBody::Rust, &definition.topology);
    let timeout = definition.topology.script.timeout;
    mvm_lab_core::test_cluster(definition.topology, async |run| {
        note_warnings(run, &definition.warnings);
        let cluster = Cluster::new(run, workload, guards);
        // The future may be large, and each level of the runner would copy it on the stack.
        let test = Box::pin(test(&cluster));
        let began = mvm_clock::Instant::now();
        let result = mvm_clock::timeout(timeout, test).await.ok();
        // A blocking call cannot be interrupted, and may return long after the limit.
        let Some(result) = result.filter(|_| began.elapsed() <= timeout) else {
            let message = format!(
                "the test did not end within {} (script.timeout)",
                show(timeout)
            );
            return Err(Evidence::new(Code::Timeout, message).after_waiting(began.elapsed()));
        };
        result.map_err(|error| to_failure(&*error))?;
        cluster.report_gaps();
        Ok(())
    });
}

/// Runs the topology's own test, as `mvm-ci test` does: its Python script, or else its workload, or
/// else the test commands of its containers, or else the check that they all become ready.
///
/// ```no_run
/// use mvm_test::{Topology, test_topology};
///
/// test_topology(Topology::from_path("tests/etcd").set("faults.kinds", ["kill"]));
/// ```
///
/// # Panics
///
/// As [`test_cluster`] does. Also if the topology has none of these, or its script does not run its
/// workload.
#[track_caller]
pub fn test_topology(topology: impl Into<Topology>) {
    run_topology(&topology.into());
}

#[track_caller]
fn run_topology(topology: &Topology) {
    let (definition, mut request) = or_panic(topology.load());
    request.test = topology.replay_path().unwrap_or_else(rust_test_name);
    let mut warnings = definition.warnings.clone();
    if topology.replay_path().is_some() && !Regression::find(request.test.as_ref()).is_empty() {
        warnings.push("only `mvm-ci test` runs the regression tests of this topology".to_owned());
    }
    let names_script = definition.topology.script.path.is_some();
    let reread = |selection: &_| topology.load_commands(selection);
    let test = match Test::load(definition, request, Wanted::Any, &reread) {
        Err(LoadError::Script(ScriptError::NoScript { .. })) if !names_script => or_panic(Err(
            "the topology has no script and no workload; add one, or use test_cluster",
        )),
        test => or_panic(test),
    };
    mvm_lab_core::test_cluster(test.scenario.topology, async |run| {
        note_warnings(run, &warnings);
        if let Some(workload) = &test.workload {
            let tried = mvm_workload_core::try_client(workload).await;
            let warning = tried.map_err(|why| Evidence::new(Code::ClientError, why))?;
            note_warnings(run, warning.as_slice());
        }
        (test.scenario.run)(run).await
    });
}

/// Stands for the test's path in the run's record, so that `mvm-ci replay` asks for `--test` rather
/// than run a file that lacks the changes made in Rust.
fn rust_test_name() -> String {
    let thread = std::thread::current();
    format!("Rust test {}", thread.name().unwrap_or("without a name"))
}

fn note_warnings(run: &Run, warnings: &[String]) {
    for warning in warnings {
        run.note(format!("warning: {warning}"));
    }
}

#[track_caller]
fn or_panic<T>(result: Result<T, impl std::fmt::Display>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}
