//! Explains why a followed job is still queued, from its state and the cluster's workers.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::try_join;
use mvm_client::{Client, ClientError, Consistency, RemoteWorker, WorkerView};
use mvm_queue_core::{JobId, JobSpec, WaitsFor, is_deployment};

use crate::commands::{members, output};

/// The delay before the first check, which keeps short waits quiet. It doubles after each check.
const POLL_DELAY_MIN: Duration = Duration::from_secs(3);
/// The upper bound of the delay.
const POLL_DELAY_MAX: Duration = Duration::from_secs(60);

/// Prints the reason for the wait whenever it changes. Never returns.
pub(super) async fn print_changes(client: &Client, id: &JobId) {
    // The caller already reports unreachable nodes.
    let client = client.quiet();
    let mut last_reason = None;
    let mut pause = POLL_DELAY_MIN;
    loop {
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(POLL_DELAY_MAX);
        let Ok(reason) = current_reason(&client, id).await else {
            continue;
        };
        if reason != last_reason
            && let Some(reason) = &reason
        {
            // Standard error may be closed.
            let _ = output::print_notice(&format!("job {id} {}", output::printable(reason)));
        }
        last_reason = reason;
    }
}

/// Returns the reason that the job is waiting, or `None` if it is not.
async fn current_reason(client: &Client, id: &JobId) -> Result<Option<String>, ClientError> {
    let job = client.job(id, Consistency::Local).await?;
    Ok(match job.waits_for {
        None => None,
        Some(WaitsFor::Worker) => {
            let (own, remote) = workers(client).await?;
            let drained = client.drained_workers(Consistency::Local).await?;
            Some(for_worker(&job.spec, &own, &remote, &drained))
        }
        Some(WaitsFor::Paused) if is_deployment(&job.spec) => Some("is held".to_owned()),
        Some(WaitsFor::Paused) => Some("is paused".to_owned()),
        Some(other) => Some(format!("waits for {}", other.as_str().replace('_', " "))),
    })
}

/// Returns each node's worker (`None` if it did not respond) and the connected remote workers.
async fn workers(
    client: &Client,
) -> Result<(Vec<Option<WorkerView>>, Vec<RemoteWorker>), ClientError> {
    let ask = async |node: &Client| try_join(node.worker(), node.remote_workers()).await;
    let (mut own, mut remote) = (Vec::new(), Vec::new());
    for (id, answer) in members::query_each(client, ask).await? {
        let (worker, others) = answer.ok().filter(|(worker, _)| worker.node == id).unzip();
        own.push(worker);
        remote.extend(others.into_iter().flatten().filter(members::is_present));
    }
    Ok((own, remote))
}

/// Explains why no worker has claimed a job that is otherwise ready.
fn for_worker(
    job: &JobSpec,
    own: &[Option<WorkerView>],
    remote: &[RemoteWorker],
    drained: &BTreeSet<String>,
) -> String {
    let runs_kind =
        |worker: &&RemoteWorker| worker.kinds.is_empty() || worker.kinds.contains(&job.kind);
    let remote: Vec<_> = remote.iter().filter(runs_kind).collect();
    let nodes = || {
        own.iter()
            .flatten()
            .filter(|worker| worker.kinds.contains(&job.kind))
    };
    if nodes().next().is_none() && remote.is_empty() {
        // Workers that users write themselves need not announce themselves.
        return format!("waits for a worker that runs jobs of kind {}", job.kind);
    }
    let subject = match (own.iter().all(Option::is_some), remote.is_empty()) {
        (true, true) => "no node",
        (true, false) => "no node or worker",
        (false, true) => "no node that answers",
        (false, false) => "no node or worker that answers",
    };
    // The labels of each worker that has slots, and whether it is draining.
    let with_slots = nodes().filter(|worker| worker.slots > 0);
    let offers = with_slots.map(|worker| (&worker.labels, worker.draining));
    let offers: Vec<_> = offers
        .chain(
            remote
                .iter()
                .map(|worker| (&worker.labels, drained.contains(&worker.worker))),
        )
        .collect();
    if offers.is_empty() {
        return format!("waits: {subject} has slots, and no worker is connected");
    }
    let is_missing = |label: &&String| !offers.iter().any(|(labels, _)| labels.contains(*label));
    let missing: Vec<&str> = job
        .labels
        .iter()
        .filter(is_missing)
        .map(String::as_str)
        .collect();
    if !missing.is_empty() {
        return format!("waits: {subject} offers label {}", missing.join(", "));
    }
    let mut fit = offers
        .iter()
        .filter(|(labels, _)| job.labels.is_subset(labels))
        .peekable();
    if fit.peek().is_none() {
        return format!("waits: {subject} offers all of its labels");
    }
    if fit.all(|(_, draining)| *draining) {
        let hosts = if remote.is_empty() { "nodes" } else { "hosts" };
        format!("waits: the {hosts} that could run it are draining")
    } else {
        "waits for a free slot".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn worker(slots: u32, labels: &[&str], draining: bool) -> Option<WorkerView> {
        Some(WorkerView {
            node: 1,
            slots,
            busy: slots,
            workflows: 0,
            draining,
            labels: labels.iter().map(ToString::to_string).collect(),
            kinds: ["process".to_owned()].into(),
        })
    }

    #[track_caller]
    fn check(labels: &[&str], workers: &[Option<WorkerView>], expected: &str) {
        let mut job = JobSpec::new("process", serde_json::Value::Null);
        job.labels = labels.iter().map(ToString::to_string).collect();
        assert_eq!(for_worker(&job, workers, &[], &[].into()), expected);
    }

    #[test]
    fn what_is_lacking_is_named() {
        let none = worker(0, &["gpu"], false);
        let linux = worker(2, &["linux"], false);
        let big = worker(2, &["big"], false);
        let drained = worker(2, &["linux"], true);
        check(
            &[],
            std::slice::from_ref(&none),
            "waits: no node has slots, and no worker is connected",
        );
        check(
            &["gpu", "linux"],
            &[none, linux.clone()],
            "waits: no node offers label gpu",
        );
        check(
            &["gpu"],
            &[None, linux.clone()],
            "waits: no node that answers offers label gpu",
        );
        check(
            &["big", "linux"],
            &[linux.clone(), big],
            "waits: no node offers all of its labels",
        );
        check(
            &["linux"],
            std::slice::from_ref(&drained),
            "waits: the nodes that could run it are draining",
        );
        check(&["linux"], &[drained, linux], "waits for a free slot");
        let build = JobSpec::new("build", serde_json::Value::Null);
        assert_eq!(
            for_worker(&build, &[worker(2, &[], false)], &[], &[].into()),
            "waits for a worker that runs jobs of kind build"
        );
    }

    #[test]
    fn remote_workers_count() {
        let remote = serde_json::json!({
            "worker": "w", "node": 1, "slots": 1, "busy": 1, "labels": ["gpu"], "kinds": ["process"], "silent_ms": 0,
        });
        let remote = [serde_json::from_value(remote).unwrap()];
        let reason = |label: &str, drained: &str| {
            let mut job = JobSpec::new("process", serde_json::Value::Null);
            job.labels = [label.to_owned()].into();
            for_worker(
                &job,
                &[worker(0, &[], false)],
                &remote,
                &[drained.into()].into(),
            )
        };
        assert_eq!(
            reason("gpu", "w"),
            "waits: the hosts that could run it are draining"
        );
        assert_eq!(reason("gpu", "other"), "waits for a free slot");
        assert_eq!(
            reason("arm", "other"),
            "waits: no node or worker offers label arm"
        );
    }
}
