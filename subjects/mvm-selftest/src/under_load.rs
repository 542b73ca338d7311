//! `under-load`: takes a checkpoint during writes to all three nodes, and restores it twice.
//!
//! Writers keep their acknowledgements in guest memory, which the checkpoint includes. Each
//! acknowledged write must exist exactly once after a restore.

use std::{collections::BTreeMap, path::Path, time::Duration};

use mvm_lab_core::{
    checkpoint::WallClock,
    ensure,
    scenario::{Failure, Outcome, Run, Scenario, ScenarioFuture},
};
use mvm_text::quoted;

use super::{
    cluster_nodes::{AGREE_TIMEOUT, Cluster, three_nodes},
    deadline::in_time,
};

/// The second restore shows that the first did not modify the checkpoint.
const RESTORES: usize = 2;
/// The number of writes that each node acknowledges before the checkpoint and after each restore.
const WRITES: usize = 5;
/// Long election timeouts, so that a brief stall on a busy host does not change the leader.
const ELECTION_MS: [(&str, &str); 2] = [
    ("MVM_CI_ELECTION_MIN_MS", "5000"),
    ("MVM_CI_ELECTION_MAX_MS", "10000"),
];
/// A write takes some hundredths of a second under an emulator.
const WRITES_TIMEOUT: Duration = Duration::from_secs(60);
const CHECKPOINT: &str = "under load";
/// Submits jobs to the local node until `/tmp/stop` exists, and logs the acknowledged ones.
const WRITER: &str = r#"
cat > /tmp/writer <<'END'
i=0
read host < /proc/sys/kernel/hostname
while test ! -e /tmp/stop; do
    i=$((i + 1))
    url=https://example.org/load/$host/$i
    wget -q -O /dev/null --header 'content-type: application/json' --header "idempotency-key: $url" \
        --post-data "{\"url\": \"$url\"}" http://127.0.0.1:3020/new-job && echo $url >> /tmp/acknowledged
done
touch /tmp/stopped
END
touch /tmp/acknowledged
setsid sh /tmp/writer > /dev/null 2>&1 < /dev/null &
"#;

pub(super) fn scenario(program: &Path) -> Scenario {
    let mut scenario = three_nodes(
        program,
        "under-load",
        "a checkpoint of three nodes under write load, restored twice",
        |run| -> ScenarioFuture<'_> { Box::pin(steps(run)) },
    );
    let machines = scenario.topology.machines.iter_mut();
    for service in machines.flat_map(|machine| &mut machine.services) {
        let settings = ELECTION_MS.map(|(key, value)| (key.to_owned(), value.to_owned()));
        service.environment.extend(settings);
    }
    scenario
}

async fn steps(run: &Run) -> Outcome {
    let cluster = &Cluster::new(&run.lab);
    cluster
        .wait_for_leader(&cluster.names(), AGREE_TIMEOUT)
        .await?;
    let step = run.step("a checkpoint is taken during writes to all nodes", async {
        for name in cluster.names() {
            cluster.machine(name).succeed(WRITER).await?;
        }
        acknowledged_more(cluster, &BTreeMap::new()).await?;
        let before = cluster
            .wait_for_leader(&cluster.names(), AGREE_TIMEOUT)
            .await?;
        run.lab.checkpoint(CHECKPOINT).await?;
        Ok(before)
    });
    let before = step.await?;
    run.step(
        "the parent continues and keeps every acknowledged write",
        check(run, cluster),
    )
    .await?;
    for number in 1..=RESTORES {
        let step = format!("restore {number} of {RESTORES}: nothing missing, nothing duplicated");
        run.step(&step, async {
            run.lab.restore(CHECKPOINT, WallClock::Now).await?;
            let after = cluster
                .wait_for_leader(&cluster.names(), AGREE_TIMEOUT)
                .await?;
            before.check_same_leader(&after, "a restore")?;
            check(run, cluster).await
        })
        .await?;
    }
    Ok(())
}

/// Waits for more writes, stops the writers, and checks that each node lists all acknowledged jobs.
async fn check(run: &Run, cluster: &Cluster<'_>) -> Outcome {
    let counts = counts(cluster).await?;
    acknowledged_more(cluster, &counts).await?;
    let mut acknowledged = Vec::new();
    for name in cluster.names() {
        let node = cluster.machine(name);
        node.succeed("touch /tmp/stop").await?;
        let stopping = node.wait_until_succeeds("test -e /tmp/stopped", WRITES_TIMEOUT);
        in_time(&run.lab, stopping).await?;
        let output = node.succeed("cat /tmp/acknowledged").await?;
        acknowledged.extend(output.lines().map(str::to_owned));
    }
    cluster
        .wait_for_leader(&cluster.names(), AGREE_TIMEOUT)
        .await?;
    for name in cluster.names() {
        let listed = cluster.read_jobs(name).await?;
        let mut times: BTreeMap<&str, usize> = BTreeMap::new();
        for url in &listed {
            *times.entry(url).or_default() += 1;
        }
        let missing: Vec<_> = acknowledged
            .iter()
            .filter(|url| !times.contains_key(url.as_str()))
            .collect();
        let doubled: Vec<_> = times.iter().filter(|(_, times)| **times > 1).collect();
        ensure!(
            missing.is_empty() && doubled.is_empty(),
            "{name} lists {} jobs; {} were acknowledged; missing: {}; duplicated: {}",
            listed.len(),
            acknowledged.len(),
            mvm_text::listed(missing),
            mvm_text::listed(doubled.iter().map(|(url, _)| url))
        );
    }
    run.note(format!(
        "{} writes acknowledged, {} of them before the writers continued",
        acknowledged.len(),
        counts.values().sum::<usize>()
    ));
    Ok(())
}

/// Waits until each node has acknowledged more writes than `than`.
async fn acknowledged_more(cluster: &Cluster<'_>, than: &BTreeMap<String, usize>) -> Outcome {
    for name in cluster.names() {
        let enough = than.get(name).copied().unwrap_or_default() + WRITES;
        let command = format!("test $(wc -l < /tmp/acknowledged) -ge {enough}");
        let node = cluster.machine(name);
        in_time(
            cluster.lab,
            node.wait_until_succeeds(&command, WRITES_TIMEOUT),
        )
        .await?;
    }
    Ok(())
}

/// Returns the number of writes that each node has acknowledged.
async fn counts(cluster: &Cluster<'_>) -> Outcome<BTreeMap<String, usize>> {
    let mut counts = BTreeMap::new();
    for name in cluster.names() {
        let output = cluster
            .machine(name)
            .succeed("wc -l < /tmp/acknowledged")
            .await?;
        let count = output.trim().parse();
        let count =
            count.map_err(|_| Failure::broken(format!("{} is not a count", quoted(&output))))?;
        counts.insert(name.to_owned(), count);
    }
    Ok(counts)
}
