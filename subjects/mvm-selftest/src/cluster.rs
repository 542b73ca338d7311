//! `cluster`: three nodes in three machines form, replicate, lose a node, split and heal.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use futures_util::future::try_join_all;
use mvm_lab_core::{
    ensure,
    scenario::{Outcome, Run, Scenario, ScenarioFuture},
};
use mvm_text::{duration::show, quoted};

use super::{
    api::{self, SubmitOutcome},
    cluster_nodes::{AGREE_TIMEOUT, Cluster, FORM_TIMEOUT, three_nodes},
    deadline::{in_time, timed},
    services::SERVICE,
};

/// Jobs submitted on each of the three nodes at once.
const JOBS_PER_NODE: usize = 10;
/// A node must return 503 within 2 s or 504 within 3 s. The margin allows for slow guests and a
/// loaded host.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(8);
/// Submissions to an isolated node: the first may still be handed to its store.
const REFUSED_SUBMISSIONS: usize = 3;

pub(super) fn scenario(program: &Path) -> Scenario {
    three_nodes(
        program,
        "cluster",
        "three nodes form, replicate, lose a node, split and heal",
        |run| -> ScenarioFuture<'_> { Box::pin(steps(run)) },
    )
}

async fn steps(run: &Run) -> Outcome {
    let cluster = &Cluster::new(&run.lab);
    run.step(
        "the first write succeeds with no election",
        first_write(run, cluster),
    )
    .await?;
    run.step("a job submitted on node1 is listed on all", async {
        submit(cluster, "node1", "https://example.org/first").await?;
        cluster.check_job_lists(&cluster.names()).await
    })
    .await?;
    run.step(
        "30 jobs submitted on all three at once, none lost or duplicated",
        submit_at_once(cluster),
    )
    .await?;
    run.step(
        "node3's service is stopped, misses a job, starts and lists it",
        service_restart(cluster),
    )
    .await?;
    run.step(
        "node3 crashes hard, misses jobs, restarts with its disk and lists all",
        crash(cluster),
    )
    .await?;
    run.step(
        "the leader is cut off: it refuses writes, the others elect a new one and continue",
        split(run, cluster),
    )
    .await?;
    run.step(
        "healed: the old leader catches up, all list the same jobs",
        heal(cluster),
    )
    .await?;
    run.step(
        "each node reaches each other's page by name",
        pages(cluster),
    )
    .await?;
    run.note(format!(
        "submissions: {} accepted, {} refused, {} of unknown outcome",
        cluster.count_submissions(&SubmitOutcome::Accepted),
        cluster.count_submissions(&SubmitOutcome::Refused),
        cluster.count_submissions(&SubmitOutcome::Unknown)
    ));
    Ok(())
}

/// Submits a job as a client should: a slow node may answer 503 or 504, and then gets the same
/// request again. Any other error status of the first request is a failure.
pub(super) async fn submit(cluster: &Cluster<'_>, name: &str, url: &str) -> Outcome {
    match cluster.submit(name, url).await? {
        (SubmitOutcome::Accepted, _) => Ok(()),
        _ => {
            cluster
                .submit_until_accepted(name, url, AGREE_TIMEOUT)
                .await
        }
    }
}

pub(super) async fn submit_at_once(cluster: &Cluster<'_>) -> Outcome {
    try_join_all(cluster.names().into_iter().flat_map(|name| {
        (0..JOBS_PER_NODE).map(move |number| async move {
            let url = format!("https://example.org/at-once/{name}/{number}");
            submit(cluster, name, &url).await
        })
    }))
    .await?;
    cluster.check_job_lists(&cluster.names()).await
}

/// Checks that each of `names` accepts a job of `batch`, and lists all jobs.
pub(super) async fn serves(cluster: &Cluster<'_>, names: &[&str], batch: &str) -> Outcome {
    cluster.wait_for_leader(names, FORM_TIMEOUT).await?;
    for name in names {
        submit(
            cluster,
            name,
            &format!("https://example.org/{batch}/{name}"),
        )
        .await?;
    }
    cluster.check_job_lists(names).await
}

/// Restores all links, and checks that every node catches up.
pub(super) async fn heal(cluster: &Cluster<'_>) -> Outcome {
    cluster.lab.network().heal_all()?;
    cluster
        .wait_for_leader(&cluster.names(), AGREE_TIMEOUT)
        .await?;
    cluster.check_job_lists(&cluster.names()).await
}

/// Checks that a cluster restored from a checkpoint accepts a write without an election.
async fn first_write(run: &Run, cluster: &Cluster<'_>) -> Outcome {
    let started = Instant::now();
    let before = cluster.view_in_time("node1").await?;
    // While QEMU refills its translation cache, the leader may briefly lack a quorum and refuse.
    cluster
        .submit_until_accepted("node1", "https://example.org/first-write", AGREE_TIMEOUT)
        .await?;
    let took = started.elapsed();
    let after = cluster
        .wait_for_leader(&cluster.names(), AGREE_TIMEOUT)
        .await?;
    before.check_same_leader(&after, "the first write")?;
    run.note(format!(
        "the first write was acknowledged {:.2} s after it was sent, in term {}",
        took.as_secs_f64(),
        after.term
    ));
    Ok(())
}

pub(super) async fn service_restart(cluster: &Cluster<'_>) -> Outcome {
    let node3 = cluster.machine("node3");
    cluster.stop("node3").await?;
    cluster
        .wait_for_leader(&["node1", "node2"], AGREE_TIMEOUT)
        .await?;
    cluster
        .submit_until_accepted("node1", "https://example.org/while-stopped", AGREE_TIMEOUT)
        .await?;
    node3.start_service(SERVICE).await?;
    cluster
        .wait_for_leader(&cluster.names(), FORM_TIMEOUT)
        .await?;
    cluster.check_job_lists(&["node3"]).await
}

pub(super) async fn crash(cluster: &Cluster<'_>) -> Outcome {
    let node3 = cluster.machine("node3");
    node3.crash().await;
    cluster
        .wait_for_leader(&["node1", "node2"], AGREE_TIMEOUT)
        .await?;
    for (name, number) in [("node1", 1), ("node2", 2), ("node1", 3)] {
        cluster
            .submit_until_accepted(
                name,
                &format!("https://example.org/while-crashed/{number}"),
                AGREE_TIMEOUT,
            )
            .await?;
    }
    node3.start().await?;
    cluster
        .wait_for_leader(&cluster.names(), FORM_TIMEOUT)
        .await?;
    cluster.check_job_lists(&["node3"]).await
}

pub(super) async fn split(run: &Run, cluster: &Cluster<'_>) -> Outcome {
    let before = cluster
        .wait_for_leader(&cluster.names(), AGREE_TIMEOUT)
        .await?;
    let old = before.leader.unwrap_or_default();
    let majority = cluster.others(&old);
    let cut = Instant::now();
    run.lab.network().isolate(&old)?;
    let refusing_for = refuses_to_write(cluster, &old, "cut-off").await?;
    refuses_to_read(cluster, &old).await?;
    let after = cluster.wait_for_leader(&majority, AGREE_TIMEOUT).await?;
    ensure!(
        after.term > before.term,
        "a new leader in term {} follows term {}",
        after.term,
        before.term
    );
    run.note(format!(
        "{old} was cut off; {} leads in term {} and was seen {:.1} s later; the slowest refusal took {:.1} s",
        after.leader.unwrap_or_default(),
        after.term,
        cut.elapsed().as_secs_f64(),
        refusing_for.as_secs_f64()
    ));
    serves(cluster, &majority, "majority").await?;
    refuses_to_read(cluster, &old).await
}

/// Checks that a node without a majority accepts no job. Returns the time of its slowest answer.
pub(super) async fn refuses_to_write(
    cluster: &Cluster<'_>,
    name: &str,
    batch: &str,
) -> Outcome<Duration> {
    let mut slowest = Duration::ZERO;
    for number in 0..REFUSED_SUBMISSIONS {
        let url = format!("https://example.org/{batch}/{name}/{number}");
        let (result, timing) = timed(cluster.lab, cluster.submit(name, &url)).await;
        let (submitted, answer) = result?;
        ensure!(
            submitted != SubmitOutcome::Accepted,
            "{name}, cut off from its majority, accepted a job: {}",
            answer.body
        );
        if answer.took >= REFUSAL_TIMEOUT {
            let (took, status) = (show(answer.took), answer.status);
            return Err(timing.missed(format!("{name}, cut off, took {took} to answer {status}")));
        }
        slowest = slowest.max(answer.took);
    }
    Ok(slowest)
}

/// Checks a partition that separates `minority` from all other nodes: only these continue.
pub(super) async fn majority_continues(
    cluster: &Cluster<'_>,
    minority: &[&str],
    batch: &str,
) -> Outcome {
    let refusals = minority
        .iter()
        .map(|name| refuses_to_write(cluster, name, batch));
    try_join_all(refusals).await?;
    let mut majority = cluster.names();
    majority.retain(|name| !minority.contains(name));
    serves(cluster, &majority, batch).await?;
    try_join_all(minority.iter().map(|name| refuses_to_read(cluster, name))).await?;
    Ok(())
}

/// A linearizable read must be refused, a local one answered.
async fn refuses_to_read(cluster: &Cluster<'_>, name: &str) -> Outcome {
    let node = cluster.machine(name);
    let linearizable = in_time(cluster.lab, api::get(node, "/queue/list")).await?;
    ensure!(
        linearizable.status == 503,
        "{name}, cut off, answered a linearizable read with {}: {}",
        linearizable.status,
        linearizable.body
    );
    let local = in_time(cluster.lab, api::get(node, "/queue/list?consistency=local")).await?;
    ensure!(
        local.status == 200,
        "{name} answered a local read with {}: {}",
        local.status,
        local.body
    );
    Ok(())
}

async fn pages(cluster: &Cluster<'_>) -> Outcome {
    for source in cluster.names() {
        for target in cluster.others(source) {
            let fetch = format!("timeout 20 wget -q -O - http://{target}:3020/");
            let page = in_time(cluster.lab, cluster.machine(source).succeed(&fetch)).await?;
            ensure!(
                page.contains("<html"),
                "{source} fetched something other than a page from {target}: {}",
                quoted(&page)
            );
        }
    }
    Ok(())
}
