//! Machines of a lab that come from a pool are like any others: on the network, with their disks, into checkpoints.

use std::{
    path::Path,
    sync::{Arc, Mutex},
};

use mvm_lab_core::{
    checkpoint::WallClock,
    environment::EnvironmentOptions,
    event::{Event, StartMethod},
    runner::{self, RunOptions},
    scenario::{Outcome, Run, Scenario, ScenarioFuture},
    warm,
};
use mvm_topology::MemoryPlan;
use mvm_verdict::Verdict;

use crate::support::{ALLOWED, two_machines};

async fn ping(run: &Run) -> Outcome {
    for (from, to) in [("node1", "node2"), ("node2", "node1")] {
        let command = format!("ping -c 1 -W 1 {to}");
        run.lab
            .machine(from)
            .wait_until_succeeds(&command, ALLOWED)
            .await?;
    }
    Ok(())
}

/// A command that writes a name to the disk with a file system, and to one without. What is written to that one is flushed by
/// `fsync` alone.
fn mark(name: &str) -> String {
    format!("echo {name} | tee /data/mark | dd of=/dev/vdc conv=notrunc,fsync && sync")
}

/// A command that finds a name on the disk with a file system, and on one without.
fn marked(name: &str) -> String {
    format!("grep -x {name} /data/mark && head -n 1 /dev/vdc | grep -x {name}")
}

async fn steps(run: &Run) -> Outcome {
    run.lab.start_all().await?;
    for machine in run.lab.machines() {
        machine.succeed(&mark(machine.name())).await?;
        machine.crash().await;
    }
    run.lab.start_all().await?;
    ping(run).await?;
    for machine in run.lab.machines() {
        machine.succeed(&marked(machine.name())).await?;
    }
    run.lab.checkpoint("warm").await?;
    ping(run).await?;
    run.lab.restore("warm", WallClock::Now).await?;
    ping(run).await?;
    for machine in run.lab.machines() {
        machine.succeed(&marked(machine.name())).await?;
    }
    Ok(())
}

/// Runs the scenario again and again until it begins with a full pool; returns how machines came up then.
async fn check(memory: MemoryPlan) {
    let pool = warm::pool(4).unwrap();
    let scenario = Scenario {
        name: "warm".into(),
        about: "a test".into(),
        topology: two_machines(memory),
        prepare: None,
        run: Box::new(|run| -> ScenarioFuture<'_> { Box::pin(steps(run)) }),
    };
    // What is asked for in the first run is there in a later one.
    for _ in 0..10 {
        let ways = Arc::new(Mutex::new(Vec::new()));
        let heard = Arc::clone(&ways);
        let runs = Path::new(env!("CARGO_TARGET_TMPDIR")).join("runs");
        let options = RunOptions {
            environment: EnvironmentOptions {
                warm: Some(Arc::clone(&pool)),
                ..EnvironmentOptions::default()
            },
            listeners: vec![Box::new(move |stamped| {
                if let Event::CameUp { way, .. } = &stamped.event {
                    heard.lock().unwrap().push(*way);
                }
            })],
            ..RunOptions::new(runs, ["cargo", "test"])
        };
        let report = runner::run(&scenario, options).await.unwrap();
        assert_eq!(report.verdict(), Verdict::Passed, "{}", report.conclusion);
        let ways = ways.lock().unwrap().clone();
        assert_eq!(ways.len(), 6, "{ways:?}");
        if ways[..4] == [StartMethod::Warm; 4] {
            return;
        }
    }
    panic!("machines never came from the pool");
}

#[tokio::test]
async fn machines_from_a_pool_are_like_any_others() {
    check(MemoryPlan::Shared).await;
}

#[tokio::test]
async fn so_are_those_with_memory_of_their_own() {
    check(MemoryPlan::Own).await;
}
