//! Helpers that call a node's workflow API from the host.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use mvm_lab_core::{
    lab::Lab,
    machine::Machine,
    scenario::{Failure, Outcome},
    wait::{self, ProbeResult},
};
use mvm_verdict::Code;
use serde_json::{Value, json};

use super::{api, deadline::in_time, services::SERVICE};

/// The `compat` module, whose workflow `crash` requests a, b and c in order. The file is a symlink,
/// because `cargo package` follows symlinks but not paths that leave the crate.
const MODULE: &[u8] = include_bytes!("compat.wasm");

/// An emulated guest takes tens of seconds to compile a module.
pub(super) const RUNS_TIMEOUT: Duration = Duration::from_secs(600);

/// Deploys the module on a node.
pub(super) async fn deploy(node: &Machine) -> Outcome {
    let has_refused = AtomicBool::new(false);
    let deployed = wait::until("the module is deployed", RUNS_TIMEOUT, || async {
        match api::deploy(node, MODULE, RUNS_TIMEOUT).await {
            Ok(answer) if answer.status == 200 => ProbeResult::Done(()),
            Ok(answer) => {
                has_refused.store(true, Ordering::Relaxed);
                ProbeResult::NotYet(format!("{} {}", answer.status, answer.body))
            }
            Err(error) => ProbeResult::NotYet(error.to_string()),
        }
    });
    let Err(error) = deployed.await else {
        return Ok(());
    };
    if has_refused.into_inner() || node.has_service_exited(SERVICE).await {
        return Err(error.into());
    }
    let hint = "an unoptimised node may still be compiling; `cargo xtask setup` optimises it";
    Err(Failure::new(Code::Unchecked, format!("{error}; {hint}")).on(node.name()))
}

/// Starts a workflow, and returns its id.
pub(super) async fn start(node: &Machine, workflow: &str, input: Value) -> Outcome<String> {
    wait::until("the workflow is started", RUNS_TIMEOUT, || {
        try_start(node, workflow, input.clone())
    })
    .await?
}

/// Makes one attempt to start a workflow. Returns `NotYet` for a transient failure, after which the
/// workflow may have started anyway.
pub(super) async fn try_start(
    node: &Machine,
    workflow: &str,
    input: Value,
) -> ProbeResult<Outcome<String>> {
    let start = json!({ "module": "compat", "workflow": workflow, "input": input });
    let answer = match api::flow(node, "POST", "/api/v1/workflows", Some(start.into())).await {
        Ok(answer) => answer,
        Err(error) => return ProbeResult::NotYet(error.to_string()),
    };
    let message = format!(
        "{} answered {} to the start of {workflow}: {}",
        node.name(),
        answer.status,
        answer.body
    );
    match (answer.status, answer.body["id"].as_str()) {
        (201, Some(id)) => ProbeResult::Done(Ok(id.to_owned())),
        (503 | 504, _) => ProbeResult::NotYet(message),
        _ => ProbeResult::Done(Err(Failure::broken(message))),
    }
}

/// Returns a workflow's status from `node`.
pub(super) async fn status(node: &Machine, id: &str) -> Result<Value, String> {
    let answer = api::flow(node, "GET", &format!("/api/v1/workflows/{id}"), None).await;
    let answer = answer.map_err(|error| error.to_string())?;
    match answer.status {
        200 => Ok(answer.body),
        status => Err(format!("{status}: {}", answer.body)),
    }
}

/// Polls `node` until all the workflows have completed.
pub(super) async fn all_complete(lab: &Lab, node: &Machine, ids: &[String]) -> Outcome {
    let began = Instant::now();
    for (id, number) in ids.iter().zip(1..) {
        let condition = format!("workflow {number} of {} complete", ids.len());
        let left = RUNS_TIMEOUT.saturating_sub(began.elapsed());
        let complete = wait::until(&condition, left, || async {
            match status(node, id).await {
                Ok(shown) if shown["state"] == "completed" => ProbeResult::Done(Ok(())),
                Ok(shown) if shown["state"] == "failed" => {
                    ProbeResult::Done(Err(Failure::broken(format!("a workflow failed: {shown}"))))
                }
                Ok(shown) => ProbeResult::NotYet(shown.to_string()),
                Err(seen) => ProbeResult::NotYet(format!("{id}: {seen}")),
            }
        });
        in_time(lab, complete).await??;
    }
    Ok(())
}

/// Waits for a workflow's response.
pub(super) async fn response(node: &Machine, id: &str) -> Outcome<Value> {
    let path = format!("/api/v1/workflows/{id}/response");
    let response = wait::until("the response arrives", RUNS_TIMEOUT, || async {
        match api::flow(node, "GET", &path, None).await {
            Ok(answer) if answer.status == 200 => {
                ProbeResult::Done(answer.body["response"].clone())
            }
            Ok(answer) => ProbeResult::NotYet(format!("{} {}", answer.status, answer.body)),
            Err(error) => ProbeResult::NotYet(error.to_string()),
        }
    });
    Ok(response.await?)
}
