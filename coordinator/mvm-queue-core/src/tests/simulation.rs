//! A cluster in one thread: nodes with workers, a log that is applied in order, a leader that changes, answers that get
//! lost, workers that die or sleep over their lease, and wall clocks that jump by an hour. One seed, one run.
//!
//! Here are the nodes, the log and the leader. What happens to them, and what workers and users do, is in the modules below.

mod clients;
mod faults;
mod requests;
mod runs;
mod workers;

use std::{collections::BTreeMap, time::Duration};

use rand_pcg::{
    Pcg64Mcg,
    rand_core::{Rng, SeedableRng},
};

use self::workers::Running;
use super::{Bug, invariants::Invariants};
use crate::{
    command::{Change, Command, Expiry},
    effect::{Effect, Outcome},
    id::{FencingToken, JobId, RequestId, UnixMillis},
    keeper::{Keeper, KeeperConfig, Retention},
    model::Queue,
    query::{Answer, Query},
};

const NODES: usize = 3;
const STEP_MS: u64 = 500;
const TROUBLE_STEPS: u64 = 120;
/// Long enough for every pause, timeout, lease and repeated attempt, and for a clock that is an hour behind.
const HEALED_STEPS: u64 = 600;
const LEASE: Duration = Duration::from_secs(6);
/// 2026-11-24 00:00 UTC.
const WALL: i64 = 1_795_478_400_000;

struct Node {
    keeper: Keeper,
    wall_off: i64,
    up_at: u64,
    running: Vec<Running>,
    /// A claim whose answer did not come; it is repeated under its request id.
    claim: Option<Command>,
}

struct World {
    random: Pcg64Mcg,
    queue: Queue,
    invariants: Invariants,
    nodes: Vec<Node>,
    leader: Option<usize>,
    elected_at: u64,
    now: u64,
    /// Proposals which the log takes later, if a leader is gone or not.
    delayed: Vec<(u64, Command)>,
    waiting_submits: Vec<Command>,
    acknowledged: BTreeMap<RequestId, JobId>,
    requests: u64,
    trouble: bool,
    /// Whether each applied command is looked at.
    watched: bool,
    /// The end and the length of each lease, as its worker counts them, in milliseconds.
    promised: BTreeMap<(JobId, FencingToken), (u64, u64)>,
}

/// Each node has its own setting.
fn lease_of(node: usize) -> Duration {
    LEASE * [1, 2, 4][node] / 2
}

fn keeper_config(node: usize, lease: Duration) -> KeeperConfig {
    KeeperConfig {
        node: node as u64,
        lease,
        timeout_grace: Duration::from_secs(2),
        cancel_grace: Duration::from_secs(3),
        repeat: Duration::from_secs(2),
        retention: Some(Retention {
            keep: 1_000,
            age: None,
            every: Duration::from_secs(30),
        }),
    }
}

impl World {
    fn new(seed: u64, bug: Option<Bug>) -> Self {
        let mut queue = Queue::new();
        queue.bug = bug;
        Self {
            random: Pcg64Mcg::seed_from_u64(seed),
            queue,
            invariants: Invariants::default(),
            nodes: (0..NODES)
                .map(|node| Node {
                    keeper: Keeper::new(keeper_config(node, lease_of(node))),
                    wall_off: 0,
                    up_at: 0,
                    running: Vec::new(),
                    claim: None,
                })
                .collect(),
            leader: None,
            elected_at: 1_000,
            now: 0,
            delayed: Vec::new(),
            waiting_submits: Vec::new(),
            acknowledged: BTreeMap::new(),
            requests: 0,
            trouble: true,
            watched: true,
            promised: BTreeMap::new(),
        }
    }

    fn one_in(&mut self, times: u32) -> bool {
        self.random.next_u32().is_multiple_of(times)
    }

    fn below(&mut self, bound: u32) -> u32 {
        self.random.next_u32() % bound
    }

    fn trouble(&mut self, one_in: u32) -> bool {
        self.trouble && self.one_in(one_in)
    }

    fn is_up(&self, node: usize) -> bool {
        self.nodes[node].up_at <= self.now
    }

    fn clock(&self) -> Duration {
        Duration::from_millis(self.now)
    }

    fn wall(&self, node: usize) -> UnixMillis {
        UnixMillis(WALL + self.now.cast_signed() + self.nodes[node].wall_off)
    }

    fn command(&mut self, node: usize, change: Change) -> Command {
        self.requests += 1;
        Command {
            request: RequestId(format!("r{}", self.requests)),
            at: self.wall(node),
            change,
        }
    }

    /// The log takes a command.
    fn commit(&mut self, command: &Command) -> Result<Outcome, String> {
        if !self.watched {
            return Ok(self.queue.apply(command));
        }
        let outcome = self.invariants.apply(&mut self.queue, command)?;
        match (&command.change, &outcome) {
            (
                Change::Claim {
                    lease_ms: Some(length),
                    ..
                },
                Ok(Effect::Claimed { claims }),
            ) => {
                for claim in claims {
                    let lease = self.promised.entry((claim.job.clone(), claim.token));
                    lease.or_insert((self.now + length, *length));
                }
            }
            (Change::Renew { job, token }, Ok(_)) => {
                let lease = self.promised.entry((job.clone(), *token));
                lease.and_modify(|(end, length)| *end = self.now + *length);
            }
            (
                Change::Expire {
                    job,
                    token,
                    cause: Expiry::Lease { .. },
                },
                Ok(_),
            ) => {
                let lease = self.promised.get(&(job.clone(), *token));
                if lease.is_some_and(|(end, _)| self.now < *end) {
                    return Err(format!("the lease of {job} ended early"));
                }
            }
            _ => {}
        }
        Ok(outcome)
    }

    /// A node proposes to the leader. No outcome means that it does not know.
    fn propose(&mut self, command: &Command) -> Result<Option<Outcome>, String> {
        let Some(leader) = self.leader else {
            return Ok(None);
        };
        if self.trouble(20) {
            // Lost on the way there, or taken by the log much later.
            if self.one_in(2) {
                let at = self.now + u64::from(self.random.next_u32() % 20_000);
                self.delayed.push((at, command.clone()));
                self.nodes[leader].keeper.doubt();
            }
            return Ok(None);
        }
        let outcome = self.commit(command)?;
        let now = self.clock();
        if self.trouble(25) {
            // The leader does not know either.
            self.nodes[leader].keeper.doubt();
            return Ok(None);
        }
        self.nodes[leader].keeper.applied(command, &outcome, now);
        if self.trouble(20) {
            return Ok(None);
        }
        Ok(Some(outcome))
    }

    fn facts(&self) -> Vec<crate::query::KeeperFact> {
        match self.queue.answer(&Query::Keeper) {
            Answer::Keeper { facts } => facts,
            other => panic!("{other:?}"),
        }
    }

    fn step(&mut self) -> Result<(), String> {
        self.now += STEP_MS;
        self.misfortune();
        self.late_arrivals()?;
        self.lead()?;
        for node in 0..NODES {
            if self.is_up(node) {
                self.work(node)?;
            }
        }
        self.clients()
    }

    fn lead(&mut self) -> Result<(), String> {
        let now = self.clock();
        if self.leader.is_none() && self.now >= self.elected_at {
            let first = self.below(NODES as u32) as usize;
            let candidate = (0..NODES)
                .map(|turn| (first + turn) % NODES)
                .find(|node| self.is_up(*node));
            if let Some(node) = candidate {
                let facts = self.facts();
                self.nodes[node].keeper.elected(&facts, now);
                self.leader = Some(node);
            }
        }
        let Some(leader) = self.leader else {
            return Ok(());
        };
        if self.nodes[leader].keeper.wants_sync(now) {
            let facts = self.facts();
            self.nodes[leader].keeper.sync(&facts, now);
        }
        let wall = self.wall(leader);
        let asleep = self.nodes[leader].keeper.wake(now, wall);
        let mut made = self.requests;
        let changes = self.nodes[leader].keeper.poll(now, wall, &mut |_| {
            made += 1;
            JobId(format!("s{made}"))
        });
        self.requests = made;
        if !changes.is_empty() && asleep != Some(Duration::ZERO) {
            return Err(format!(
                "the keeper would have slept {asleep:?} over {changes:?}"
            ));
        }
        for change in changes {
            let command = self.command(leader, change);
            self.propose(&command)?;
        }
        Ok(())
    }
}
