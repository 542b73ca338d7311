//! A worker claims jobs of the kinds that it supports, renews their leases and reports outcomes.
//!
//! ```text
//!  Queue: a job is ready ──▶ claim ──▶ one task per job: hold ──▶ process, fetch, machine
//!    ▲                                   renew, log, finish          └──▶ outputs (disk)
//!    └── a slot is free
//! ```
//!
//! The write that finishes a job also claims the next one for its slot.
//!
//! A node runs one on its own store, and `mvm-ci worker` runs one on a client of the cluster.
//!
//! Each update's request id derives from the job and token, so it can be retried. Updates after the
//! end of a lease are dropped, because another worker has the job.

mod attempt;
mod control;
mod fetch;
mod host;
mod inputs;
mod local;
mod log;
mod machine;
mod needs;
mod process;
mod queue;
mod settings;
#[cfg(test)]
mod tests;
mod upload;
mod work;

use std::{
    collections::BTreeSet,
    future::pending,
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use async_recursion::async_recursion as boxed;
use futures_util::future::BoxFuture;
pub use mvm_api_core::Artifacts;
use mvm_exec::Isolation;
use mvm_job_core::Machines;
use mvm_queue_core::{FETCH_KIND, RawClaim, RequestId};
use mvm_store_core::always;
use tokio::{task::JoinSet, time::Instant};

use self::{attempt::AttemptRunner, control::Order, host::Host, machine::MachineHost};
pub(crate) use self::{
    attempt::update_until_decided,
    control::Control,
    local::{LocalQueue, log_change, until_ready},
    log::FIRST_BYTES,
    machine::prepare_machines,
    process::{PROCESS_KIND, Process},
    settings::Offer,
};
pub use self::{
    inputs::{Content, InputJob, InputSource},
    machine::run_locally,
    queue::{ArtifactTransfer, Assignment, Directive, Failure, Queue, Update},
};
pub(crate) use crate::artifacts::outputs::Outputs;
use crate::{
    id::{self, IdMaker},
    metrics::WorkerMetrics,
    reload::Live,
};

/// The minimum interval between polls of the replica. A poll needs no write, but a busy cluster
/// applies thousands of commands per second.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The pause after a failed claim or upload.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The time limit for stopping and releasing jobs.
pub(crate) const GIVE_BACK_TIMEOUT: Duration = Duration::from_secs(4);

/// The kinds of job that a worker with these settings does.
pub fn kinds(machines: Option<&Machines>) -> BTreeSet<String> {
    let on_host = [PROCESS_KIND, FETCH_KIND]
        .into_iter()
        .filter(|_| machines.is_none_or(|machines| machines.host_jobs));
    on_host
        .chain(machines.map(|_| mvm_job_core::KIND))
        .map(str::to_owned)
        .collect()
}

/// Runs jobs on this host. The program must call [`mvm_exec::supervise_if_asked`] first.
#[derive(Clone, Debug)]
pub struct Worker {
    /// Makes its requests distinct from those of other nodes; 0 if it is no member.
    pub(crate) node: u64,
    pub(crate) host: Host,
    pub(crate) outputs: Arc<Outputs>,
    pub(crate) control: Arc<Control>,
    pub(crate) metrics: WorkerMetrics,
}

impl Worker {
    /// Prepares a worker that runs `slots` jobs at once, and keeps long output in `data_dir`, which
    /// it creates.
    ///
    /// # Errors
    ///
    /// If the directory cannot be created or written.
    pub fn new(slots: u32, isolation: Isolation, data_dir: &Path) -> io::Result<Self> {
        Ok(Self {
            node: 0,
            host: isolation.into(),
            outputs: Arc::new(Outputs::create(data_dir)?),
            control: Arc::new(Control::new(slots)),
            metrics: WorkerMetrics::default(),
        })
    }

    /// Lets it run machine jobs, if there are settings for them. The program must be `mvm-ci`, and
    /// have `data_dir` to itself.
    ///
    /// # Errors
    ///
    /// If the directory cannot be written.
    pub fn with_machines(
        mut self,
        settings: Option<Machines>,
        data_dir: &Path,
    ) -> io::Result<Self> {
        self.host.machines = Live::new(match settings {
            Some(settings) => Some(Arc::new(MachineHost::new(
                settings,
                &prepare_machines(data_dir)?,
            ))),
            None => None,
        });
        Ok(self)
    }

    /// Runs a job that does nothing.
    ///
    /// # Errors
    ///
    /// If the host cannot run jobs now. The error names the missing requirement.
    pub async fn trial(&self) -> io::Result<()> {
        self.host.trial().await.map_err(io::Error::other)
    }

    /// Returns the number of running jobs.
    pub fn busy(&self) -> u32 {
        self.control.busy()
    }

    /// Lets jobs continue for `grace`, then makes [`Worker::run`] release them. A deployment
    /// that has begun runs to its end.
    ///
    /// Returns once `run` has had time for that. Remaining jobs become free when their leases end.
    pub async fn stop(&self, grace: Duration) {
        self.control.stop(grace).await;
        self.control.deployments_ended().await;
        tokio::time::sleep(GIVE_BACK_TIMEOUT).await;
    }

    /// Does as [`Worker::stop`], but waits for no job, not even for a deployment.
    pub async fn stop_now(&self) {
        self.control.stop(Duration::ZERO).await;
        tokio::time::sleep(GIVE_BACK_TIMEOUT).await;
    }

    /// Claims and runs jobs until all are released. Dropping the future ends all jobs.
    #[boxed]
    pub async fn run(&self, queue: Arc<dyn Queue>) {
        // Attempts that died with the previous process have left their output.
        if let Err(error) = self.outputs.keep_bound() {
            tracing::warn!(%error, "could not clean up the output of jobs on disk");
        }
        let _retention = JoinSet::from_iter([self.host.clone().enforce_retention()]);
        let ids = IdMaker::new(u16::try_from(self.node).unwrap_or(u16::MAX));
        let runner = Arc::new(AttemptRunner {
            queue: Arc::clone(&queue),
            host: self.host.clone(),
            outputs: Arc::clone(&self.outputs),
            control: Arc::clone(&self.control),
            lost: AtomicBool::new(false),
        });
        let mut orders = self.control.orders();
        let (mut running, mut recovering) = (JoinSet::new(), JoinSet::new());
        // It outlives a turn of the loop: dropping a request would close its connection.
        let mut ready = None;
        self.metrics.set_slots(self.control.slots());
        loop {
            while running.try_join_next().is_some() {}
            let busy = u32::try_from(running.len()).unwrap_or(u32::MAX);
            self.control.tell_busy(busy);
            let order = *orders.borrow_and_update();
            if order == Order::GiveBack && running.is_empty() {
                return;
            }
            let free = self
                .control
                .slots()
                .saturating_sub(busy)
                .min(mvm_queue_core::SLOTS_MAX);
            if recovering.is_empty() && runner.lost.swap(false, Ordering::Relaxed) {
                recovering.spawn(self.host.clone().recovered(Arc::clone(&self.control)));
            }
            if recovering.is_empty() && self.control.needs_trial() {
                recovering.spawn(self.host.clone().try_machines(Arc::clone(&self.control)));
            }
            let looks = order == Order::Work && free > 0 && recovering.is_empty();
            ready = looks.then(|| ready.take().unwrap_or_else(|| queue.ready()));
            tokio::select! {
                biased;
                // This worker owns the sender, so the channel stays open.
                _ = orders.changed() => continue,
                Some(_) = running.join_next() => continue,
                Some(_) = recovering.join_next() => continue,
                () = under_way(&mut ready) => ready = None,
            }
            let claimed_at = Instant::now();
            let request = RequestId(ids.request(id::now()));
            for claim in claim(&*queue, &request, free).await {
                let (runner, busy) = (Arc::clone(&runner), self.metrics.busy());
                running.spawn(async move {
                    let _busy = busy;
                    runner.run_slot(claim, claimed_at).await;
                });
            }
        }
    }
}

/// Claims jobs, and pauses if it gets none. If the response is lost, retries the same request for
/// one lease, so that claimed jobs need not wait for their leases to expire.
pub(crate) async fn claim(queue: &dyn Queue, request: &RequestId, slots: u32) -> Vec<RawClaim> {
    let lease_end = Instant::now() + queue.lease();
    let mut may_have_claimed = false;
    while Instant::now() < lease_end {
        let failure = match queue.claim(request, slots).await {
            Ok(claims) => {
                always!(
                    claims.len() <= slots as usize,
                    "worker: a claim fits into the free slots",
                    claims.len(),
                    slots
                );
                if claims.is_empty() {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                return claims;
            }
            Err(failure) => failure,
        };
        tracing::debug!(?failure, "no job was claimed");
        tokio::time::sleep(RETRY_INTERVAL).await;
        match failure {
            Failure::Unknown => may_have_claimed = true,
            // This try had no effect, but the outcome of an earlier one is unknown.
            Failure::Unavailable | Failure::NoRoom if may_have_claimed => {}
            Failure::Unavailable | Failure::NoRoom | Failure::Refused => break,
        }
    }
    Vec::new()
}

/// Awaits the task, or never completes if there is none.
async fn under_way<T>(task: &mut Option<BoxFuture<'_, T>>) -> T {
    match task {
        Some(task) => task.await,
        None => pending().await,
    }
}
