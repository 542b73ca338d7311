//! `independent-engines`: each node has its own workflow engine. Stopping one does not affect the
//! others, and they share no cache, secrets or paths.

use std::path::Path;

use mvm_lab_core::{
    ensure,
    scenario::{Failure, Outcome, Run, Scenario, ScenarioFuture},
    wait::ProbeResult,
};
use mvm_text::listed;
use mvm_topology::{GuestContent, GuestFile, Topology};
use serde_json::{Value, json};

use super::{
    api,
    cluster_nodes::{AGREE_TIMEOUT, Cluster, FORM_TIMEOUT, three_nodes},
    services::SERVICE,
    workflows::{self, RUNS_TIMEOUT},
};

/// The path of the secrets file in the guests.
const SECRETS: &str = "/etc/mvm-ci.secrets";

pub(super) fn scenario(program: &Path) -> Scenario {
    let mut scenario = three_nodes(
        program,
        "independent-engines",
        "each node has its own engine: one stops, the others are unaffected; no path or secret is shared",
        |run| -> ScenarioFuture<'_> { Box::pin(steps(run)) },
    );
    give_secrets(&mut scenario.topology);
    scenario
}

/// Gives each engine a secret `WHERE` that names its machine.
pub(super) fn give_secrets(topology: &mut Topology) {
    for machine in &mut topology.machines {
        let secret = GuestFile {
            content: GuestContent::Text(format!("WHERE=on {}\n", machine.name)),
            mode: 0o600,
            keep_changes: false,
        };
        machine.provision.files.insert(SECRETS.into(), secret);
        for service in &mut machine.services {
            let setting = ("MVM_CI_FLOW_SECRETS".to_owned(), SECRETS.to_owned());
            service.environment.extend([setting]);
        }
    }
}

async fn steps(run: &Run) -> Outcome {
    let cluster = &Cluster::new(&run.lab);
    cluster
        .wait_for_leader(&cluster.names(), AGREE_TIMEOUT)
        .await?;
    let listeners = run
        .step(
            "each node has an engine on port 27288, and runs a workflow",
            async {
                workflows::deploy(cluster.machine("node1")).await?;
                let mut listeners = Vec::new();
                for name in cluster.names() {
                    // Start them one at a time, since any engine may claim a pending workflow.
                    let id =
                        workflows::start(cluster.machine(name), "listens", Value::Null).await?;
                    listeners.push(id);
                }
                for (name, id) in cluster.names().into_iter().zip(&listeners) {
                    waiting(cluster, name, id).await?;
                }
                Ok(listeners)
            },
        )
        .await?;
    run.step("each engine opens only files of its own machine", async {
        for name in cluster.names() {
            let open = "for fd in /proc/$(pidof mvm-ci)/fd/*; do readlink $fd; done";
            let open = cluster.machine(name).succeed(open).await?;
            let shared: Vec<_> = open
                .lines()
                .filter(|path| path.starts_with("/tmp/shared"))
                .collect();
            ensure!(shared.is_empty(), "{name} has open {}", listed(&shared));
            ensure!(
                open.lines().any(|path| path.starts_with("/data/mvm-ci/")),
                "{name} has none of its data open: {open}"
            );
        }
        Ok(())
    })
    .await?;
    run.step(
        "the engine of node3 stops; those of node1 and node2 do not notice",
        async {
            let before = runs(cluster, &["node1", "node2"]).await?;
            cluster.stop("node3").await?;
            cluster
                .wait_for_leader(&["node1", "node2"], AGREE_TIMEOUT)
                .await?;
            for (name, id) in ["node1", "node2"].into_iter().zip(&listeners) {
                let apple = json!({ "type": "apple", "data": json!({ "weight": 1 }).to_string() });
                let path = format!("/api/workflow/send-msg/{id}");
                let node = cluster.machine(name);
                cluster
                    .until("a message is accepted", AGREE_TIMEOUT, || async {
                        match api::flow(node, "POST", &path, Some(apple.clone().into())).await {
                            Ok(answer) if answer.status == 200 => ProbeResult::Done(()),
                            Ok(answer) => ProbeResult::NotYet(answer.body.to_string()),
                            Err(error) => ProbeResult::NotYet(error.to_string()),
                        }
                    })
                    .await?;
                logs(cluster, name, id, "an apple of 1").await?;
            }
            let after = runs(cluster, &["node1", "node2"]).await?;
            ensure!(
                before.0 == after.0 && after.1 >= before.1,
                "processes {} had begun {} runs before, processes {} had begun {} after",
                listed(before.0.iter().map(|id| id.trim())),
                before.1,
                listed(after.0.iter().map(|id| id.trim())),
                after.1
            );
            Ok(())
        },
    )
    .await?;
    run.step("each engine provides its own secrets", async {
        cluster.machine("node3").start_service(SERVICE).await?;
        cluster
            .wait_for_leader(&cluster.names(), FORM_TIMEOUT)
            .await?;
        each_runs_a_workflow(cluster, &cluster.names()).await
    })
    .await
}

/// Runs a workflow on each of `names` while the others are drained. It must get its node's secret.
pub(super) async fn each_runs_a_workflow(cluster: &Cluster<'_>, names: &[&str]) -> Outcome {
    let input =
        json!({ "url": "http://127.0.0.1:1/", "secret": "WHERE", "sleep_ms": 0, "wait_ms": 0 });
    cluster.drain(names, true).await?;
    for name in names {
        let node = cluster.machine(name);
        cluster.drain(&[name], false).await?;
        let id = workflows::start(node, "everything", input.clone()).await?;
        workflows::all_complete(cluster.lab, node, std::slice::from_ref(&id)).await?;
        let secret = &workflows::response(node, &id).await?["secret"];
        ensure!(
            *secret == format!("on {name}"),
            "the workflow for {name} got the secret {secret}"
        );
        cluster.drain(&[name], true).await?;
    }
    cluster.drain(names, false).await
}

/// Polls node `name` until the workflow is in the state `waiting`.
async fn waiting(cluster: &Cluster<'_>, name: &str, id: &str) -> Outcome {
    let waits = cluster.until("the workflow waits", RUNS_TIMEOUT, || async {
        match workflows::status(cluster.machine(name), id).await {
            Ok(shown) if shown["state"] == "waiting" => ProbeResult::Done(()),
            Ok(shown) => ProbeResult::NotYet(shown.to_string()),
            Err(seen) => ProbeResult::NotYet(seen),
        }
    });
    waits.await
}

/// Waits until a workflow has logged a line.
async fn logs(cluster: &Cluster<'_>, name: &str, id: &str, line: &str) -> Outcome {
    let path = format!("/api/v1/workflows/{id}/logs");
    let logged = cluster.until("the workflow logs", RUNS_TIMEOUT, || async {
        match api::flow(cluster.machine(name), "GET", &path, None).await {
            Ok(answer) => {
                let lines = answer.body.as_array().into_iter().flatten();
                if lines.into_iter().any(|known| known["text"] == line) {
                    ProbeResult::Done(())
                } else {
                    ProbeResult::NotYet(answer.body.to_string())
                }
            }
            Err(error) => ProbeResult::NotYet(error.to_string()),
        }
    });
    logged.await
}

/// Returns the nodes' process IDs and the total number of runs that their engines have started.
async fn runs(cluster: &Cluster<'_>, names: &[&str]) -> Outcome<(Vec<String>, u64)> {
    let (mut processes, mut begun) = (Vec::new(), 0);
    for name in names {
        let node = cluster.machine(name);
        processes.push(node.succeed("pidof mvm-ci").await?);
        let metrics = node
            .succeed("wget -q -O - http://127.0.0.1:27288/metrics")
            .await?;
        let line = metrics
            .lines()
            .find_map(|line| line.strip_prefix("mvm_ci_flow_runs_total "));
        let count = line.and_then(|count| count.trim().parse::<u64>().ok());
        begun +=
            count.ok_or_else(|| Failure::broken(format!("{name} counts no runs: {metrics}")))?;
    }
    Ok((processes, begun))
}
