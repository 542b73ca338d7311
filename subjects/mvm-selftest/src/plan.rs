//! `plan`: the checkboxes and scenarios of the original test plan (`tests/README.md`), one
//! step each. Two nodes form a cluster, a third joins, and all later steps share these machines.
//!
//! Each fault happens once, without load. The scenarios that the steps come from go further.

use std::path::Path;

use futures_util::future::try_join_all;
use mvm_lab_core::{
    ensure,
    scenario::{Outcome, Run, Scenario, ScenarioFuture},
};
use serde_json::json;

use super::{
    api, cluster,
    cluster_nodes::{AGREE_TIMEOUT, Cluster, FORM_TIMEOUT, three_with_workers},
    deadline::{in_time, timed},
    firewall, independent_engines,
    services::SERVICE,
    steal, workflow_failover, workflows,
};

/// The members in phase 3.
const PAIR: [&str; 2] = ["node1", "node2"];

pub(super) fn scenario(program: &Path) -> Scenario {
    let mut scenario = three_with_workers(
        program,
        "plan",
        "the original test plan: a line for each of its ten checkboxes and five scenarios",
        |run| -> ScenarioFuture<'_> { Box::pin(steps(run)) },
    );
    // The start is under test, so no checkpoint may replace it.
    scenario.prepare = None;
    scenario.topology.image = scenario.topology.image.firewall();
    independent_engines::give_secrets(&mut scenario.topology);
    let machines = &mut scenario.topology.machines;
    for machine in &mut machines[..PAIR.len()] {
        let settings = &mut machine.services[0].environment;
        settings.insert("MVM_CI_MEMBERS".into(), "1=node1,2=node2".into());
    }
    machines[0]
        .services
        .push(workflow_failover::effects_server());
    scenario
}

async fn steps(run: &Run) -> Outcome {
    let cluster = &Cluster::new(&run.lab).with_pending_jobs();
    let all = &cluster.names();
    let steps: [(&str, ScenarioFuture<'_>); 15] = [
        ("phase 3: both nodes start", Box::pin(start(cluster, &PAIR))),
        ("phase 3: the cluster forms", Box::pin(form(cluster))),
        (
            "phase 3: a job submitted to node1 appears on node2",
            Box::pin(replicate(cluster)),
        ),
        (
            "phase 3: each node runs a workflow in its own engine",
            Box::pin(run_workflows(cluster, &PAIR)),
        ),
        (
            "phase 4: three-node cluster: node3 joins",
            Box::pin(grow(cluster)),
        ),
        (
            "phase 4: node failure recovery: node3 stops, misses a job and catches up",
            Box::pin(cluster::service_restart(cluster)),
        ),
        (
            "phase 4: network partition: a follower is cut off, the others continue",
            Box::pin(isolate_follower(cluster)),
        ),
        (
            "phase 4: leader election: the leader is cut off and replaced",
            Box::pin(async {
                cluster::split(run, cluster).await?;
                cluster::heal(cluster).await
            }),
        ),
        (
            "phase 4: concurrent submission: no job is lost or duplicated",
            Box::pin(cluster::submit_at_once(cluster)),
        ),
        (
            "phase 4: work stealing: node2 and node3 run commands submitted to node1",
            Box::pin(steal::each_worker_steals(cluster)),
        ),
        (
            "scenario 1: split brain: iptables cuts off node1, which refuses writes",
            Box::pin(split_by_iptables(cluster)),
        ),
        (
            "scenario 2: crash recovery: node3 crashes, restarts and lists all jobs",
            Box::pin(cluster::crash(cluster)),
        ),
        (
            "scenario 3: independent engines: all three run workflows, one survives a crash",
            Box::pin(async {
                run_workflows(cluster, all).await?;
                workflow_failover::one_survives(cluster, "node3", "node1").await?;
                start(cluster, &["node3"]).await?;
                cluster::heal(cluster).await
            }),
        ),
        (
            "scenario 4: latency: writes and an election with 50 ms of delay",
            Box::pin(latency(run, cluster)),
        ),
        (
            "scenario 5: firewall: a node rejoins with only ports 3020 and 9000 open",
            Box::pin(behind_firewalls(run, cluster)),
        ),
    ];
    for (name, step) in steps {
        run.step(name, step).await?;
    }
    Ok(())
}

async fn start(cluster: &Cluster<'_>, names: &[&str]) -> Outcome {
    let starts = names.iter().map(|name| async move {
        let node = cluster.machine(name);
        node.start().await?;
        in_time(
            cluster.lab,
            node.wait_for_open_port(api::PORT, FORM_TIMEOUT),
        )
        .await
    });
    try_join_all(starts).await.map(drop)
}

async fn form(cluster: &Cluster<'_>) -> Outcome {
    cluster.wait_for_leader(&PAIR, FORM_TIMEOUT).await.map(drop)
}

async fn replicate(cluster: &Cluster<'_>) -> Outcome {
    cluster::submit(cluster, "node1", "https://example.org/first").await?;
    cluster.check_job_lists(&PAIR).await
}

async fn run_workflows(cluster: &Cluster<'_>, names: &[&str]) -> Outcome {
    // One deployment would do, but this way the nodes compile the module at the same time.
    let deployments = names
        .iter()
        .map(|name| workflows::deploy(cluster.machine(name)));
    in_time(cluster.lab, try_join_all(deployments)).await?;
    independent_engines::each_runs_a_workflow(cluster, names).await
}

async fn grow(cluster: &Cluster<'_>) -> Outcome {
    start(cluster, &["node3"]).await?;
    let add = json!({ "action": "add", "node": 3, "address": "node3" });
    cluster
        .post("node1", "/api/v1/members", add, "add-3")
        .await?;
    cluster::serves(cluster, &cluster.names(), "three").await
}

async fn leader(cluster: &Cluster<'_>) -> Outcome<String> {
    let view = cluster
        .wait_for_leader(&cluster.names(), AGREE_TIMEOUT)
        .await?;
    Ok(view.leader.unwrap_or_default())
}

async fn isolate_follower(cluster: &Cluster<'_>) -> Outcome {
    let follower = cluster.others(&leader(cluster).await?)[0];
    cluster.lab.network().isolate(follower)?;
    cluster::majority_continues(cluster, &[follower], "partition").await?;
    cluster::heal(cluster).await
}

async fn split_by_iptables(cluster: &Cluster<'_>) -> Outcome {
    let node1 = cluster.machine("node1");
    let rules = ["-A INPUT -s node2 -j DROP", "-A INPUT -s node3 -j DROP"];
    firewall::filter(node1, &rules).await?;
    cluster::majority_continues(cluster, &["node1"], "iptables").await?;
    firewall::filter(node1, &["-F INPUT"]).await?;
    cluster::heal(cluster).await
}

async fn latency(run: &Run, cluster: &Cluster<'_>) -> Outcome {
    firewall::delay_node1(run, cluster).await?;
    firewall::check_delay(run).await?;
    // Without node2, each vote must cross node1's delayed link.
    let transfer = json!({ "action": "transfer_leadership", "node": 2 });
    let (before, timing) = timed(cluster.lab, async {
        cluster
            .post("node2", "/api/v1/members", transfer, "lead-2")
            .await?;
        cluster
            .wait_for_leader(&cluster.names(), AGREE_TIMEOUT)
            .await
    })
    .await;
    let before = before?;
    if before.leader.as_deref() != Some("node2") {
        return Err(timing.missed(format!("node2 was made the leader, but {before}")));
    }
    cluster.lab.network().isolate("node2")?;
    cluster::serves(cluster, &cluster.others("node2"), "delayed").await?;
    let after = cluster.view_in_time("node1").await?;
    ensure!(after.term > before.term, "there was no election: {after}");
    cluster
        .machine("node1")
        .succeed("tc qdisc del dev eth1 root")
        .await?;
    cluster::heal(cluster).await
}

async fn behind_firewalls(run: &Run, cluster: &Cluster<'_>) -> Outcome {
    // Open connections would pass as replies, so one node has to make all of its own again.
    cluster.stop("node1").await?;
    try_join_all(
        run.lab
            .machines()
            .map(|node| firewall::close_other_ports(node)),
    )
    .await?;
    cluster.machine("node1").start_service(SERVICE).await?;
    cluster::serves(cluster, &cluster.names(), "filtered").await?;
    firewall::check_ports(run).await
}
