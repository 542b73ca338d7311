//! `steal`: all jobs are submitted to a node without slots, and the other two run them.
//!
//! First a follower and then the leader crashes while running jobs, and the survivor takes them
//! over. Wall clocks jump between the two crashes.

use std::{
    collections::BTreeMap,
    path::Path,
    time::{Duration, Instant},
};

use mvm_lab_core::{
    ensure,
    scenario::{Failure, Outcome, Run, Scenario, ScenarioFuture},
    wait::ProbeResult,
};
use mvm_queue_check::{Action, Ask, Class, Consistency, Ends, JobSeen, Plan, Rules, Told};
use mvm_text::listed;
use mvm_verdict::Code;
use serde_json::{Value, json};

use super::{
    clock,
    cluster_nodes::{AGREE_TIMEOUT, Cluster, FORM_TIMEOUT, LEASE, SLOTS, three_with_workers},
    deadline::{Timing, in_time, timed},
    recorder::ClusterRecorder,
    services::SERVICE,
};

/// The node that receives all submissions.
const SUBMIT_NODE: &str = "node1";
/// The nodes that run jobs.
const WORKER_NODES: [&str; 2] = ["node2", "node3"];
/// The duration of jobs that must still be running during a crash or the clock jumps.
const LONG: Duration = Duration::from_secs(10);
const _: () = assert!(LONG.as_secs() > clock::JUMPS_DURATION.as_secs());
const SHORT: Duration = Duration::from_secs(1);
/// The time allowed to detect expired leases and reclaim their jobs. Each lease expires separately,
/// which takes a second or more when two emulated guests share a CPU.
const TAKEOVER_MARGIN: Duration = Duration::from_secs(8);
/// Only a hang takes this long.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// The file to which each job appends a line when it starts and when it finishes.
const EFFECTS: &str = "/data/effects";

pub(super) fn scenario(program: &Path) -> Scenario {
    three_with_workers(
        program,
        "steal",
        "all jobs on a node that runs none: others run them, a follower and a leader die in mid-job, clocks jump, each completes once",
        |run| -> ScenarioFuture<'_> { Box::pin(steps(run)) },
    )
}

async fn steps(run: &Run) -> Outcome {
    let cluster = &Cluster::new(&run.lab);
    let recorder = &ClusterRecorder::new(run, cluster);
    cluster
        .wait_for_leader(&cluster.names(), AGREE_TIMEOUT)
        .await?;
    // The nodes' own workers do the work.
    let no_clients = Plan {
        seed: recorder.seed(),
        nodes: 3,
        submitters: 0,
        jobs_each: 0,
        until_calm: true,
        shared_jobs: 0,
        workers: 0,
        pace: SHORT,
        lease: LEASE,
        misbehave: false,
        reads_one_in: 0,
    };
    let rules = Rules {
        lease: None,
        ends: Ends::Completed,
    };
    recorder
        .during(&no_clients, rules, run_and_check(recorder))
        .await?;
    Ok(())
}

async fn run_and_check(recorder: &ClusterRecorder<'_>) -> Outcome {
    let run = recorder.run;
    let (result, timing) = timed(&run.lab, run_jobs(recorder)).await;
    result?;
    run.step("each job was done once", done_once(recorder, &timing))
        .await
}

async fn run_jobs(recorder: &ClusterRecorder<'_>) -> Outcome {
    let (run, cluster) = (recorder.run, recorder.cluster);
    run.step(
        "node1, which has no slots, takes jobs; a follower that runs them dies: the other takes them over",
        async {
            let view = cluster.wait_for_leader(&cluster.names(), AGREE_TIMEOUT).await?;
            let is_follower = |name: &&&str| view.leader.as_deref() != Some(**name);
            let follower = WORKER_NODES.iter().find(is_follower);
            crash_during_jobs(recorder, follower.unwrap_or(&WORKER_NODES[0]), Role::Follower).await
        },
    )
    .await?;
    run.step(
        "wall clocks jump an hour forward and back while jobs run: no job is lost, duplicated or late",
        clocks_jump(recorder),
    )
    .await?;
    run.step(
        "the leader, which runs jobs, dies, while clocks are hours apart: the other takes them over",
        async {
            let leader = elect_worker_node(recorder).await?;
            crash_during_jobs(recorder, &leader, Role::Leader).await
        },
    )
    .await?;
    run.step("both nodes run the remaining jobs", async {
        submit(recorder, "short", 2 * SLOTS, SHORT).await?;
        all_complete(recorder).await?;
        run.note(format!(
            "jobs by node: {}",
            describe_holders(&holders(recorder).await?)
        ));
        Ok(())
    })
    .await
}

/// Checks that clock jumps restart no job, as they would if leases used the wall clock.
async fn clocks_jump(recorder: &ClusterRecorder<'_>) -> Outcome {
    let running = async {
        submit(recorder, "clock", SLOTS, LONG).await?;
        recorder
            .cluster
            .until("all jobs run", AGREE_TIMEOUT, || {
                all_of(recorder, "clock", "in_progress")
            })
            .await?;
        clock::jumps(recorder).await?;
        all_complete(recorder).await
    };
    let (result, timing) = timed(&recorder.run.lab, running).await;
    result?;
    let lines = effects(recorder).await?;
    let begun = |number| lines.get(&format!("begun clock-{number}")).copied();
    if (0..SLOTS).any(|number| begun(number) != Some(1)) {
        return Err(timing.missed(format!("a job started more than once: {}", tally(&lines))));
    }
    Ok(())
}

/// The role of the node that crashes.
#[derive(Clone, Copy, Debug)]
enum Role {
    Follower,
    Leader,
}

impl Role {
    const fn description(self) -> &'static str {
        match self {
            Self::Follower => "a follower",
            Self::Leader => "the leader",
        }
    }
}

/// Forces an election unless one of the worker nodes already leads. Returns the leader.
async fn elect_worker_node(recorder: &ClusterRecorder<'_>) -> Outcome<String> {
    let cluster = recorder.cluster;
    let view = cluster
        .wait_for_leader(&cluster.names(), AGREE_TIMEOUT)
        .await?;
    if let Some(leader) = view.leader.filter(|leader| leader != SUBMIT_NODE) {
        return Ok(leader);
    }
    recorder.record_fault(format!(
        "{SUBMIT_NODE}, which leads, has its process killed"
    ));
    cluster.machine(SUBMIT_NODE).kill_service(SERVICE).await?;
    let view = cluster
        .wait_for_leader(&WORKER_NODES, AGREE_TIMEOUT)
        .await?;
    cluster.machine(SUBMIT_NODE).start_service(SERVICE).await?;
    cluster
        .wait_for_leader(&cluster.names(), FORM_TIMEOUT)
        .await?;
    view.leader
        .ok_or_else(|| Failure::broken("no node leads after an election"))
}

/// Crashes a node while it runs a batch of jobs, waits for the takeover, and restarts the node.
async fn crash_during_jobs(recorder: &ClusterRecorder<'_>, victim: &str, role: Role) -> Outcome {
    let cluster = recorder.cluster;
    let [one, other] = WORKER_NODES;
    let survivor = if victim == one { other } else { one };
    // Keep the survivor's slots free, so that the takeover does not wait for its own jobs.
    cluster.drain(&[survivor], true).await?;
    let name = match role {
        Role::Follower => format!("of-{victim}-follower"),
        Role::Leader => format!("of-{victim}-leader"),
    };
    submit(recorder, &name, SLOTS, LONG).await?;
    let running = format!("all jobs run on {victim}");
    cluster
        .until(&running, AGREE_TIMEOUT, || {
            all_on(recorder, &name, victim, &["in_progress"])
        })
        .await?;
    cluster.drain(&[survivor], false).await?;
    recorder.record_fault(format!("{victim} crashes"));
    let began = Instant::now();
    cluster.machine(victim).crash().await;
    let election = match role {
        Role::Follower => Duration::ZERO,
        // The new leader restarts all leases, so the election adds to the limit.
        Role::Leader => {
            cluster
                .wait_for_leader(&cluster.others(victim), AGREE_TIMEOUT)
                .await?;
            began.elapsed()
        }
    };
    let taken_over = format!("the jobs of {victim} are on {survivor}");
    cluster
        .until(&taken_over, TAKEOVER_TIMEOUT, || {
            all_on(
                recorder,
                &name,
                survivor,
                &["claimed", "in_progress", "completed"],
            )
        })
        .await?;
    let (took, limit) = (began.elapsed(), election + LEASE + TAKEOVER_MARGIN);
    recorder.run.note(format!(
        "{victim} crashed, {}; its jobs ran on {survivor} {:.1} s later; the limit is {:.1} s, including an election of {:.1} s",
        role.description(),
        took.as_secs_f64(),
        limit.as_secs_f64(),
        election.as_secs_f64()
    ));
    if took > limit {
        // A stalled host could also explain the delay.
        let message = format!(
            "the jobs of {victim}, {}, ran elsewhere after {:.1} s; the limit is {:.1} s",
            role.description(),
            took.as_secs_f64(),
            limit.as_secs_f64()
        );
        return Err(Failure::new(Code::Unchecked, message));
    }
    cluster.machine(victim).start().await?;
    cluster
        .wait_for_leader(&cluster.names(), FORM_TIMEOUT)
        .await?;
    all_complete(recorder).await?;
    Ok(())
}

/// Returns a job that records its start and its end in [`EFFECTS`].
fn job(key: &str, lasts: Duration) -> Value {
    let seconds = lasts.as_secs();
    // `sync` preserves the lines if the machine crashes later.
    let script =
        format!("echo begun $JOB >> {EFFECTS}; sleep {seconds}; echo done $JOB >> {EFFECTS}; sync");
    json!({
        "kind": "process",
        "payload": { "script": script, "environment": { "JOB": key } },
        // A busy host may have workers miss their leases more than once.
        "losses_max": 100,
    })
}

/// Checks that each node with slots runs a command that was submitted to the node without any.
pub(super) async fn each_worker_steals(cluster: &Cluster<'_>) -> Outcome {
    for worker in WORKER_NODES {
        let others = cluster.others(worker);
        cluster.drain(&others, true).await?;
        let key = format!("for-{worker}");
        cluster
            .post(SUBMIT_NODE, "/api/v1/jobs", job(&key, Duration::ZERO), &key)
            .await?;
        let done = format!("grep -sx 'done {key}' {EFFECTS}");
        let done = cluster
            .machine(worker)
            .wait_until_succeeds(&done, AGREE_TIMEOUT);
        in_time(cluster.lab, done).await?;
        cluster.drain(&others, false).await?;
    }
    Ok(())
}

async fn submit(
    recorder: &ClusterRecorder<'_>,
    name: &str,
    count: usize,
    lasts: Duration,
) -> Outcome {
    for number in 0..count {
        let key = format!("{name}-{number}");
        let spec = job(&key, lasts);
        let ask = Ask {
            node: recorder.node(SUBMIT_NODE),
            request: key.clone(),
            action: Action::Submit { key, spec },
        };
        // On a busy host an answer may come too late. The same request adds no second job.
        let takes = format!("{SUBMIT_NODE} takes a job");
        let taken = recorder.cluster.until(&takes, AGREE_TIMEOUT, || async {
            match recorder.ask("submitter", ask.clone()).await {
                response if response.class() == Class::Acknowledged => ProbeResult::Done(()),
                response => ProbeResult::NotYet(response.to_string()),
            }
        });
        taken.await?;
    }
    Ok(())
}

async fn list(
    recorder: &ClusterRecorder<'_>,
    consistency: Consistency,
) -> Result<Vec<JobSeen>, String> {
    let ask = Ask {
        node: recorder.node(SUBMIT_NODE),
        request: "observer".to_owned(),
        action: Action::List { consistency },
    };
    match recorder.observe(&ask).await {
        Told::Listed { jobs } => Ok(jobs),
        other => Err(other.to_string()),
    }
}

/// Lists all jobs by a linearizable read, which is repeated if it is refused.
async fn read_jobs(recorder: &ClusterRecorder<'_>) -> Outcome<Vec<JobSeen>> {
    let jobs = recorder.cluster.until("all jobs", AGREE_TIMEOUT, || async {
        let jobs = list(recorder, Consistency::Linearizable).await;
        jobs.map_or_else(ProbeResult::NotYet, ProbeResult::Done)
    });
    jobs.await
}

async fn all_complete(recorder: &ClusterRecorder<'_>) -> Outcome {
    let (cluster, probe) = (recorder.cluster, || all_of(recorder, "", "completed"));
    cluster
        .until("all jobs complete", AGREE_TIMEOUT, probe)
        .await
}

/// Whether all jobs of a batch are in a state.
async fn all_of(recorder: &ClusterRecorder<'_>, batch: &str, state: &str) -> ProbeResult<()> {
    let jobs = match list(recorder, Consistency::Linearizable).await {
        Ok(jobs) => jobs.into_iter().filter(|job| job.key.starts_with(batch)),
        Err(seen) => return ProbeResult::NotYet(seen),
    };
    let others: Vec<JobSeen> = jobs.filter(|job| job.state != state).collect();
    if others.is_empty() {
        ProbeResult::Done(())
    } else {
        ProbeResult::NotYet(listed(
            others
                .iter()
                .map(|job| format!("{} is {}", job.key, job.state)),
        ))
    }
}

/// Checks whether all jobs of a batch are on `node`. Uses a local read, which needs no leader.
async fn all_on(
    recorder: &ClusterRecorder<'_>,
    batch: &str,
    node: &str,
    states: &[&str],
) -> ProbeResult<()> {
    let jobs = match list(recorder, Consistency::Local).await {
        Ok(jobs) => jobs.into_iter().filter(|job| job.key.starts_with(batch)),
        Err(seen) => return ProbeResult::NotYet(seen),
    };
    let jobs: Vec<JobSeen> = jobs.collect();
    let there = |job: &&JobSeen| {
        job.claimed_by.as_deref() == Some(node) && states.contains(&job.state.as_str())
    };
    match jobs.iter().filter(there).count() {
        SLOTS => ProbeResult::Done(()),
        count => ProbeResult::NotYet(format!("{count} of {} jobs are on {node}", jobs.len())),
    }
}

/// Counts the jobs by the node that last claimed them.
async fn holders(recorder: &ClusterRecorder<'_>) -> Outcome<BTreeMap<String, usize>> {
    let mut holders = BTreeMap::new();
    for job in read_jobs(recorder).await? {
        let holder = job.claimed_by.unwrap_or_else(|| "unclaimed".to_owned());
        *holders.entry(holder).or_default() += 1;
    }
    Ok(holders)
}

fn describe_holders(holders: &BTreeMap<String, usize>) -> String {
    let each = holders.iter().map(|(node, jobs)| format!("{node} {jobs}"));
    each.collect::<Vec<_>>().join(", ")
}

/// The lines of [`effects`] with their counts, for a message.
fn tally(lines: &BTreeMap<String, usize>) -> String {
    listed(
        lines
            .iter()
            .map(|(line, count)| format!("{line} ({count})")),
    )
}

/// Checks that each job finished exactly once. It may have started again after a crash.
async fn done_once(recorder: &ClusterRecorder<'_>, timing: &Timing) -> Outcome {
    let lines = effects(recorder).await?;
    for job in read_jobs(recorder).await? {
        let done = *lines.get(&format!("done {}", job.key)).unwrap_or(&0);
        let message = format!("{} was done {done} times: {}", job.key, tally(&lines));
        ensure!(done > 0, "{message}");
        // A job runs again if its worker is too late to renew the lease.
        if done > 1 {
            return Err(timing.missed(message));
        }
    }
    Ok(())
}

/// Counts the occurrences of each line in [`EFFECTS`] across all machines.
async fn effects(recorder: &ClusterRecorder<'_>) -> Outcome<BTreeMap<String, usize>> {
    let mut lines: BTreeMap<String, usize> = BTreeMap::new();
    for name in recorder.cluster.names() {
        let command = format!("cat {EFFECTS} 2> /dev/null || true");
        let response = recorder.cluster.machine(name).succeed(&command).await?;
        for line in response.lines() {
            *lines.entry(line.to_owned()).or_default() += 1;
        }
    }
    Ok(lines)
}
