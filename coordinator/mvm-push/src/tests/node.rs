//! The [`World`] of one activity on a node. Each request takes time, and may fail.

use std::{
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use futures_util::{FutureExt as _, future::BoxFuture};
use mvm_queue_core::{Answer, Change, JobId, Outcome, Query, UnixMillis};

use super::{
    files::{self, SECRET},
    forge::{Request, commit_of},
    state::{Shared, State},
    triggers,
    truth::{Lane, Origin, Stage, Work},
};
use crate::{
    Check, ForgeApi, ForgeError, Kind, Push, Refs, Reply, Status, TASK_KIND, Task, World,
    repository::Repository, world::Bug,
};

pub(super) struct Node {
    pub(super) state: Shared,
    pub(super) repositories: Arc<[Repository]>,
    /// The task that it performs.
    pub(super) task: Option<(JobId, Task)>,
    /// Whether a request to the store has failed.
    pub(super) has_failed: AtomicBool,
}

impl Node {
    fn reach_store(&self, fault: &'static str) -> Result<(), String> {
        if self.state.get().suffers(fault, |it| it.store) {
            self.has_failed.store(true, Ordering::Relaxed);
            return Err(fault.into());
        }
        Ok(())
    }

    async fn ask<T>(
        &self,
        request: Request,
        answer: impl FnOnce(&mut State) -> T,
    ) -> Result<T, String> {
        self.state.travel().await;
        let state = &mut *self.state.get();
        state
            .begun
            .extend(self.task.as_ref().map(|(id, _)| id.clone()));
        if state.forge.outages.get(&request) > Some(&state.now)
            || state.suffers("a forge's error", |it| it.forge)
        {
            return Err("502".into());
        }
        Ok(answer(state))
    }

    /// Adds a new job to the truth.
    fn note(&self, state: &mut State, id: JobId) {
        let (Some((task_id, task)), Some(job)) = (&self.task, state.queue.job(&id)) else {
            return;
        };
        let text = |field| job.spec.payload[field].as_str();
        let (name, commit) = (text("name").unwrap(), commit_of(text("revision").unwrap()));
        let (push, origin) = match task {
            Task::Rerun {
                check, force: true, ..
            } if check.name == name => (check.push_id(), Origin::ForcedRerun),
            Task::Rerun { check, .. } => (check.push_id(), Origin::Rerun),
            _ => (task_id, Origin::Event),
        };
        let work = Work {
            id: id.clone(),
            push: push.clone(),
            reference: text("branch").or(text("tag")).unwrap().into(),
            lane: match task.push() {
                push if push.schedule.is_some() => Lane::Schedule,
                push if push.base.is_some() => Lane::Request,
                _ => Lane::Push,
            },
            commit,
            name: name.into(),
            definition: files::definition(state.forge.file(commit), name),
            origin,
            stage: Stage::Unstarted,
            is_released: false,
            is_skipped: false,
        };
        state.log(format_args!(
            "{task_id} submits {work}, target {:?}",
            work.definition.target
        ));
        state.check(|it| triggers::submission(it, &work, task.push()));
        state.truth.jobs.insert(id, work);
    }
}

impl World for Node {
    fn node(&self) -> u64 {
        1
    }

    fn now(&self) -> UnixMillis {
        UnixMillis(self.state.get().now)
    }

    fn new_id(&self) -> JobId {
        JobId(self.state.get().new_id())
    }

    fn read(&self, query: Query) -> Reply<'_, Answer> {
        Box::pin(async move {
            self.state.travel().await;
            self.reach_store("a failed read")?;
            Ok(self.state.get().queue.answer(&query))
        })
    }

    fn propose(&self, mut change: Change) -> Reply<'_, Outcome> {
        Box::pin(async move {
            self.state.travel().await;
            self.reach_store("a lost proposal")?;
            let mut jobs = Vec::new();
            if let Change::All { changes } = &mut change {
                changes.retain(|it| match it {
                    Change::Submit { job, spec, .. } => {
                        jobs.extend((spec.kind != TASK_KIND).then(|| job.clone()));
                        !self.state.get().omits_turns || spec.payload["turn"].is_null()
                    }
                    _ => true,
                });
            }
            let outcome = self.state.get().apply(change);
            for job in jobs {
                self.note(&mut self.state.get(), job);
            }
            self.reach_store("an unconfirmed proposal")?;
            Ok(outcome)
        })
    }

    fn secret(&self, _: &Path) -> io::Result<String> {
        Ok(SECRET.into())
    }

    fn set_problem(&self, _: &Repository, _: Option<(&JobId, &str)>) {}

    fn has_bug(&self, bug: Bug) -> bool {
        self.state.get().bug == Some(bug)
    }
}

impl ForgeApi for Node {
    fn refs<'a>(&'a self, _: &'a Repository, _: Kind) -> Reply<'a, Refs, ForgeError> {
        Box::pin(async { Ok(self.ask(Request::List, |it| it.forge.list(it.now)).await?) })
    }

    fn file<'a>(
        &'a self,
        _: &'a Repository,
        commit: &'a str,
        _: &'a str,
    ) -> Reply<'a, Option<Vec<u8>>> {
        Box::pin(self.ask(Request::File, |state| {
            Some(state.forge.text(commit_of(commit)).into())
        }))
    }

    fn contains<'a>(
        &'a self,
        _: &'a Repository,
        head: &'a str,
        commit: &'a str,
    ) -> Reply<'a, bool> {
        Box::pin(self.ask(Request::Compare, |it| {
            it.forge.contains(commit_of(head), commit_of(commit))
        }))
    }

    fn changed<'a>(
        &'a self,
        _: &'a Repository,
        base: &'a str,
        head: &'a str,
    ) -> Reply<'a, Vec<String>> {
        Box::pin(self.ask(Request::Compare, |it| {
            it.forge.changed(commit_of(base), commit_of(head))
        }))
    }

    fn is_no_commit<'a>(&'a self, _: &'a Repository, _: &'a str) -> BoxFuture<'a, bool> {
        self.state.travel().map(|()| false).boxed()
    }

    fn described<'a>(&'a self, _: &'a Repository, push: &'a Push) -> BoxFuture<'a, Push> {
        self.state.travel().map(|()| push.clone()).boxed()
    }

    fn post<'a>(
        &'a self,
        _: &'a Repository,
        check: &'a Check,
        _: &'a str,
        status: &'a Status,
    ) -> Reply<'a, (), ForgeError> {
        let post = move |state: &mut State| {
            if state.suffers("a rate limit", |it| it.forge / 4) {
                return Err(ForgeError::Paused(UnixMillis(state.now + 10_000)));
            }
            let key = state.forge.status_key(
                &check.push.branch,
                commit_of(&check.push.revision),
                &check.name,
            );
            state.log(format_args!("status {key:?} for {}: {status:?}", check.job));
            match status {
                Status::Waiting(text) if text.starts_with("Held") => state.see("a visible hold"),
                Status::Waiting(text) if text.starts_with("Waits") => {}
                Status::Waiting(_) => state.see("a wait for a turn"),
                _ => {}
            }
            state.forge.statuses.insert(key, status.clone());
            Ok(())
        };
        Box::pin(async move { self.ask(Request::Post, post).await? })
    }
}
