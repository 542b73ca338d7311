//! What can be wrong with a machine on purpose, on one that is started as seldom as can be: its clock, its processor, its
//! memory, its processes, and that it stands still.
//!
//! What a green run does not prove: how exact a drift or a share of a processor is. The bounds are wide, since hosts are busy.

use std::{
    collections::BTreeSet,
    path::Path,
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, Instant},
};

use mvm_lab_core::{
    checkpoint::WallClock,
    ensure,
    fault::{Fault, FaultError, FaultId, NetworkFault},
    node::{Node, NodeError},
    scenario::{Outcome, Run},
    wait::Seen,
};
use mvm_topology::{MemoryPlan, ServiceSpec, ServiceStart, Topology};

use crate::support::{ALLOWED, check, two_machines};

/// What a clock may be off by that is right: on a busy host it takes a moment to set it, and a machine may stand still.
const TOLERANCE_SECONDS: f64 = 5.0;
/// How long a machine stands still, and how long it is watched.
const WHILE: Duration = Duration::from_secs(1);
/// Of `/proc/PID/stat`.
const TICKS_PER_SECOND: f64 = 100.0;

fn topology() -> Topology {
    let mut topology = two_machines(MemoryPlan::Own);
    topology.machines.truncate(1);
    let busy = ServiceSpec::new("busy", ["sh", "-c", "while :; do :; done"]);
    topology.machines[0].services = vec![ServiceSpec {
        start: ServiceStart::WhenAsked,
        ..busy
    }];
    topology
}

async fn expect_ahead(node: &Node, expected: f64, when: &str) -> Outcome {
    let ahead = node.clock().offset().await?;
    ensure!(
        (ahead - expected).abs() < TOLERANCE_SECONDS,
        "{when}, the clock is {ahead} s ahead, not {expected} s"
    );
    Ok(())
}

fn expect_impossible(done: Result<(), NodeError>) -> Outcome {
    ensure!(
        matches!(done, Err(NodeError::Impossible { .. })),
        "it was done: {done:?}"
    );
    Ok(())
}

fn expect_off(done: Result<(), NodeError>) -> Outcome {
    ensure!(matches!(done, Err(NodeError::Off { .. })), "{done:?}");
    Ok(())
}

/// A clock stays as wrong as it is whatever becomes of its machine.
async fn clocks_stay_wrong(run: &Run) -> Outcome {
    let node = run.node("node1");
    node.clock().jump(-100.0).await?;
    run.lab.checkpoint("behind").await?;
    expect_ahead(node, -100.0, "after a checkpoint").await?;
    node.clock().clear().await?;
    expect_ahead(node, 0.0, "put right").await?;
    run.lab.restore("behind", WallClock::Now).await?;
    expect_ahead(node, -100.0, "after a restore").await?;

    let guard = node.guard();
    node.clock().jump(50.0).await?;
    expect_ahead(node, -50.0, "with a guard").await?;
    node.crash().await;
    expect_off(node.clock().jump(1.0).await)?;
    expect_off(node.hang().await)?;
    expect_off(node.cpu(0.5).await)?;
    guard.put_back().await?;
    node.start().await?;
    expect_ahead(node, -100.0, "after a restart").await?;
    node.clock().clear().await?;
    Ok(())
}

async fn faults_keep_their_ids_in_a_checkpoint(run: &Run) -> Outcome {
    let (lab, node) = (&run.lab, run.node("node1"));
    let jump = |seconds| Fault::ClockJump {
        machine: "node1".to_owned(),
        seconds,
    };
    let in_force = || Vec::from_iter(lab.faults().into_iter().map(|injected| injected.id));
    let (first, second) = (
        lab.inject(jump(100.0)).await?,
        lab.inject(jump(1000.0)).await?,
    );
    lab.checkpoint("both").await?;
    lab.revert(second).await?;
    let third = lab.inject(jump(50.0)).await?;
    ensure!(in_force() == [first, third], "{:?}", lab.faults());
    lab.restore("both", WallClock::Now).await?;
    ensure!(in_force() == [first, second], "{:?}", lab.faults());
    lab.revert(first).await?;
    lab.revert(third).await?;
    expect_ahead(node, 1000.0, "with the second jump alone").await?;
    lab.revert(second).await?;

    let unknown = lab.revert(FaultId(u64::MAX)).await;
    ensure!(
        matches!(unknown, Err(FaultError::UnknownId(_))),
        "{unknown:?}"
    );
    let alone = lab.inject(NetworkFault::Halves).await;
    ensure!(matches!(alone, Err(FaultError::Network(_))), "{alone:?}");
    expect_impossible(lab.power_loss(&[]).await)?;
    ensure!(in_force().is_empty(), "{:?}", lab.faults());
    Ok(())
}

async fn clocks_jump_and_drift(node: &Node) -> Outcome {
    node.clock()
        .strobe(100.0, Duration::from_millis(20))
        .await?;
    let deadline = Instant::now() + ALLOWED;
    let mut seen = BTreeSet::new();
    while seen.len() < 2 {
        ensure!(Instant::now() < deadline, "it is always {seen:?}");
        seen.insert((node.clock().offset().await? / 100.0).round() as i64);
    }
    ensure!(seen == BTreeSet::from([0, 1]), "it was {seen:?}");
    node.clock().clear().await?;
    expect_ahead(node, 0.0, "after a strobe").await?;

    node.clock().drift(100_000.0).await?;
    while node.clock().offset().await? < 0.03 {
        ensure!(Instant::now() < deadline, "it does not drift");
    }
    node.clock().clear().await?;
    for seconds in [f64::NAN, -1e10] {
        expect_impossible(node.clock().jump(seconds).await)?;
    }
    expect_impossible(node.clock().drift(200_000.0).await)?;
    expect_ahead(node, 0.0, "after what cannot be").await
}

/// Time goes on in a machine that hangs, and not in one that is paused.
async fn time_goes_on_or_not(node: &Node) -> Outcome {
    node.hang().await?;
    let asked = node.clock().offset().await;
    ensure!(matches!(asked, Err(NodeError::Hanging { .. })), "{asked:?}");
    tokio::time::sleep(WHILE).await;
    node.resume().await?;
    let (hung, half) = (node.clock().offset().await?, WHILE.as_secs_f64() / 2.0);
    node.pause().await?;
    tokio::time::sleep(WHILE).await;
    node.resume().await?;
    let paused = node.clock().offset().await?;
    ensure!(
        hung > -half && paused < -half,
        "the clock is {hung} s ahead after it hung, and {paused} s after a pause"
    );
    node.clock().clear().await?;
    Ok(())
}

/// The processor time that a process has used, in seconds.
fn processor_seconds(pid: u32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let fields = stat.rsplit_once(')').unwrap().1.split_ascii_whitespace();
    let ticks: f64 = fields
        .skip(11)
        .take(2)
        .map(|field| field.parse::<f64>().unwrap())
        .sum();
    ticks / TICKS_PER_SECOND
}

async fn a_busy_machine_gets_its_share(node: &Node) -> Outcome {
    let pid = node.pid().await?;
    node.start_service("busy").await?;
    node.cpu(0.1).await?;
    let (began, before) = (Instant::now(), processor_seconds(pid));
    tokio::time::sleep(WHILE).await;
    let share = (processor_seconds(pid) - before) / began.elapsed().as_secs_f64();
    ensure!(share < 0.3, "it had {share} of a processor, not 0.1");

    node.cpu(1.0).await?;
    let before = processor_seconds(pid);
    while processor_seconds(pid) - before < 0.3 {
        ensure!(began.elapsed() < ALLOWED, "it is not busy");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    for limit in [0.0, 1.5, f64::NAN] {
        expect_impossible(node.cpu(limit).await)?;
    }
    Ok(())
}

async fn a_killed_service_can_be_restarted(node: &Node) -> Outcome {
    let state = "ps -o stat,args | grep '[w]hile :' | cut -c 1";
    ensure!(node.stop_process("busy").await? == 1, "more were stopped");
    node.succeed(&format!("{state} | grep T")).await?;
    node.continue_process("busy").await?;
    node.succeed(&format!("{state} | grep R")).await?;
    expect_impossible(node.continue_process("busy").await)?;
    let killed = node.kill("sh").await?;
    ensure!(killed == 1, "{killed} were killed");
    let ended = || async {
        match node.service_ended("busy").await {
            Some(how) => Seen::Done(how),
            None => Seen::NotYet("it runs".to_owned()),
        }
    };
    let how = node.wait_for("the end of service busy", ALLOWED, ended);
    let how = how.await?;
    ensure!(how.contains("signal 9"), "it ended with {how}");
    node.restart_service("busy").await?;
    let ended = node.service_ended("busy").await;
    ensure!(ended.is_none(), "it ended again: {ended:?}");
    node.kill_service("busy").await?;
    Ok(())
}

async fn spare_mib(node: &Node) -> Outcome<u32> {
    let told = node
        .succeed("awk '/MemAvailable/ { print $2 }' /proc/meminfo")
        .await?;
    Ok(told.trim().parse::<u32>().unwrap_or_default() / 1024)
}

async fn memory_is_short_until_it_is_given_back(node: &Node) -> Outcome {
    let before = spare_mib(node).await?;
    node.memory_pressure(32).await?;
    let held = spare_mib(node).await?;
    ensure!(held + 24 < before, "{before} MiB were spare, {held} are");
    expect_impossible(node.memory_pressure(4096).await)?;
    node.memory_pressure(0).await?;
    let after = spare_mib(node).await?;
    ensure!(after + 24 > before, "{before} MiB were spare, {after} are");
    Ok(())
}

/// The QEMU that was stopped when its run ended.
static STOPPED: AtomicU32 = AtomicU32::new(0);

async fn steps(run: &Run) -> Outcome {
    run.start_all().await?;
    let node = run.node("node1");
    expect_ahead(node, 0.0, "at first").await?;
    clocks_stay_wrong(run).await?;
    faults_keep_their_ids_in_a_checkpoint(run).await?;
    clocks_jump_and_drift(node).await?;
    time_goes_on_or_not(node).await?;
    a_busy_machine_gets_its_share(node).await?;
    a_killed_service_can_be_restarted(node).await?;
    memory_is_short_until_it_is_given_back(node).await?;
    STOPPED.store(node.pid().await?, Ordering::Relaxed);
    Ok(node.hang().await?)
}

#[test]
fn a_machine_can_go_wrong_and_be_put_right() {
    let warnings = check("faults", topology(), |run| Box::pin(steps(run)));
    assert_eq!(warnings, [""; 0]);
    let pid = STOPPED.load(Ordering::Relaxed);
    assert!(
        !Path::new(&format!("/proc/{pid}")).exists(),
        "a stopped QEMU outlived its run"
    );
}
