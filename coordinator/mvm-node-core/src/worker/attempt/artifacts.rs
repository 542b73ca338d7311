//! Sends an attempt's artifacts and long output after its log and before its report. A failure
//! becomes a line of the log, and does not change the job's result.

use std::{io, time::Duration};

use futures_util::future::{BoxFuture, OptionFuture};
use tokio::time::{Instant, sleep_until};

use super::{Directive, JobAttempt, LeaseLost, Order};
use crate::{cancellation::UPLOAD_TIME, worker::ArtifactTransfer};

/// The time that an upload still gets after a stop, and that the line on its failure gets after the
/// job's limit. It leaves time for the report in each case.
const GRACE: Duration = Duration::from_secs(2);

/// Fits into the space that a full log reserves for remarks.
const REASON_CHARS_MAX: usize = 500;

impl<'a> JobAttempt<'a> {
    /// Returns the upload of the output on disk, unless this is a node's disk.
    pub(super) fn output_transfer(&self) -> Option<ArtifactTransfer<'a>> {
        let folder = self.output.as_ref()?.folder().to_owned();
        self.runner.queue.output(self.claim, folder)
    }

    /// Sends the artifacts, and the output if the log is shortened. Returns whether a node has
    /// received the output.
    pub(super) async fn send_files(&mut self, is_shortened: bool) -> Result<bool, LeaseLost> {
        let mut retries = if self.is_deploying() { 2 } else { 0 };
        let (transfers, ended) = loop {
            let artifacts = self.runner.queue.artifacts(self.claim);
            let output = self.output_transfer().filter(|_| is_shortened);
            // After a log was cut, the time or the space for more is lacking too. Its remark says so.
            if !self.upload.is_done() || artifacts.is_none() && output.is_none() {
                return Ok(false);
            }
            let mut transfers = [
                ("artifacts, which stay", artifacts, None),
                ("whole output, which stays", output, None),
            ];
            let sending = Box::pin(async {
                for (_, transfer, result) in &mut transfers {
                    *result = OptionFuture::from(transfer.as_mut().map(|it| &mut it.upload)).await;
                }
                Ok(())
            });
            let ended = self.await_artifacts(sending).await?;
            let has_failed = transfers.iter().any(|it| matches!(it.2, Some(Err(_))));
            if !has_failed || ended.is_err() || retries == 0 {
                break (transfers, ended);
            }
            retries -= 1;
            self.await_cluster().await?;
        };
        let is_sent = matches!(transfers[1], (.., Some(Ok(()))));
        for (what, transfer, result) in transfers {
            if let (Some(transfer), Err(error)) = (transfer, result.as_ref().unwrap_or(&ended)) {
                tracing::warn!(%error, job = self.claim.job.0, "could not send a job's files");
                let (location, reason) = (transfer.location, error.to_string());
                let remark = format!(
                    "\n[could not send the {what} in {location}: {reason:.REASON_CHARS_MAX$}]\n"
                );
                self.upload
                    .extend(vec![(mvm_exec::Stream::Stderr, remark.into_bytes())]);
            }
        }
        self.report_by = self.report_by.map(|at| at + GRACE);
        self.upload_rest().await.map(|()| is_sent)
    }

    /// Renews the lease during the upload.
    pub(super) async fn await_artifacts(
        &mut self,
        mut upload: BoxFuture<'_, io::Result<()>>,
    ) -> Result<io::Result<()>, LeaseLost> {
        let mut orders = self.runner.control.orders();
        let (mut deadline, mut reason) = (self.report_by, "the job's time limit is over");
        // A deployment has a longer limit of its own after a stop.
        let mut is_stopping = self.is_deploying();
        self.renewer.retry_unconfirmed();
        loop {
            let stop = async { drop(orders.wait_for(|order| *order == Order::GiveBack).await) };
            let (time, cause) = tokio::select! {
                biased;
                result = &mut upload => return Ok(result),
                Some(()) = OptionFuture::from(deadline.map(sleep_until)) => break,
                () = stop, if !is_stopping => {
                    is_stopping = true;
                    (GRACE, "the worker is stopping")
                }
                directive = self.renewer.next() => match directive? {
                    Directive::Continue => continue,
                    Directive::Cancel => (UPLOAD_TIME, "the job is being cancelled"),
                },
            };
            let end = Instant::now() + time;
            if deadline.is_none_or(|deadline| end < deadline) {
                (deadline, reason) = (Some(end), cause);
            }
        }
        Ok(Err(io::Error::other(reason)))
    }
}
