//! A workload from its set-up to its conclusion. `drivers` set the system up for clients or for
//! test commands, and `pipeline` has all later steps.

mod activity;
mod bypass;
mod check;
mod cluster;
mod drivers;
mod errors;
mod exchange;
mod fault_gaps;
mod fault_phase;
mod final_reads;
mod gaps;
mod harness;
mod health;
mod inputs;
mod members;
mod pipeline;
mod ports;
mod records;
mod recovery;
mod results;
mod servers;
mod status;
mod supervisor;
mod suspicion;
mod unavailability;
mod volatile_data;
mod watch;

use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use mvm_lab_core::scenario::{Failure, Outcome, Run, Scenario, ScenarioFuture};
use mvm_text::counted;
use mvm_topology::{ClientPlan, Driver, Topology};
use mvm_verdict::{Code, Scope};
use serde_json::Value as Json;

use crate::{
    pool,
    record::{HISTORY_FILE, RECORD_FILE},
    spec::{ClientSpec, Source, Spec, SpecError},
};

/// Returns the workload as a scenario without a script.
pub fn scenario(spec: Spec, name: String, topology: Topology) -> Scenario {
    let clients = counted(spec.clients, "client", "clients");
    let about = match spec.section.client() {
        Some(client) => format!("a workload: {}, {clients}", client.kind),
        None => "a workload: test commands".to_owned(),
    };
    let spec = Arc::new(spec);
    Scenario {
        name: name.into(),
        about: about.into(),
        topology,
        prepare: None,
        run: Box::new(move |on| -> ScenarioFuture<'_> {
            let spec = Arc::clone(&spec);
            Box::pin(async move { run(on, &spec).await.map(drop) })
        }),
    }
}

/// Starts one client without any machine, to see whether it follows the protocol. Returns a warning
/// if it does not start and the script may yet provide what it lacks.
///
/// # Errors
///
/// With the cause and the remedy, if it does not.
#[boxed]
pub async fn try_client(spec: &Spec) -> Result<Option<String>, String> {
    match ClientSpec::new(spec.clone()) {
        Ok(spec) if matches!(spec.client.client, ClientPlan::Program(_)) => {
            pool::try_client(&spec).await
        }
        Err(error @ SpecError::Model(_)) => Err(error.to_string()),
        _ => Ok(None),
    }
}

/// Runs a workload on the machines of a lab, reports its evidence to the run, and leaves history
/// and schedule in the run folder. Returns the counts of the run.
///
/// # Errors
///
/// As [`Run::raise`], unless it has passed.
#[boxed]
pub async fn run(run: &Run, spec: &Spec) -> Outcome<Json> {
    // A second workload would find what the first one wrote, and report that as a violation.
    let exists = |file| run.folder.path().join(file).exists();
    if exists(RECORD_FILE) || exists(HISTORY_FILE) {
        run.recorder.end_with(Failure::new(
            Code::TestError,
            "a run has at most one workload",
        ));
        return run.raise().map(|()| Json::Null);
    }
    if !matches!(spec.request.source, Source::Seed) {
        run.set_scope(Scope::Part);
    }
    if spec.section.client().is_none() && !spec.request.has_script && !spec.request.is_prepared {
        run.lab.set_self_contained();
    }
    for machine in run.machines().filter(|_| spec.keeps_edges()) {
        machine.expect_thread_pauses();
    }
    run.observer().begin_setup(&spec.section).await;
    let counts = match &spec.section.driver {
        Driver::Clients(_) => drivers::clients::run(run, spec).await,
        Driver::Commands(named) => drivers::commands::run(run, spec, named).await,
    };
    if let Err(failure) = &counts {
        let failure = run.observer().fail_setup(failure.clone()).await;
        if run.properties().violation().is_some() && watch::has_harm(run) {
            results::save_early_violation(run, spec);
        } else {
            run.recorder.end_with(errors::of_setup(failure));
        }
    }
    run.raise().and(counts)
}
