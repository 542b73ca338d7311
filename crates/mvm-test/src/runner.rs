//! The functions that run a test to its verdict.

use std::sync::Arc;

use mvm_lab_core::{
    container_test,
    scenario::{Failure, Outcome, Run, Scenario},
};
use mvm_script::ScriptTest;
use mvm_text::duration::show;
use mvm_topology::Definition;
use mvm_workload_core::{
    ScriptWorkload,
    spec::{Request, Spec},
};

use crate::{
    cluster::{Cluster, check_damage},
    error::{Error, Result, TestResult, to_failure},
    topology::Topology,
};

/// Runs a closure on the machines of a topology, which are off at first.
///
/// Call it from a plain `#[test]` function: it creates a tokio runtime, which the closure may use.
/// Several tests may run at the same time. The [crate's documentation](crate) has an example.
///
/// The closure takes the place of the topology's script, and has its time limit, `script.timeout`
/// (an hour by default). If the topology has a workload, the closure must call
/// [`Cluster::run_workload`].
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
    let workload = or_panic(workload_spec(&definition, &request));
    let timeout = definition.topology.script.timeout;
    mvm_lab_core::test_cluster(definition.topology, async |run| {
        note_warnings(run, &definition.warnings);
        let cluster = Cluster::new(run, workload);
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
            return Err(Failure::broken(message));
        };
        result.map_err(|error| to_failure(&*error))?;
        cluster.check_complete().map_err(|error| to_failure(&error))
    });
}

/// Runs the topology's own test, as `mvm-ci test` does: its Python script, or else its workload, or
/// else the check that all of its containers become ready.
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
    request.has_script = definition.script.is_file() || definition.topology.script.path.is_some();
    let workload = or_panic(workload_spec(&definition, &request));
    let scripted = (request.has_script && workload.is_some()).then(|| {
        Arc::new(ScriptWorkload::new(
            definition.topology.clone(),
            request.clone(),
        ))
    });
    let scenario = if request.has_script {
        let script = or_panic(ScriptTest::of(definition.clone()).map_err(Error::unknown));
        script.scenario_with(scripted.clone().map(|scripted| scripted as _))
    } else {
        or_panic(scenario_without_script(
            definition.clone(),
            workload.clone(),
        ))
    };
    mvm_lab_core::test_cluster(scenario.topology, async |run| {
        note_warnings(run, &definition.warnings);
        if let Some(workload) = &workload {
            let warning = mvm_workload_core::try_client(workload).await;
            note_warnings(run, warning.or_else(|reason| unknown(&reason))?.as_slice());
        }
        (scenario.run)(run).await?;
        if scripted.is_some_and(|scripted| !scripted.has_verdict()) {
            return unknown(
                "the script did not run the topology's workload to a verdict; \
                 call workload.run() in it, or Topology::without_workload",
            );
        }
        check_damage(run).map_err(|error| to_failure(&error))
    });
}

fn scenario_without_script(test: Definition, workload: Option<Spec>) -> Result<Scenario> {
    if let Some(workload) = workload {
        return Ok(mvm_workload_core::scenario(
            workload,
            test.name,
            test.topology,
        ));
    }
    let mut machines = test.topology.machines.iter();
    if machines.all(|machine| machine.container.is_some() || machine.is_nat_router()) {
        return Ok(container_test::scenario(test.name, test.topology, None));
    }
    Err(Error::unknown(
        "the topology has no script and no workload; add one, or use test_cluster",
    ))
}

fn workload_spec(test: &Definition, request: &Request) -> Result<Option<Spec>> {
    let workload = test.topology.workload.as_ref();
    let spec = workload.map(|_| Spec::new(&test.topology, request.clone()));
    spec.transpose().map_err(Error::unknown)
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

fn unknown<T>(reason: &str) -> Outcome<T> {
    Err(to_failure(&Error::unknown(reason)))
}

#[track_caller]
fn or_panic<T>(result: Result<T>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}
