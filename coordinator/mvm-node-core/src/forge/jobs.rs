//! The store and the forges, as the [`World`] of the rules.

use std::{io, path::Path};

use futures_util::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use mvm_push::{Check, ForgeApi, ForgeError, Kind, Push, Refs, Reply, Status, World};
use mvm_queue_core::{Answer, Change, Command, JobId, Outcome, Query, RequestId, UnixMillis};

use super::{Forges, changes, contents, refs, status};
use crate::{
    consensus::{Barrier, Proposal, Reading},
    id::{self, IdMaker},
    repository::Repository,
    store::{Deadline, Store},
};

/// The queue, as one node uses it.
pub(crate) struct Jobs<'a, S> {
    pub(crate) store: &'a S,
    pub(crate) ids: &'a IdMaker,
    pub(crate) node: u64,
    pub(crate) forges: &'a Forges,
    pub(crate) barrier: Barrier,
}

impl<S: Store> Jobs<'_, S> {
    /// Returns the queue as this node's replica has it.
    pub(crate) const fn local(&self) -> Self {
        Self {
            barrier: Barrier::Local,
            ..*self
        }
    }

    pub(crate) fn world(&self) -> &dyn World {
        self
    }

    pub(super) async fn leads(&self) -> bool {
        self.store
            .glance()
            .await
            .raft
            .is_some_and(|raft| raft.leads)
    }
}

impl<S: Store> World for Jobs<'_, S> {
    fn node(&self) -> u64 {
        self.node
    }

    fn now(&self) -> UnixMillis {
        id::now()
    }

    fn new_id(&self) -> JobId {
        self.ids.job(id::now())
    }

    fn read(&self, query: Query) -> Reply<'_, Answer> {
        Box::pin(async move {
            // A local read does not wait, and a page may need many.
            tokio::task::yield_now().await;
            match self
                .store
                .read(self.barrier, query, Deadline::starting_now())
                .await
            {
                Reading::Done { answer, .. } => Ok(answer),
                Reading::Unavailable { cause } => Err(cause.to_string()),
                Reading::Broken { detail } => Err(detail),
            }
        })
    }

    fn propose(&self, change: Change) -> Reply<'_, Outcome> {
        Box::pin(async move {
            let command = Command {
                request: RequestId(self.ids.request(id::now())),
                at: id::now(),
                change,
            };
            let proposing = self.store.propose(command, Deadline::starting_now());
            match self.store.metrics().store.proposal(proposing).await {
                Proposal::Committed { effect } => Ok(Ok(effect)),
                Proposal::Rejected { refusal } => Ok(Err(refusal)),
                Proposal::Unavailable { cause } => Err(cause.to_string()),
                Proposal::Unknown => Err("the cluster did not confirm a change in time".into()),
                Proposal::Broken { detail } => Err(detail),
            }
        })
    }

    fn secret(&self, file: &Path) -> io::Result<String> {
        mvm_job_core::read_secret(file)
    }

    fn set_problem(&self, repository: &Repository, problem: Option<(&JobId, &str)>) {
        self.forges.health.set_failed_task(repository, problem);
    }
}

impl<S: Store> ForgeApi for Jobs<'_, S> {
    fn refs<'a>(&'a self, repository: &'a Repository, last: Kind) -> Reply<'a, Refs, ForgeError> {
        refs::list(self, repository, last).err_into().boxed()
    }

    fn file<'a>(
        &'a self,
        repository: &'a Repository,
        commit: &'a str,
        path: &'a str,
    ) -> Reply<'a, Option<Vec<u8>>> {
        contents::file(self, repository, commit, path)
            .map_err(|error| error.to_string())
            .boxed()
    }

    fn contains<'a>(
        &'a self,
        repository: &'a Repository,
        head: &'a str,
        commit: &'a str,
    ) -> Reply<'a, bool> {
        contents::contains(self, repository, head, commit)
            .map_err(|error| error.to_string())
            .boxed()
    }

    fn changed<'a>(
        &'a self,
        repository: &'a Repository,
        base: &'a str,
        head: &'a str,
    ) -> Reply<'a, Vec<String>> {
        changes::paths(self, repository, base, head)
            .map_err(|error| error.to_string())
            .boxed()
    }

    fn is_no_commit<'a>(&'a self, repository: &'a Repository, id: &'a str) -> BoxFuture<'a, bool> {
        contents::is_no_commit(self, repository, id).boxed()
    }

    fn described<'a>(&'a self, repository: &'a Repository, push: &'a Push) -> BoxFuture<'a, Push> {
        contents::described(self, repository, push).boxed()
    }

    fn post<'a>(
        &'a self,
        repository: &'a Repository,
        check: &'a Check,
        link: &'a str,
        status: &'a Status,
    ) -> Reply<'a, (), ForgeError> {
        status::post(self, repository, check, link, status)
            .err_into()
            .boxed()
    }
}
