//! Claims the tasks of pushes, and holds their leases while they run. They take none of the node's
//! slots.

use std::{sync::Arc, time::Duration};

use mvm_queue_core::{RawClaim, Report, RequestId};
use serde_json::Value;
use tokio::{
    task::JoinSet,
    time::{Instant, timeout},
};

use super::{Forges, Jobs, TASK_KIND, Task};
use crate::{
    consensus::Barrier,
    id::{self, IdMaker},
    lease::LeaseRenewer,
    reload::Live,
    repository::Repository,
    store::Store,
    worker::{LocalQueue, Offer, Queue as _, Update, claim, update_until_decided},
};

const AT_ONCE_MAX: usize = 32;

struct Runner<S> {
    queue: LocalQueue<S>,
    ids: IdMaker,
    repositories: Live<Arc<[Repository]>>,
    forges: Arc<Forges>,
}

/// Runs tasks until it is dropped. Another node takes those that were under way when their leases
/// end.
pub(crate) async fn run<S: Store>(
    store: Arc<S>,
    node: u64,
    lease: Duration,
    repositories: Live<Arc<[Repository]>>,
    forges: Arc<Forges>,
) {
    let ours = || [TASK_KIND.to_owned()].into();
    let queue = LocalQueue {
        store,
        node,
        offer: Live::new(Offer {
            labels: ours(),
            kinds: ours(),
            ..Offer::default()
        }),
        members: Live::default(),
        artifacts: Default::default(),
        lease,
    };
    let runner = Arc::new(Runner {
        queue,
        ids: IdMaker::new(u16::try_from(node).unwrap_or(u16::MAX)),
        repositories,
        forges,
    });
    let mut running = JoinSet::new();
    loop {
        if running.len() == AT_ONCE_MAX {
            running.join_next().await;
        }
        let ready = |repositories: Arc<[Repository]>| match repositories.is_empty() {
            false => runner.queue.ready(),
            true => Box::pin(std::future::pending()),
        };
        runner.repositories.follow(ready).await;
        let claimed_at = Instant::now();
        for claim in claim(&runner.queue, &runner.request(), 1).await {
            running.spawn(Arc::clone(&runner).run_attempt(claim, claimed_at));
        }
    }
}

impl<S: Store> Runner<S> {
    async fn run_attempt(self: Arc<Self>, claim: RawClaim, claimed_at: Instant) {
        let work = async {
            Some(
                self.update(&claim, Update::Start)
                    .await
                    .then(|| self.perform(&claim))?
                    .await,
            )
        };
        let done = tokio::select! {
            biased;
            () = self.keep_lease(&claim, claimed_at) => None,
            done = work => done,
        };
        let report = match done {
            None => return,
            Some(Ok(result)) => Report::Succeeded { result },
            Some(Err(problem)) => {
                tracing::warn!(job = claim.job.0, problem, "a task of a push failed");
                Report::failed(&problem, false)
            }
        };
        // Without the report, the task runs again.
        let _ = timeout(
            self.queue.lease,
            self.update(&claim, Update::Finish(report)),
        )
        .await;
    }

    async fn perform(&self, claim: &RawClaim) -> Result<Value, String> {
        let jobs = Jobs {
            store: &*self.queue.store,
            ids: &self.ids,
            node: self.queue.node,
            forges: &self.forges,
            barrier: Barrier::Linearizable,
        };
        let repositories = self.repositories.get();
        let task =
            Task::of(&claim.spec.clone().into()).ok_or("this node does not know the task")?;
        mvm_push::perform(&jobs, &repositories, &claim.job, claim.token.0, &task).await
    }

    /// Renews the lease, and returns when it is lost.
    async fn keep_lease(&self, claim: &RawClaim, claimed_at: Instant) {
        let renewer = LeaseRenewer::new(self.queue.lease, claimed_at, |_| {
            Box::pin(async move {
                update_until_decided(&self.queue, claim, &self.request(), &Update::Renew).await
            })
        });
        renewer.until_lost().await;
    }

    /// Returns whether the claim still holds.
    async fn update(&self, claim: &RawClaim, update: Update) -> bool {
        update_until_decided(&self.queue, claim, &self.request(), &update)
            .await
            .is_ok()
    }

    fn request(&self) -> RequestId {
        RequestId(self.ids.request(id::now()))
    }
}
