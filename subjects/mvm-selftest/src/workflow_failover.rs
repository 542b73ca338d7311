//! `workflow-failover`: fifty workflows send requests to a separate server, and the node that runs
//! most of them crashes. All must finish, with each request delivered as many times as guaranteed.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::atomic::{AtomicUsize, Ordering},
    time::Instant,
};

use futures_util::{StreamExt, TryStreamExt, stream};
use mvm_lab_core::{
    ensure,
    machine::Machine,
    scenario::{Outcome, Run, Scenario, ScenarioFuture},
    wait::ProbeResult,
};
use mvm_text::quoted;
use mvm_topology::{MachineConfig, ServiceSpec};
use serde_json::json;

use super::{
    api,
    cluster_nodes::{AGREE_TIMEOUT, Cluster, LEASE, three_with_workers},
    deadline::in_time,
    workflows::{self, RUNS_TIMEOUT},
};

/// The machine that receives the workflows' requests.
const SERVER: &str = "server";
/// The node through which the module is deployed and all workflows are started.
const DEPLOY_NODE: &str = "node2";
const WORKFLOWS: usize = 50;
/// More concurrent starts time out on a slow host, and each retry adds another workflow.
const STARTED_AT_ONCE: usize = 8;
/// A CGI script that logs each request and responds slowly, so that the crash interrupts workflows.
/// It holds the response for `b` while `/tmp/hold-b` exists.
const CGI_SCRIPT: &str = r#"#!/bin/sh
echo "$QUERY_STRING" >> /tmp/effects
sleep 1
while [ -e "/tmp/hold-${QUERY_STRING##*/}" ]; do sleep 1; done
printf 'content-type: text/plain\r\n\r\nok\n'
"#;

pub(super) fn scenario(program: &Path) -> Scenario {
    let mut scenario = three_with_workers(
        program,
        "workflow-failover",
        "fifty workflows with external effects; the node that runs most of them crashes, all finish, no effect is lost or duplicated",
        |run| -> ScenarioFuture<'_> { Box::pin(steps(run)) },
    );
    scenario.topology.machines.push(MachineConfig {
        services: vec![effects_server()],
        ..MachineConfig::new(SERVER)
    });
    scenario
}

/// Returns the web server that receives the workflows' requests.
pub(super) fn effects_server() -> ServiceSpec {
    let serve = format!(
        "mkdir -p /tmp/www/cgi-bin && printf '%s' '{}' > /tmp/www/cgi-bin/note && chmod +x /tmp/www/cgi-bin/note && exec httpd -f -p 80 -h /tmp/www",
        CGI_SCRIPT.replace('\'', "'\\''")
    );
    ServiceSpec::new("effects", ["sh", "-c", &serve])
}

/// A workflow whose start was acknowledged.
struct Workflow {
    id: String,
    number: usize,
    idempotent: bool,
}

async fn steps(run: &Run) -> Outcome {
    let cluster = &Cluster::new(&run.lab);
    let server = run.lab.machine(SERVER);
    let deploy_node = cluster.machine(DEPLOY_NODE);
    cluster
        .wait_for_leader(&cluster.names(), AGREE_TIMEOUT)
        .await?;
    run.step("the module is deployed on node2, and nowhere else", async {
        server.wait_for_open_port(80, RUNS_TIMEOUT).await?;
        workflows::deploy(deploy_node).await
    })
    .await?;
    let numbers = AtomicUsize::new(0);
    let begun = run
        .step(
            "node2 takes fifty workflows, each of which asks for a, b and c",
            async {
                let starts = (0..WORKFLOWS).map(|index| {
                    start(
                        cluster,
                        DEPLOY_NODE,
                        SERVER,
                        &numbers,
                        index.is_multiple_of(2),
                    )
                });
                let starts: Vec<_> = starts.collect();
                let begun = stream::iter(starts).buffer_unordered(STARTED_AT_ONCE);
                let begun: Vec<Workflow> = begun.try_collect().await?;
                cluster
                    .until(
                        "half of the workflows have requested /a",
                        RUNS_TIMEOUT,
                        || async {
                            match effects(server).await {
                                Ok(seen) => {
                                    let asked =
                                        seen.keys().filter(|line| line.ends_with("/a")).count();
                                    if asked * 2 >= WORKFLOWS {
                                        ProbeResult::Done(())
                                    } else {
                                        ProbeResult::NotYet(format!("{asked} requests so far"))
                                    }
                                }
                                Err(failure) => ProbeResult::NotYet(failure.message),
                            }
                        },
                    )
                    .await?;
                Ok(begun)
            },
        )
        .await?;
    let ids: Vec<String> = begun.iter().map(|workflow| workflow.id.clone()).collect();
    let (most, had) = owners(cluster, &ids).await?;
    let survivors = cluster.others(&most);
    run.step(
        &format!("{most}, which runs {had} of them, crashes; the others finish all"),
        async {
            let began = Instant::now();
            cluster.machine(&most).crash().await;
            cluster.wait_for_leader(&survivors, AGREE_TIMEOUT).await?;
            let election = began.elapsed();
            workflows::all_complete(cluster.lab, cluster.machine(survivors[0]), &ids).await?;
            run.note(format!(
                "{most} had {had} of {WORKFLOWS} workflows; all had finished {:.1} s after it crashed, of which {:.1} s passed until all agreed on a leader; \
                 a lease takes {} s",
                began.elapsed().as_secs_f64(),
                election.as_secs_f64(),
                LEASE.as_secs()
            ));
            Ok(())
        },
    )
    .await?;
    run.step(
        "the server got each request the guaranteed number of times",
        async {
            let seen = effects(server).await?;
            let mut interrupted = 0;
            for workflow in &begun {
                interrupted +=
                    check_effects(cluster.machine(survivors[0]), workflow, &seen).await?;
            }
            run.note(format!(
            "{} effects on the server; {interrupted} requests were interrupted and not sent again",
            seen.values().sum::<usize>()
        ));
            Ok(())
        },
    )
    .await
}

/// Crashes `victim` while its workflow waits for a response of the effects server on the node
/// `server`. Another node must continue the workflow from its journal.
pub(super) async fn one_survives(cluster: &Cluster<'_>, victim: &str, server: &str) -> Outcome {
    let (survivors, machine) = (cluster.others(victim), cluster.machine(server));
    machine.succeed("touch /tmp/hold-b").await?;
    cluster.drain(&survivors, true).await?;
    let workflow = start(cluster, victim, server, &AtomicUsize::new(0), true).await?;
    let held = format!("{}/b", workflow.number);
    let asked = format!("grep -sx {held} /tmp/effects");
    in_time(
        cluster.lab,
        machine.wait_until_succeeds(&asked, RUNS_TIMEOUT),
    )
    .await?;
    cluster.machine(victim).crash().await;
    let before = effects(machine).await?;
    machine.succeed("rm /tmp/hold-b").await?;
    cluster.drain(&survivors, false).await?;
    let ids = std::slice::from_ref(&workflow.id);
    workflows::all_complete(cluster.lab, machine, ids).await?;
    let seen = effects(machine).await?;
    ensure!(
        seen.get(&held) > before.get(&held),
        "the request that the crash of {victim} interrupted was not sent again"
    );
    check_effects(machine, &workflow, &seen).await.map(drop)
}

/// Starts a workflow that asks `server` for a, b and c. Only b can be `idempotent`.
async fn start(
    cluster: &Cluster<'_>,
    node: &str,
    server: &str,
    numbers: &AtomicUsize,
    idempotent: bool,
) -> Outcome<Workflow> {
    let started = cluster.until("a workflow is started", RUNS_TIMEOUT, || async {
        // An unacknowledged start may still run, so each attempt gets a new number.
        // Only acknowledged workflows are checked.
        let number = numbers.fetch_add(1, Ordering::Relaxed);
        let url = format!("http://{server}/cgi-bin/note?{number}");
        let input = json!({ "url": url, "idempotent": idempotent });
        match workflows::try_start(cluster.machine(node), "crash", input).await {
            ProbeResult::Done(id) => ProbeResult::Done(id.map(|id| Workflow {
                id,
                number,
                idempotent,
            })),
            ProbeResult::NotYet(seen) => ProbeResult::NotYet(seen),
        }
    });
    started.await?
}

/// Compares a workflow's response with the requests that the server has `seen`. Returns the number
/// of interrupted requests.
async fn check_effects(
    node: &Machine,
    workflow: &Workflow,
    seen: &BTreeMap<String, usize>,
) -> Outcome<usize> {
    let mut interrupted = 0;
    let count = |what: &str| {
        seen.get(&format!("{}/{what}", workflow.number))
            .copied()
            .unwrap_or(0)
    };
    let response = workflows::response(node, &workflow.id).await?;
    for (what, idempotent) in [("a", false), ("b", workflow.idempotent), ("c", false)] {
        let asked = count(what);
        let response = response[what].as_str().unwrap_or_default();
        interrupted += usize::from(response == "RequestInterrupted");
        let promised = match (idempotent, response) {
            (true, "200") => asked >= 1,
            // The request may or may not have arrived.
            (false, "RequestInterrupted") => asked <= 1,
            (false, "200") => asked == 1,
            _ => false,
        };
        ensure!(
            promised,
            "workflow {} got {} for {what}, for which the server was asked {asked} times",
            workflow.number,
            quoted(&response)
        );
    }
    Ok(interrupted)
}

/// Returns the node that runs the most of `ids`, and that count.
async fn owners(cluster: &Cluster<'_>, ids: &[String]) -> Outcome<(String, usize)> {
    let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
    // Use a single request, so that the workflows are still running at the crash.
    let path = "/api/v1/jobs?limit=500&consistency=local";
    let listed = in_time(cluster.lab, api::get(cluster.machine(DEPLOY_NODE), path)).await?;
    let jobs = listed.body["jobs"].as_array().into_iter().flatten();
    let ours = jobs.filter(|job| ids.iter().any(|id| job["id"] == id.as_str()));
    let running = ours.filter(|job| job["state"] == "claimed" || job["state"] == "in_progress");
    for owner in running.filter_map(|job| job["claimed_on"].as_u64()) {
        *counts.entry(owner).or_default() += 1;
    }
    let most = counts.into_iter().max_by_key(|(_, count)| *count);
    let (owner, count) = most.unwrap_or((cluster.id_of(DEPLOY_NODE), 0));
    ensure!(count > 0, "no node runs any workflow");
    Ok((cluster.name_of(owner), count))
}

/// Counts the server's requests by query string.
async fn effects(server: &Machine) -> Outcome<BTreeMap<String, usize>> {
    let response = server
        .succeed("cat /tmp/effects 2> /dev/null || true")
        .await?;
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for line in response.lines() {
        *counts.entry(line.to_owned()).or_default() += 1;
    }
    Ok(counts)
}
