//! The steps that only a deployment has. After its start the cluster gives its target to no other
//! until the time limit, which the runner enforces. So it needs no confirmed lease to continue.
//!
//! ```text
//! runner: prepared ─▶ Start ─▶ Renew ─▶ runner: command ─▶ Renew ─▶ log, artifacts, report
//! ```

use mvm_queue_core::RawClaim;
use tokio::time::{Instant, sleep};

use super::{
    Directive, Failure, JobAttempt, LeaseLost, OUTPUT_BATCH_INTERVAL, UPLOAD_GRACE, Update,
    request_id,
};
use crate::cancellation::UPLOAD_TIME;

/// Most holds end in a moment. After this many tries, a held deployment returns to the queue.
const REFUSALS_MAX: u32 = 20;

impl<'a> JobAttempt<'a> {
    /// Whether this is a deployment whose start may be committed.
    pub(super) const fn is_deploying(&self) -> bool {
        self.deployment.is_some()
    }

    /// Commits the start, and returns whether the command may run.
    pub(super) async fn start_deployment(&mut self) -> Result<Directive, LeaseLost> {
        self.deployment = Some(self.runner.control.begin_deployment());
        self.renewer.set_confirmation_timeout(None);
        self.start_time_limit();
        let (queue, RawClaim { job, token, .. }) = (&*self.runner.queue, self.claim);
        let mut request = request_id(self.claim, "start");
        let (mut may_have_started, mut refusals) = (false, 0);
        while let Err(failure) = queue.update(&request, job, *token, Update::Start).await {
            // Giving up after a start would hold the target for a command that never ran.
            may_have_started |= failure == Failure::Unknown;
            let is_late = self.renewer.confirmed_at().elapsed() > self.lease;
            if failure == Failure::Refused {
                // The cause is a cancellation, which needs a report, or a hold.
                match self.renewer.confirm().await? {
                    Directive::Cancel => return Ok(Directive::Cancel),
                    Directive::Continue if refusals == REFUSALS_MAX => return Err(LeaseLost),
                    Directive::Continue => refusals += 1,
                }
                request = request_id(self.claim, &format!("start{refusals}"));
            } else if is_late && !may_have_started {
                return Err(LeaseLost);
            }
            sleep(OUTPUT_BATCH_INTERVAL).await;
        }
        // A repeated request gets its first response, even if the target was released since.
        self.renewer.confirm().await
    }

    /// Makes a deployment wait out an outage, so that the outage does not use up its uploads' time.
    pub(super) async fn await_cluster(&mut self) -> Result<(), LeaseLost> {
        if self.is_deploying() {
            self.renewer.confirm().await?;
            // A new leader counts the time limit anew.
            let now = Instant::now();
            if self.report_by.is_some_and(|at| at < now) {
                self.report_by = Some(now + UPLOAD_GRACE);
            }
        }
        Ok(())
    }

    /// Completes when a stopping worker has waited long enough for the cluster.
    pub(super) fn stop_timeout(&self) -> impl Future<Output = LeaseLost> + use<'a> {
        let control = &self.runner.control;
        async move {
            control.stopped().await;
            sleep(UPLOAD_TIME).await;
            LeaseLost
        }
    }
}
