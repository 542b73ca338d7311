//! Three nodes and 30 workers run 10,000 jobs, while nodes and workers are killed.
//!
//! `MVM_FLEET_JOBS` sets another number of jobs. A passing run says nothing about partitions or
//! power failures, nor about the order between a job's two streams.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, stream};
use mvm_client::{Chunk, Client, Options, Token};
use mvm_queue_core::{Attempt, AttemptOutcome, JobId, JobSpec, Stream};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::team::{Process, Team, wait};
use crate::http::insist;

const NODES: usize = 3;
const WORKERS: usize = 30;
/// Each round submits this many jobs, and kills one node and some workers.
const ROUND_JOBS: usize = 250;
const ROUND_VICTIMS: usize = 3;

#[test]
#[ignore = "runs 10,000 jobs, for several minutes"]
fn every_acknowledged_job_ends_with_its_exact_log() {
    let count = std::env::var("MVM_FLEET_JOBS").map_or(10_000, |count| count.parse().unwrap());
    let (began, rounds) = (Instant::now(), usize::div_ceil(count, ROUND_JOBS));
    let mut fleet = Fleet::start();
    let jobs = Vec::from_iter((0..rounds).flat_map(|round| fleet.run_round(round)));
    for node in 0..NODES {
        fleet.wait_for_completed(node, jobs.len());
        assert_eq!(fleet.read(node, "stats?")["total"], jobs.len());
    }
    let elapsed = began.elapsed();

    let checked = jobs.iter().enumerate();
    let attempts = Vec::from_iter(checked.flat_map(|(number, job)| fleet.check(number, job)));
    let workers = BTreeSet::from_iter(attempts.iter().map(|attempt| &attempt.worker)).len();
    let starts = attempts.iter().filter_map(|attempt| attempt.started_at_ms);
    let lost = starts.count() - jobs.len();
    println!(
        "{} jobs on {workers} workers in {elapsed:.0?}; {rounds} nodes and {} workers killed; \
         {lost} running attempts lost",
        jobs.len(),
        rounds * ROUND_VICTIMS
    );
    assert!(lost > 0, "no fault hit a job");
    assert_eq!(workers, WORKERS);
}

/// Returns a job, and its standard output and error. Some jobs need several requests for their
/// output, and some last long enough to be killed in the middle of it.
fn workload(number: usize) -> (JobSpec, [String; 2]) {
    let lines = if number.is_multiple_of(50) {
        20_000
    } else {
        number % 20
    };
    let pause = if number.is_multiple_of(7) {
        "sleep 2"
    } else {
        ":"
    };
    let script = format!(
        "echo begin {number}; echo warning {number} >&2; seq {lines}; {pause}; \
         echo error >&2; printf 'end {number}'"
    );
    let mut spec = JobSpec::new("process", json!({"script": script}));
    spec.losses_max = 20;
    let middle = String::from_iter((1..=lines).map(|line| line.to_string() + "\n"));
    let stdout = format!("begin {number}\n{middle}end {number}");
    (spec, [stdout, format!("warning {number}\nerror\n")])
}

struct Fleet {
    workers: Vec<Process>,
    worker_token: String,
    addresses: Vec<SocketAddr>,
    client: Client,
    runtime: Runtime,
    team: Team,
}

impl Fleet {
    fn start() -> Self {
        let team = Team::start(NODES, "rate_limit_per_s = 0");
        let urls = team.server.split(',');
        let mut options = Options::new(urls.clone().map(|url| url.parse().unwrap()).collect());
        options.token = Some(Token::new(&team.admin).unwrap());
        options.deadline = Duration::from_secs(120);
        let runtime = Runtime::new().unwrap();
        let mut fleet = Self {
            workers: Vec::new(),
            worker_token: team.token("fleet", &["--scope", "worker"]),
            addresses: urls
                .map(|url| url.trim_start_matches("http://").parse().unwrap())
                .collect(),
            client: runtime.block_on(async { Client::new(options).unwrap() }),
            runtime,
            team,
        };
        fleet.workers = (0..WORKERS).map(|index| fleet.worker(index)).collect();
        for worker in &fleet.workers {
            worker.wait_for_log("connected");
        }
        fleet
    }

    /// Starts a worker. Workers begin at different nodes.
    fn worker(&self, index: usize) -> Process {
        let mut urls = Vec::from_iter(self.team.server.split(','));
        urls.rotate_left(index % NODES);
        let flags = ["--slots", "2", "--server", &urls.join(",")];
        self.team
            .worker_as(&self.worker_token, &format!("worker{index}"), &flags)
    }

    /// Kills processes while jobs are submitted and run. Returns the acknowledged jobs in order.
    fn run_round(&mut self, round: usize) -> Vec<JobId> {
        let leader = wait("a leader", || {
            let cluster = self.runtime.block_on(self.client.cluster()).unwrap();
            cluster.leader.ok_or(format!("{cluster:?}"))
        });
        // Every second round kills the leader.
        let victim = (leader as usize - 1 + round % 2) % NODES;
        let survivor = (victim + 1) % NODES;
        let (first, client) = (round * ROUND_JOBS, self.client.clone());
        let submissions = stream::iter(first..first + ROUND_JOBS).map(move |number| {
            let client = client.clone();
            async move { client.submit(&workload(number).0).await.unwrap().id }
        });
        let submitting = self.runtime.spawn(submissions.buffered(8).collect());
        wait("submissions", || match self.read(survivor, "stats?") {
            stats if stats["total"].as_u64() > Some((first + ROUND_JOBS / 3) as u64) => Ok(()),
            stats => Err(stats.to_string()),
        });
        drop(self.team.nodes.remove(victim));
        self.wait_for_completed(survivor, first + ROUND_JOBS / 3);
        for turn in 0..ROUND_VICTIMS {
            let index = (round * ROUND_VICTIMS + turn) % WORKERS;
            drop(self.workers.remove(index));
            self.workers.insert(index, self.worker(index));
        }
        self.team.nodes.insert(victim, self.team.node(victim));
        self.team.wait_until_healthy();
        self.runtime.block_on(submitting).unwrap()
    }

    /// Fails if the cluster makes no progress for a long time.
    fn wait_for_completed(&self, node: usize, count: usize) {
        let mut completed = 0;
        while completed < count as u64 {
            completed = wait("another completed job", || {
                let stats = self.read(node, "stats?");
                let now = stats["counts"]["completed"].as_u64();
                now.filter(|now| *now > completed).ok_or(stats.to_string())
            });
        }
    }

    /// Reads from one node's own replica. `path` ends with `?` or `&`.
    fn read(&self, node: usize, path: &str) -> Value {
        let path = format!("/api/v1/{path}consistency=local");
        let token = format!("Bearer {}", self.team.admin);
        insist(
            self.addresses[node],
            "GET",
            &path,
            &[("authorization", &token)],
            "",
        )
        .unwrap()
        .json()
    }

    /// Checks a job's attempts and their logs, and returns the attempts.
    fn check(&self, number: usize, job: &JobId) -> Vec<Attempt> {
        let (_, expected) = workload(number);
        let attempts = self.runtime.block_on(self.client.attempts(job)).unwrap();
        let (last, earlier) = attempts.split_last().unwrap();
        assert_eq!(last.outcome, Some(AttemptOutcome::Succeeded), "{job}");
        for node in 0..NODES {
            assert_eq!(self.log(node, job, last), expected, "{job}, node {node}");
        }
        for attempt in earlier {
            assert_eq!(attempt.outcome, Some(AttemptOutcome::Lost), "{job}");
            let [stdout, stderr] = self.log(number % NODES, job, attempt);
            if attempt.started_at_ms.is_none() {
                assert_eq!([stdout, stderr], ["", ""], "{job}, {attempt:?}");
                continue;
            }
            let (stderr, remark) = stderr.split_once("\n[").unwrap_or((&stderr, ""));
            assert!(
                expected[0].starts_with(&stdout)
                    && expected[1].starts_with(stderr)
                    && remark.contains("incomplete"),
                "{job}, {attempt:?}: {stdout:?}, {stderr:?}, {remark:?}"
            );
        }
        attempts
    }

    fn log(&self, node: usize, job: &JobId, attempt: &Attempt) -> [String; 2] {
        let (mut streams, mut next) = (<[String; 2]>::default(), 0);
        while next < attempt.log_next {
            let path = format!("jobs/{job}/log?attempt={}&from={next}&", attempt.token);
            let chunks: Vec<Chunk> =
                serde_json::from_value(self.read(node, &path)["chunks"].take()).unwrap();
            assert!(!chunks.is_empty(), "{path} is empty");
            for chunk in chunks {
                streams[usize::from(chunk.stream == Stream::Stderr)] += &chunk.text;
                next = chunk.number + 1;
            }
        }
        streams
    }
}
