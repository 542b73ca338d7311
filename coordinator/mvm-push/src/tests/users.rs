//! The actions of users, on the forge and on the cluster.

use std::{sync::atomic::Ordering, time::Duration};

use mvm_queue_core::{Change, JobId, JobState, RequestId};

use super::{
    files::{File, STARTER},
    forge::{Commit, Move, NONE, Request, event, is_fork, is_tag, revision},
    run::Run,
    state::LEASE_MS,
    truth::{Notice, Stage},
};
use crate::{
    Push, Starter, Task, World as _,
    repository::{Base, Forge},
};

impl Run {
    /// Pushes a new commit. It is a force push unless the parent is the ref's head.
    pub(super) fn push(&mut self, reference: &'static str, parent: Commit, file: File) -> Commit {
        let commit = self.state.get().forge.commit(parent, file);
        self.set(reference, commit);
        commit
    }

    /// Moves, creates or deletes a ref.
    pub(super) fn set(&mut self, reference: &'static str, after: Commit) {
        let (mut state, forge) = (self.state.get(), self.repositories[0].forge);
        let (before, index) = (state.forge.head(reference), state.forge.moves.len());
        if before == after {
            return;
        }
        // The rules allow for 15 s with a branch's new commit, and 3 s for other changes.
        let lag_max = if is_tag(reference) || after == NONE {
            3_000
        } else {
            15_000
        };
        let lag =
            i64::from(state.suffers("a lagging list", |it| it.lag)) * state.rng.i64(0..lag_max);
        let (listed_ms, forced) = (state.now + lag, !state.forge.contains(after, before));
        state.forge.moves.push(Move {
            reference,
            before,
            after,
            listed_ms,
        });
        state.log(format_args!(
            "MOVE {reference} {before}..{after}, forced {forced}, lag {lag}"
        ));
        let push = Push {
            before: (after != NONE || forge != Forge::Gitea).then(|| revision(before)),
            forced: (forge == Forge::GitHub).then_some(forced),
            updated_ms: is_fork(reference).then_some(state.now),
            pull_request: is_fork(reference).then_some(1),
            ..event(reference, after)
        };
        drop(state);
        let base = is_fork(reference).then(|| self.base());
        self.send(Push { base, ..push }, Some(index));
        if self.requests.contains(reference) {
            self.send_request(reference);
        }
    }

    /// Opens a pull request from a branch of the repository.
    pub(super) fn open_request(&mut self, branch: &'static str) {
        let head = self.state.get().forge.head(branch);
        if head != NONE && !is_tag(branch) && !is_fork(branch) {
            self.state.get().see("a pull request");
            self.send(
                Push {
                    pull_request: Some(2),
                    ..event(branch, head)
                },
                None,
            );
            if branch != "main" {
                self.requests.insert(branch);
                self.send_request(branch);
            }
        }
    }

    /// Sends the event for the request's own jobs. It is closed once its branch is gone.
    fn send_request(&mut self, branch: &str) {
        let (head, now) = self.state.with(|it| (it.forge.head(branch), it.now));
        let push = Push {
            pull_request: Some(2),
            updated_ms: Some(now),
            base: Some(self.base()),
            ..event(branch, head)
        };
        self.send(push, None);
    }

    fn base(&self) -> Base {
        let head = self.state.get().forge.head("main");
        let is_named = self.repositories[0].forge != Forge::GitLab && head != NONE;
        Base {
            branch: "main".into(),
            commit: is_named.then(|| revision(head)),
        }
    }

    /// Has the forge test its webhook. Gitea names the head twice, and the others repeat a push.
    pub(super) fn test_delivery(&mut self, reference: &str) {
        let head = self.state.get().forge.head(reference);
        if head != NONE && !is_fork(reference) {
            let before = match self.repositories[0].forge {
                Forge::Gitea => head,
                Forge::GitHub | Forge::GitLab => self.state.get().forge.parent(head),
            };
            self.state.get().see("a test delivery");
            self.send(
                Push {
                    before: Some(revision(before)),
                    ..event(reference, head)
                },
                None,
            );
        }
    }

    pub(super) fn outage(&self, request: Request, millis: i64) {
        let state = &mut *self.state.get();
        state.log(format_args!("OUTAGE of {request:?} for {millis}"));
        state.forge.outages.insert(request, state.now + millis);
    }

    pub(super) fn rerun(&mut self, job: JobId, force: bool) {
        self.rerun_as(STARTER, job, force);
    }

    pub(super) fn rerun_as(&mut self, name: &'static str, job: JobId, force: bool) {
        self.on_node(0, async move |node| {
            let request = RequestId(node.new_id().0);
            let answer = crate::rerun(
                &node,
                &node.repositories,
                &job,
                &request,
                force,
                &user(name),
            )
            .await;
            node.state
                .get()
                .log(format_args!("RERUN {job}, force {force}: {answer:?}"));
        });
    }

    pub(super) fn retry(&mut self, job: JobId) {
        self.on_node(0, async move |node| {
            let (request, delay) = (
                RequestId(node.new_id().0),
                Duration::from_millis(LEASE_MS as u64),
            );
            let answer = crate::retry(
                &node,
                &node.repositories,
                &job,
                &request,
                &user("developer"),
            )
            .await;
            node.state
                .get()
                .log(format_args!("RETRY {job}: {answer:?}"));
            if matches!(answer, Ok(None)) && crate::expect_retry(&node, &job, delay).await.is_ok() {
                let state = &mut *node.state.get();
                if state
                    .apply(Change::Retry {
                        job: job.clone(),
                        keep_frames: None,
                    })
                    .is_ok()
                {
                    state.truth.work(&job).stage = Stage::Unstarted;
                }
            }
        });
    }

    /// Releases a deployment. If it has begun, the user first makes sure that it has stopped.
    pub(super) fn release(&mut self, job: JobId) {
        self.state.with(|state| {
            let has_begun = state.job(&job).state == JobState::InProgress;
            state.see(if has_begun {
                "a released target"
            } else {
                "a released hold"
            });
            state.truth.work(&job).is_released = true;
            if has_begun {
                state.truth.work(&job).stage = Stage::Lost;
            }
        });
        self.on_node(0, async move |node| drop(crate::release(&node, &job).await));
    }

    /// Cancels a job that waits.
    pub(super) fn skip(&self, job: JobId) {
        let state = &mut *self.state.get();
        state.truth.work(&job).is_skipped = true;
        state.apply(Change::Cancel { job, reason: None }).unwrap();
    }

    /// Sends a webhook, which may report the move with this index.
    pub(super) fn send(&mut self, push: Push, index: Option<usize>) {
        let (cause, copies) = self.state.with(|state| {
            let is_lost = state.suffers("a lost webhook", |it| it.webhook / 2);
            let is_repeated = state.suffers("a repeated webhook", |it| it.webhook / 2);
            (
                format!("delivery {}", state.new_id()),
                u8::from(!is_lost) + u8::from(is_repeated),
            )
        });
        for _ in 0..copies {
            let delay = self.state.with(|it| {
                i64::from(it.suffers("a late webhook", |it| it.webhook)) * it.rng.i64(0..40_000)
            });
            let (task, cause) = (task_of(push.clone()), cause.clone());
            self.on_node(delay, async move |node| {
                let task = loop {
                    if let Ok((task, _)) = crate::accept(&node, &task, &cause).await {
                        break task;
                    }
                };
                let state = &mut *node.state.get();
                state.log(format_args!("stored {task} for move {index:?}"));
                let is_answered = !node.has_failed.load(Ordering::Relaxed);
                if let Some(index) = index {
                    state
                        .truth
                        .notices
                        .entry(index)
                        .or_insert(Notice { task, is_answered });
                }
            });
        }
    }
}

pub(super) fn user(name: &str) -> Starter {
    Starter {
        name: name.into(),
        is_admin: false,
    }
}

fn task_of(push: Push) -> Task {
    if push.tag {
        Task::Tag(push)
    } else if push.revision == revision(NONE) || (push.pull_request.is_some() && !push.is_request())
    {
        Task::Reconcile(push)
    } else {
        Task::Dispatch(push)
    }
}
