//! All that the activities of a run share: the clock, the dice, the queue and the forge.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, MutexGuard},
    task::Poll,
    time::Duration,
};

use fastrand::Rng;
use mvm_queue_core::{
    Answer, Change, Command, Effect, Expiry, Job, JobId, Keeper, KeeperConfig, Outcome, Query,
    Queue, RequestId, UnixMillis,
};

use super::{
    forge::{Commit, Forge},
    truth::Truth,
};
use crate::world::Bug;

pub(super) const LEASE_MS: i64 = 30_000;
/// The longest time that a request takes.
pub(super) const STALL_MS: i64 = 1_000;

/// The chances of faults, each per thousand.
#[derive(Clone, Copy, Default)]
pub(super) struct Faults {
    pub(super) crash: u32,
    pub(super) stall: u32,
    pub(super) store: u32,
    pub(super) forge: u32,
    pub(super) lag: u32,
    pub(super) webhook: u32,
    pub(super) worker: u32,
}

/// The course of an attempt on a worker.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Fate {
    Passes,
    Fails,
    Slow,
    /// The worker finds its inputs incomplete.
    Refused,
    /// The worker is lost before the start.
    Unstarted,
    /// The worker is cut off for longer than its lease, and then reports.
    Returns,
    /// The worker is cut off for good, and the command runs until its time limit.
    Vanishes,
}

pub(super) struct State {
    pub(super) now: i64,
    /// The time for which the activity that was polled last waits.
    pub(super) wake_ms: i64,
    pub(super) rng: Rng,
    pub(super) faults: Faults,
    /// The next attempts of these jobs are not drawn.
    pub(super) fates: BTreeMap<(Commit, String), Fate>,
    pub(super) bug: Option<Bug>,
    /// Whether jobs are stored without their turns, as release e267d37b did.
    pub(super) omits_turns: bool,
    pub(super) queue: Queue,
    keeper: Keeper,
    /// The jobs and tasks that may not have ended.
    pub(super) open: BTreeSet<JobId>,
    /// Whether the queue has changed since the workers looked.
    pub(super) has_changed: bool,
    /// The tasks that have got as far as asking the forge.
    pub(super) begun: BTreeSet<JobId>,
    /// The tasks of schedules.
    pub(super) scheduled: BTreeSet<JobId>,
    pub(super) forge: Forge,
    pub(super) truth: Truth,
    /// The situations that have occurred.
    pub(super) seen: BTreeSet<&'static str>,
    /// The first violation.
    pub(super) verdict: Result<(), String>,
    pub(super) is_logged: bool,
    ids: u64,
}

impl State {
    pub(super) fn new(seed: u64) -> Self {
        let mut keeper = Keeper::new(KeeperConfig {
            node: 1,
            lease: duration(LEASE_MS),
            timeout_grace: duration(LEASE_MS),
            cancel_grace: duration(LEASE_MS),
            repeat: duration(STALL_MS),
            retention: None,
        });
        keeper.elected(&[], Duration::ZERO);
        Self {
            now: 0,
            wake_ms: 0,
            rng: Rng::with_seed(seed),
            faults: Faults::default(),
            fates: BTreeMap::new(),
            bug: None,
            omits_turns: false,
            queue: Queue::new(),
            keeper,
            open: BTreeSet::new(),
            has_changed: false,
            begun: BTreeSet::new(),
            scheduled: BTreeSet::new(),
            forge: Forge::default(),
            truth: Truth::default(),
            seen: BTreeSet::new(),
            verdict: Ok(()),
            is_logged: false,
            ids: 0,
        }
    }

    pub(super) fn new_id(&mut self) -> String {
        self.ids += 1;
        format!("{:05}", self.ids)
    }

    pub(super) fn job(&self, id: &JobId) -> &Job {
        self.queue.job(id).unwrap()
    }

    pub(super) fn apply(&mut self, change: Change) -> Outcome {
        let command = Command {
            request: RequestId(self.new_id()),
            at: UnixMillis(self.now),
            change,
        };
        let outcome = self.queue.apply(&command);
        self.keeper.applied(&command, &outcome, duration(self.now));
        for (part, outcome) in command.outcomes(&outcome) {
            match (&part.change, outcome) {
                (_, Ok(Effect::Submitted { job, .. })) | (Change::Retry { job, .. }, _) => {
                    self.open.insert(job.clone());
                    if self
                        .queue
                        .job(job)
                        .is_some_and(|it| it.spec.payload["task"] == "schedule")
                    {
                        self.scheduled.insert(job.clone());
                    }
                }
                (
                    Change::Pause { .. }
                    | Change::Resume { .. }
                    | Change::Cancel { .. }
                    | Change::SetRecord { .. },
                    Ok(_),
                ) => self.log(format_args!("{:?}", part.change)),
                _ => {}
            }
        }
        self.has_changed = true;
        outcome
    }

    /// Does the leader's work, and returns the time at which there is more.
    pub(super) fn keep(&mut self) -> i64 {
        let (now, wall) = (duration(self.now), UnixMillis(self.now));
        if self.keeper.doubts()
            && let Answer::Keeper { facts } = self.queue.answer(&Query::Keeper)
        {
            self.keeper.sync(&facts, now);
        }
        for change in self
            .keeper
            .poll(now, wall, &mut |_| unreachable!("no schedules"))
        {
            if let Change::Expire { job, cause, .. } = &change
                && *cause == Expiry::Cancel
                && crate::outlasts_grace(self.job(job))
            {
                continue;
            }
            let _ = self.apply(change);
        }
        self.keeper
            .wake(now, wall)
            .map_or(i64::MAX, |it| self.now + it.as_millis() as i64)
    }

    /// Draws whether a fault happens.
    pub(super) fn suffers(&mut self, fault: &'static str, chance: fn(Faults) -> u32) -> bool {
        let happens = self.rng.u32(..1_000) < chance(self.faults);
        if happens {
            self.see(fault);
        }
        happens
    }

    pub(super) fn see(&mut self, situation: &'static str) {
        self.log(format_args!("({situation})"));
        self.seen.insert(situation);
    }

    pub(super) fn check(&mut self, check: impl FnOnce(&Self) -> Result<(), String>) {
        if self.verdict.is_ok() {
            self.verdict = check(self);
        }
    }

    pub(super) fn log(&self, line: fmt::Arguments<'_>) {
        if self.is_logged {
            println!("{:>7} {line}", self.now);
        }
    }
}

const fn duration(millis: i64) -> Duration {
    Duration::from_millis(millis.unsigned_abs())
}

/// A run has one thread, but the rules' futures are `Send`.
#[derive(Clone)]
pub(super) struct Shared(pub(super) Arc<Mutex<State>>);

impl Shared {
    #[track_caller]
    pub(super) fn get(&self) -> MutexGuard<'_, State> {
        self.0.try_lock().unwrap()
    }

    pub(super) fn with<T>(&self, action: impl FnOnce(&mut State) -> T) -> T {
        action(&mut self.get())
    }

    /// Lets the other activities run.
    pub(super) async fn sleep(&self, millis: i64) {
        self.with(|state| state.wake_ms = state.now + millis);
        let mut answer = Poll::Pending;
        std::future::poll_fn(|_| std::mem::replace(&mut answer, Poll::Ready(()))).await;
    }

    /// Waits for as long as a request travels.
    pub(super) async fn travel(&self) {
        let millis = self.with(|state| match state.suffers("a stall", |it| it.stall) {
            true => state.rng.i64(1..STALL_MS),
            false => state.rng.i64(1..10),
        });
        self.sleep(millis).await;
    }
}
