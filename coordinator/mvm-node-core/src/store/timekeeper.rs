//! What the leader's clock brings about: leases that end, pauses that are over, times that have come.
//!
//! What is counted and proposed is [`mvm_queue_core::Keeper`]'s. Here it is told what was applied, and asked what to propose.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use mvm_queue_core::{
    Answer, Change, Command, Effect, Expiry, Job, Keeper, KeeperConfig, KeeperFact, Query,
    RequestId, Retention, sql::Part,
};
use tokio::{sync::mpsc, task::JoinSet};

use super::{
    GIVE_UP_AFTER, noted, raft::LocalRaft, retention::ByteRetention, ticks::Ticks, writes::Applied,
};
use crate::{
    cancellation,
    config::{Config, RetentionLimits},
    id::{self, IdMaker},
    metrics::Metrics,
    reload::Live,
};

/// How long beyond its timeout an attempt may go on before the lease is ended for it.
const TIMEOUT_GRACE: Duration = Duration::from_secs(15);
/// How long a worker may take to stop a job that is cancelled. A machine job gets more.
const CANCEL_GRACE: Duration = Duration::from_secs(30);
/// How often it is looked for finished jobs that are to go.
const PRUNE_EVERY: Duration = Duration::from_secs(10);
/// How often it is looked at who leads.
const LOOK: Duration = Duration::from_millis(250);

/// The timekeeper of a node; it does something while the node leads.
pub(super) struct Timekeeper {
    keeper: Keeper,
    limits: Live<RetentionLimits>,
    node: u64,
    lease: Duration,
    ids: Arc<IdMaker>,
    ticks: Arc<Ticks>,
    byte_retention: Arc<ByteRetention>,
    /// The term in which this node leads and its keeper knows what there is.
    led: Option<u64>,
    applied: mpsc::UnboundedReceiver<Vec<Applied>>,
    began: Instant,
    notices: cancellation::Notices,
    proposals: JoinSet<()>,
    metrics: Arc<Metrics>,
}

impl Timekeeper {
    /// The timekeeper of a node so configured.
    pub(super) fn new(
        config: &Config,
        limits: Live<RetentionLimits>,
        applied: mpsc::UnboundedReceiver<Vec<Applied>>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let node = config.node_id;
        let keeper = KeeperConfig {
            node,
            lease: config.lease,
            timeout_grace: TIMEOUT_GRACE,
            cancel_grace: CANCEL_GRACE,
            // A batch without an answer is given up after this.
            repeat: GIVE_UP_AFTER,
            retention: Some(retention(limits.get())),
        };
        Self {
            keeper: Keeper::new(keeper),
            limits,
            lease: config.lease,
            node,
            ids: Arc::new(IdMaker::new(u16::try_from(node).unwrap_or(u16::MAX))),
            ticks: Arc::new(Ticks::new()),
            byte_retention: Arc::default(),
            led: None,
            applied,
            began: Instant::now(),
            notices: cancellation::Notices::default(),
            proposals: JoinSet::new(),
            metrics,
        }
    }

    /// Works until dropped, or until nobody writes any more.
    pub(super) async fn keep(mut self, local: &Arc<LocalRaft>) {
        loop {
            self.follow_the_lead(local).await;
            while self.proposals.try_join_next().is_some() {}
            self.keeper
                .set_retention(Some(retention(self.limits.get())));
            let (now, wall) = (self.now(), id::now());
            let ids = &self.ids;
            let changes = self
                .keeper
                .poll(now, wall, &mut |spec| ids.job_of(spec, wall));
            for change in changes {
                if self.is_premature(local, &change).await {
                    continue;
                }
                let command = Command {
                    request: RequestId(self.ids.request(wall)),
                    at: wall,
                    change,
                };
                self.propose(local, command);
            }
            let wait = self
                .keeper
                .wake(now, wall)
                .map_or(LOOK, |wake| wake.min(LOOK));
            tokio::select! {
                applied = self.applied.recv() => match applied {
                    Some(applied) => self.hear(applied),
                    // Nobody writes any more.
                    None => return,
                },
                () = tokio::time::sleep(wait) => {}
            }
            self.hear_all();
        }
    }

    /// Whether a change would end a cancelled deployment, or an attempt within its extra time. The
    /// keeper knows no payloads, and repeats the change. The lease and the time limit still hold.
    async fn is_premature(&mut self, local: &LocalRaft, change: &Change) -> bool {
        let Change::Expire {
            job,
            token,
            cause: Expiry::Cancel,
        } = change
        else {
            return false;
        };
        let extra_time = match local.query(&Query::Job { job: job.clone() }).await {
            Ok(Answer::Job { job: Some(job) }) => {
                let extra_time = cancellation::extra_time(&job.spec);
                if mvm_push::outlasts_grace(&Job::from(*job)) {
                    return true;
                }
                extra_time
            }
            Ok(_) => return false,
            Err(_) => return true,
        };
        let now = self.now();
        let renewal_at = now.saturating_sub(CANCEL_GRACE) + self.lease / 3;
        let heard_at = self.notices.time(job, *token, renewal_at);
        !extra_time.is_zero() && now < heard_at + CANCEL_GRACE + extra_time
    }

    fn propose(&mut self, local: &Arc<LocalRaft>, mut command: Command) {
        let (local, retention) = (Arc::clone(local), Arc::clone(&self.byte_retention));
        let (ticks, ids) = (Arc::clone(&self.ticks), Arc::clone(&self.ids));
        let retain_bytes = self.limits.get().bytes;
        self.proposals.spawn(async move {
            if let Change::Prune { before_ms, .. } = &mut command.change
                && let Some(bytes) = retain_bytes
            {
                *before_ms = retention
                    .cutoff(&local.replica, bytes)
                    .await
                    .max(*before_ms);
            }
            ticks.propose(&local, &ids, command).await;
        });
    }

    /// Learns what there is when this node becomes the leader, and again when something was or may have been missed.
    async fn follow_the_lead(&mut self, local: &LocalRaft) {
        let view = local.view();
        if view.leader != Some(self.node) || local.takes_writes().is_err() {
            if self.led.take().is_some() {
                self.keeper.deposed();
            }
            return;
        }
        let new = self.led != Some(view.term);
        if !new && !self.keeper.wants_sync(self.now()) {
            return;
        }
        self.hear_all();
        let under_way = new || self.keeper.doubts();
        if under_way && local.barrier(Instant::now() + GIVE_UP_AFTER).await.is_err() {
            return;
        }
        let Some(facts) = facts(local).await else {
            return;
        };
        let now = self.now();
        if new {
            self.keeper.elected(&facts, now);
            self.led = Some(view.term);
        } else {
            self.keeper.sync(&facts, now);
        }
    }

    fn hear_all(&mut self) {
        while let Ok(applied) = self.applied.try_recv() {
            self.hear(applied);
        }
    }

    fn hear(&mut self, batch: Vec<Applied>) {
        let now = self.now();
        for applied in batch {
            match applied {
                Applied::Known(mut command, outcome) => {
                    // The keeper would hold on to it. `Ticks` reads it when it is needed.
                    if let Change::SetSchedule { spec, .. } = &mut command.change {
                        spec.payload.take();
                    }
                    if let Change::Renew { job, token } = &command.change
                        && let Ok(Effect::Renewed { cancel: true, .. }) = outcome
                    {
                        self.notices.heard(job, *token, now);
                    }
                    self.keeper.applied(&command, &outcome, now);
                    if let Ok(Effect::Pruned { count: count @ 1.. }) = &outcome {
                        let [retain_jobs, retain_days, retain_bytes] =
                            self.limits.get().settings().map(|(_, limit)| limit);
                        tracing::info!(
                            count,
                            retain_jobs,
                            retain_days,
                            retain_bytes,
                            "pruned finished jobs beyond these limits, or unused data of workflows"
                        );
                    }
                    noted::note(&self.metrics, self.node, &command, &outcome);
                }
                Applied::Unknown => self.keeper.doubt(),
            }
        }
    }

    /// This process's monotonic clock.
    fn now(&self) -> Duration {
        self.began.elapsed()
    }
}

fn retention(limits: RetentionLimits) -> Retention {
    Retention {
        keep: limits.jobs.unwrap_or(i64::MAX.unsigned_abs()),
        age: limits.age,
        every: PRUNE_EVERY,
    }
}

/// What the store knows of leases, pauses and times; nothing if it cannot be read now.
async fn facts(local: &LocalRaft) -> Option<Vec<KeeperFact>> {
    match local.query_part(&Part::KeeperWithoutJobs).await {
        Ok(Answer::Keeper { facts }) => Some(facts),
        Ok(other) => {
            tracing::error!(?other, "the store sent an unexpected answer");
            None
        }
        Err(error) => {
            tracing::warn!(
                error,
                "could not read the jobs and schedules that the leader must watch"
            );
            None
        }
    }
}
