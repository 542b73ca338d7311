//! Runs the activities of nodes and workers in the order of virtual time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    task::{Context, Waker},
};

use futures_util::future::LocalBoxFuture;
use mvm_queue_core::{Change, Effect, RawClaim, Report, WaitsFor};

use super::{
    checks, ending,
    files::{self, File},
    forge::{Commit, NONE},
    node::Node,
    state::{Faults, LEASE_MS, Shared, State},
    triggers, workers,
};
use crate::{
    Schedules, TASK_KIND, Task,
    repository::{Forge, Repository, confinement},
};

/// The commit that the first refs have when the cluster is installed.
pub(super) const BASE: Commit = 2;
const INSTALLED_FOR_MS: i64 = 300_000;
const SETTLES_WITHIN_MS: i64 = 3_600_000;

pub(super) struct Run {
    pub(super) state: Shared,
    pub(super) repositories: Arc<[Repository]>,
    /// The branches that have a pull request into `main`.
    pub(super) requests: BTreeSet<&'static str>,
    /// By the time at which they continue.
    activities: BTreeMap<(i64, u64), Activity>,
    spawned: u64,
}

struct Activity {
    future: LocalBoxFuture<'static, ()>,
    /// The time at which its node gives it up. A worker has none, and does not crash with a node.
    deadline_ms: Option<i64>,
}

impl Run {
    /// Returns a cluster whose first poll was some minutes ago.
    pub(super) fn new(mut state: State, forge: &str, file: File) -> Self {
        let repositories = files::repository(forge);
        let first = state.forge.commit(NONE, file);
        state.forge.commit(first, file);
        state.forge.initial = ["main", "release/1", "v1"].map(|it| (it, BASE)).into();
        state.forge.keeps_refs_apart = repositories[0].forge == Forge::GitLab;
        let mut run = Self {
            state: Shared(Arc::new(Mutex::new(state))),
            repositories: repositories.into(),
            requests: BTreeSet::new(),
            activities: BTreeMap::new(),
            spawned: 0,
        };
        run.poll();
        run.pass(INSTALLED_FOR_MS);
        run
    }

    pub(super) fn poll(&mut self) {
        self.on_node(0, async |node| {
            drop(crate::poll(&node, &node.repositories[0]).await)
        });
    }

    /// Pushes to `main`, and loses the webhook.
    pub(super) fn push_unreported(&mut self, parent: Commit, file: File) -> Commit {
        let others = std::mem::take(&mut self.activities);
        let commit = self.push("main", parent, file);
        self.activities = others;
        commit
    }

    /// Looks at the schedules, as a new leader does.
    pub(super) fn fire(&mut self) {
        self.on_node(0, async |node| {
            drop(
                Schedules::default()
                    .fire(&node, &node.repositories[0])
                    .await,
            )
        });
    }

    /// Starts an activity that may crash at each of its awaits.
    pub(super) fn on_node(&mut self, delay_ms: i64, action: impl AsyncFnOnce(Node) + 'static) {
        let node = Node {
            state: self.state.clone(),
            repositories: Arc::clone(&self.repositories),
            task: None,
            has_failed: false.into(),
        };
        let start = self.state.get().now + delay_ms;
        self.schedule(
            start,
            Activity {
                future: Box::pin(async { action(node).await }),
                deadline_ms: Some(start + LEASE_MS),
            },
        );
    }

    /// Lets time pass, or stops at a violation.
    pub(super) fn pass(&mut self, millis: i64) {
        let end = self.state.get().now + millis;
        while self.state.get().verdict.is_ok() {
            self.hand_out();
            let kept = self.state.get().keep();
            if self.state.get().has_changed {
                continue;
            }
            let next = self
                .activities
                .first_key_value()
                .map_or(i64::MAX, |(key, _)| key.0);
            let now = next.min(kept).min(end);
            self.state.get().now = now;
            if now == end {
                break;
            } else if now == next {
                self.step(now);
            }
        }
    }

    /// Ends the faults, lets everything end, and returns the first violation.
    pub(super) fn finish(&mut self) -> Result<(), String> {
        self.state.get().faults = Faults::default();
        for _ in 0..2 {
            self.pass(SETTLES_WITHIN_MS);
            self.poll();
        }
        self.pass(SETTLES_WITHIN_MS);
        self.on_node(0, async |node| {
            let shown = crate::deployed(&node, &node.repositories[0].url)
                .await
                .unwrap();
            node.state.get().check(|state| ending::check(state, &shown));
            node.state
                .get()
                .check(|state| triggers::schedules(state, INSTALLED_FOR_MS));
        });
        self.pass(LEASE_MS);
        self.state.get().verdict.clone()
    }

    fn schedule(&mut self, time: i64, activity: Activity) {
        self.spawned += 1;
        self.activities.insert((time, self.spawned), activity);
    }

    fn step(&mut self, now: i64) {
        let (_, mut activity) = self.activities.pop_first().unwrap();
        let is_dropped = activity.deadline_ms.is_some_and(|deadline| {
            now >= deadline || self.state.get().suffers("a crash", |it| it.crash)
        });
        let context = &mut Context::from_waker(Waker::noop());
        if !is_dropped && activity.future.as_mut().poll(context).is_pending() {
            let time = self.state.get().wake_ms;
            self.schedule(time, activity);
        }
    }

    /// Claims what is ready at once, which leaves the rules no time to change their mind.
    fn hand_out(&mut self) {
        if !std::mem::take(&mut self.state.get().has_changed) {
            return;
        }
        let (mut has_tasks, mut has_jobs) = (false, false);
        self.state.with(|State { open, queue, .. }| {
            open.retain(|id| {
                let job = queue.job(id).unwrap();
                if job.waits_for == Some(WaitsFor::Worker) {
                    has_tasks |= job.spec.kind == TASK_KIND;
                    has_jobs |= job.spec.kind != TASK_KIND;
                }
                !job.state.is_finished()
            });
        });
        if has_tasks {
            for claim in self.claim(TASK_KIND, TASK_KIND) {
                self.on_node(0, async |node| perform(node, claim).await);
            }
        }
        if has_jobs {
            let label = self
                .state
                .get()
                .rng
                .choice(["untrusted", "deploy"])
                .unwrap();
            for claim in self.claim(mvm_job_core::KIND, label) {
                self.state
                    .get()
                    .check(|it| checks::claim(it, &it.truth.jobs[&claim.job], label));
                let (now, future) = (
                    self.state.with(|it| it.now),
                    Box::pin(workers::attempt(self.state.clone(), claim)),
                );
                self.schedule(
                    now,
                    Activity {
                        future,
                        deadline_ms: None,
                    },
                );
            }
        }
    }

    fn claim(&self, kind: &str, label: &str) -> Vec<RawClaim> {
        let labels = BTreeSet::from([label.to_owned()]);
        let outcome = self.state.get().apply(Change::Claim {
            node: 1,
            worker: label.into(),
            slots: 8,
            confined_to: Vec::from_iter(confinement(&self.repositories, &labels)),
            labels,
            kinds: [kind.into()].into(),
            start: kind == TASK_KIND,
            lease_ms: None,
        });
        let Ok(Effect::Claimed { claims }) = outcome else {
            panic!("a claim was refused");
        };
        claims
    }
}

async fn perform(mut node: Node, RawClaim { job, token, .. }: RawClaim) {
    node.task = Task::of(&node.state.get().job(&job).spec).map(|task| (job.clone(), task));
    let (_, task) = node.task.as_ref().unwrap();
    let result = crate::perform(&node, &node.repositories, &job, token.0, task).await;
    node.state.travel().await;
    let state = &mut *node.state.get();
    let (kind, push) = (&state.job(&job).spec.payload["task"], task.push());
    state.log(format_args!(
        "task {job} {kind} of {} {:.8}..{:.8}: {result:?}",
        push.branch,
        push.before.as_deref().unwrap_or_default(),
        push.revision
    ));
    if matches!(task, Task::Compare { .. }) {
        state.see("a repeated comparison");
    }
    let report = match result {
        Ok(result) => Report::Succeeded { result },
        Err(problem) => Report::failed(&problem, false),
    };
    let _ = state.apply(Change::Finish { job, token, report });
}
