//! `latency`: writes under intercity latency, then under intercontinental latency with jitter.
//!
//! A host that stalls for longer than the election timeout can cause an election. A machine that
//! was unresponsive is therefore reported as a doubt.

use std::{path::Path, time::Duration};

use mvm_lab_core::network::{Delay, Jitter, Latency};
use mvm_lab_core::scenario::{Failure, Outcome, Run, Scenario, ScenarioFuture};
use mvm_text::{counted, duration::show};
use mvm_verdict::{Code, Evidence};

use super::{
    cluster_nodes::{AGREE_TIMEOUT, Cluster, three_nodes},
    writes,
};

/// The one-way delay.
const INTERCITY_DELAY: Duration = Duration::from_millis(50);
const WORLD_MS: u64 = 400;
const WORLD_SPREAD_MS: u64 = 100;
/// The duration of each phase.
const FAULT_DURATION: Duration = Duration::from_secs(15);
/// Half of the minimum election timeout of 1 s. A machine that stalls for longer may have missed a
/// heartbeat because of the host.
const SILENCE_MAX: Duration = Duration::from_millis(500);

pub(super) fn scenario(program: &Path) -> Scenario {
    three_nodes(
        program,
        "latency",
        "50 ms each way: no election; 400 ms with jitter: writes succeed or are refused",
        |run| -> ScenarioFuture<'_> { Box::pin(steps(run)) },
    )
}

async fn steps(run: &Run) -> Outcome {
    let cluster = &Cluster::new(&run.lab);
    let network = run.lab.network();
    let before = cluster
        .wait_for_leader(&cluster.names(), AGREE_TIMEOUT)
        .await?;
    run.step(
        "50 ms each way: writes are accepted, there is no election",
        async {
            network.all().delay(INTERCITY_DELAY)?;
            let (after, writes) =
                writes::continue_during(cluster, "cities", term_after_phase(cluster)).await?;
            run.note(writes.to_string());
            let elections = after.saturating_sub(before.term);
            if elections > 0 {
                return Err(late_heartbeats(elections, writes.longest_silence));
            }
            cluster.check_job_lists(&cluster.names()).await
        },
    )
    .await?;
    run.step(
        "400 ms each way with jitter: writes are accepted or refused, never misreported",
        async {
            network.all().delay_with(Delay {
                base: Latency::from_millis(WORLD_MS).map_err(|error| Failure::trouble(&error))?,
                jitter: Jitter::Uniform {
                    spread: Latency::from_millis(WORLD_SPREAD_MS)
                        .map_err(|error| Failure::trouble(&error))?,
                },
            })?;
            let (after, writes) =
                writes::during(cluster, "world", term_after_phase(cluster)).await?;
            run.note(writes.to_string());
            let elections = after.saturating_sub(before.term);
            run.note(counted(elections, "election", "elections"));
            Ok(())
        },
    )
    .await?;
    run.step("no delay: all agree and list the same jobs", async {
        network.all().clear()?;
        cluster
            .wait_for_leader(&cluster.names(), AGREE_TIMEOUT)
            .await?;
        cluster.check_job_lists(&cluster.names()).await
    })
    .await
}

fn late_heartbeats(elections: u64, silence: Duration) -> Failure {
    let message = format!(
        "{elections} elections at {} each way",
        show(INTERCITY_DELAY)
    );
    let stall = format!("the longest silence of a machine was {}", show(silence));
    Evidence::new(Code::Timeout, message)
        .after_waiting(FAULT_DURATION)
        .with_doubts((silence > SILENCE_MAX).then(|| Evidence::new(Code::HostStarved, stall)))
}

/// Sleeps for one phase, then returns the highest term among the nodes.
async fn term_after_phase(cluster: &Cluster<'_>) -> Outcome<u64> {
    tokio::time::sleep(FAULT_DURATION).await;
    let mut highest = 0;
    for name in cluster.names() {
        let view = cluster.view_in_time(name).await?;
        highest = highest.max(view.term);
    }
    Ok(highest)
}
