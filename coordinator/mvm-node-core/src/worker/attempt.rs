//! Runs one attempt at a job: keeps its lease, uploads its output and reports its result.

mod artifacts;
mod deployment;

use std::{
    collections::BTreeMap,
    future::pending,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, OptionFuture},
};
use mvm_queue_core::{RawClaim, Report, RequestId, Stream};
use mvm_store_core::{always, sometimes};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, sleep_until},
};

use super::{
    Assignment, Directive, Failure, Queue, Update,
    control::{Control, Order},
    host::Host,
    log::Log,
    upload::{Progress, Upload},
    work::{Event, Work},
};
use crate::{
    artifacts::outputs::{self, Output, Outputs},
    config::LEASE,
    id,
    lease::{LeaseLost, LeaseRenewer},
};

/// Output is batched for this long. It is also the pause before a request is retried.
const OUTPUT_BATCH_INTERVAL: Duration = Duration::from_millis(300);

/// If this many renewals succeed during the upload of one chunk, the link or a proxy will never
/// carry the chunk.
const RENEWALS_PER_CHUNK_MAX: u32 = 6;

/// The time after a job's limit for which its output may delay its report. After 15 s, the leader
/// records a timeout.
const UPLOAD_GRACE: Duration = Duration::from_secs(9);

const STOPPED: &str = "\n[the job was killed, because its worker or node is stopping]\n";

/// The state that all attempts of a worker share. Each busy slot has a task of its own.
pub(super) struct AttemptRunner {
    pub(super) queue: Arc<dyn Queue>,
    pub(super) host: Host,
    pub(super) outputs: Arc<Outputs>,
    pub(super) control: Arc<Control>,
    /// Set when a job is given back because this host could not start it.
    pub(super) lost: AtomicBool,
}

/// A slot's next job, with the time at which its claim was first sent.
type NextJob = Option<(Assignment, Instant)>;

impl AttemptRunner {
    /// Runs a job, and those that are claimed as each one ends. The claim was sent at `claimed_at`.
    pub(super) async fn run_slot(&self, claim: RawClaim, claimed_at: Instant) {
        let is_started = false;
        let mut next = Some((Assignment { claim, is_started }, claimed_at));
        while let Some((Assignment { claim, is_started }, claimed_at)) = next.take() {
            let mut attempt = JobAttempt::new(self, &claim, claimed_at);
            attempt.is_started = is_started;
            match attempt.run().await {
                Ok(claimed) => next = claimed,
                Err(LeaseLost) => {
                    sometimes!(attempt.began, "worker: a running job loses its lease");
                    tracing::info!(
                        job = claim.job.0,
                        attempt = claim.token.0,
                        "the job's lease has ended; it is stopped here"
                    );
                    attempt.keep_output();
                }
            }
        }
    }

    /// Whether a slot that becomes free may take another job.
    fn takes_next_job(&self) -> bool {
        !self.control.is_draining()
            && self.control.busy() <= self.control.slots()
            && !self.control.needs_trial()
            && self.control.host_error().is_none()
            && !self.lost.load(Ordering::Relaxed)
    }
}

struct JobAttempt<'a> {
    runner: &'a AttemptRunner,
    claim: &'a RawClaim,
    lease: Duration,
    renewer: LeaseRenewer<'a, Directive>,
    /// The time at which a job with a limit must report, even without the rest of its output.
    report_by: Option<Instant>,
    /// Whether the work has started on this host.
    began: bool,
    /// Whether the claim has started the job in the store.
    is_started: bool,
    /// Delays the worker's stop.
    deployment: Option<watch::Receiver<()>>,
    /// Output that is not in the store yet.
    log: Log,
    upload: Upload<'a>,
    /// The output on disk; `None` after a disk error.
    output: Option<Output>,
    /// The number of bytes of each stream that are in neither the log nor the file.
    lost: BTreeMap<mvm_exec::Stream, u64>,
}

impl<'a> JobAttempt<'a> {
    fn new(runner: &'a AttemptRunner, claim: &'a RawClaim, claimed_at: Instant) -> Self {
        let queue = &*runner.queue;
        let lease = claim.lease_ms.map_or(queue.lease(), Duration::from_millis);
        let send = move |number| renew(queue, claim, number).boxed();
        // A deployment must soon hear of its release, however long its lease is.
        let pace = if claim.is_deployment {
            lease.min(LEASE)
        } else {
            lease
        };
        let mut renewer = LeaseRenewer::new(pace, claimed_at, send);
        renewer.set_confirmation_timeout(Some(lease));
        Self {
            runner,
            claim,
            lease,
            renewer,
            report_by: None,
            began: false,
            is_started: false,
            deployment: None,
            log: Log::default(),
            upload: Upload::new(queue, claim),
            output: None,
            lost: BTreeMap::new(),
        }
    }

    async fn run(&mut self) -> Result<NextJob, LeaseLost> {
        self.confirm_late_claim().await?;
        let work = Work::begin(&self.runner.host, &*self.runner.queue, self.claim);
        let report = match work {
            Ok(work) => self.supervise(work).await?,
            Err(report) => report,
        };
        sometimes!(report == Report::TimedOut, "worker: a job times out");
        sometimes!(
            report == Report::Cancelled,
            "worker: a running job is cancelled"
        );
        if report == Report::Lost && !self.began {
            // This precedes the report, after which this worker could claim the job again.
            self.runner.lost.store(true, Ordering::Relaxed);
        }
        before(self.stop_timeout(), self.deliver(report)).await
    }

    /// Sends the rest of the log, the artifacts and the report.
    async fn deliver(&mut self, report: Report) -> Result<NextJob, LeaseLost> {
        // Finished work does no harm if the job belongs to another worker by now. If it does not,
        // the report saves the job from running again.
        let timeout = (!self.is_deploying()).then_some(2 * self.lease);
        self.renewer.set_confirmation_timeout(timeout);
        self.await_cluster().await?;
        self.renewer.abandon_request();
        let left_out = self.end_log();
        let is_sent = match self.upload_rest().await {
            Ok(()) => self.send_files(left_out).await?,
            // A node's own error is a refusal too, and must not make the outcome unknown.
            Err(LeaseLost) if self.is_deploying() => false,
            Err(lost) => return Err(lost),
        };
        self.renewer.abandon_request();
        self.end_output(!is_sent && (left_out || !self.upload.is_done()));
        self.finish(report).await
    }

    /// Renews a lease that may have ended while its claim was retried, before any work begins.
    async fn confirm_late_claim(&mut self) -> Result<(), LeaseLost> {
        let age = self.renewer.confirmed_at().elapsed();
        if age > self.lease / 2 {
            sometimes!("worker: a late claim needs a renewal first");
            self.renewer
                .set_confirmation_timeout(Some(age + self.lease));
            self.renewer.next().await?;
            self.renewer.set_confirmation_timeout(Some(self.lease));
        }
        Ok(())
    }

    async fn finish(&mut self, report: Report) -> Result<NextJob, LeaseLost> {
        // A job that is given back would be the next one, and another host should get its chance.
        if report == Report::Lost || !self.runner.takes_next_job() {
            self.update_until_decided("finish", Update::Finish(report))
                .await?;
            return Ok(None);
        }
        let (queue, claim, sent_at) = (&*self.runner.queue, self.claim, Instant::now());
        let request = request_id(claim, "finish");
        let finishing = until_decided(|| queue.finish_and_claim(&request, claim, report.clone()));
        let next = before(self.renewer.expiry(), finishing).await?;
        sometimes!(next.is_some(), "worker: a report claims the next job");
        always!(
            next.as_ref()
                .is_none_or(|next| next.claim.job != claim.job || next.claim.token > claim.token),
            "worker: a job returns only with a newer token",
            claim.job,
            claim.token
        );
        Ok(next.map(|next| (next, sent_at)))
    }

    /// Renews the lease and uploads output until the work ends. Neither blocks the other, and a
    /// slow cluster does not block the work.
    async fn supervise(&mut self, mut work: Work) -> Result<Report, LeaseLost> {
        let RawClaim { job, token, .. } = self.claim;
        self.output = self.warn_on_disk_error(self.runner.outputs.begin(job, *token));
        let mut is_preparing = work.has_preparation();
        if !is_preparing {
            self.start().await?;
        }
        if !self.is_started {
            self.renewer.renew_now();
        }
        let mut gather = tokio::time::interval(OUTPUT_BATCH_INTERVAL);
        gather.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut orders = self.runner.control.orders();
        let (mut given_back, mut is_released, mut is_log_refused) = (false, false, false);
        loop {
            let is_deploying = self.is_deploying();
            let give_back = async {
                if given_back
                    || orders
                        .wait_for(|order| *order == Order::GiveBack)
                        .await
                        .is_err()
                {
                    pending().await
                }
            };
            let is_uploaded = self.upload.is_done();
            tokio::select! {
                event = work.next_event() => match event {
                    Event::Began if self.claim.is_deployment => {
                        (self.began, is_preparing) = (true, false);
                        if self.runner.control.is_stopping() {
                            return Ok(Report::Lost);
                        }
                        match before(self.stop_timeout(), self.start_deployment()).await? {
                            Directive::Continue => work.proceed(),
                            Directive::Cancel => return Ok(Report::Cancelled),
                        }
                    }
                    Event::Began => {
                        self.began = true;
                        if std::mem::take(&mut is_preparing) {
                            self.start().await?;
                        }
                    }
                    Event::Output(stream, bytes) => self.record_output(stream, &bytes),
                    Event::Omitted(stream, bytes) => self.record_omission(stream, bytes),
                    Event::Ended(_) if is_released => return Err(LeaseLost),
                    // The worker is stopping; the job itself was not cancelled.
                    Event::Ended(Report::Cancelled) if given_back => {
                        // The streams of other kinds have only what the job wrote.
                        if self.claim.spec.kind == mvm_job_core::KIND {
                            self.record_output(mvm_exec::Stream::Stderr, STOPPED.as_bytes());
                        }
                        return Ok(Report::Lost);
                    }
                    // The end arrived before `Began`, but these reports require a start.
                    Event::Ended(report @ (Report::Succeeded { .. } | Report::TimedOut)) if is_preparing => {
                        return self.start().await.map(|()| report);
                    }
                    Event::Ended(report) => return Ok(report),
                },
                () = give_back, if !is_deploying => {
                    given_back = true;
                    work.kill();
                }
                directive = self.renewer.next(), if !is_released => {
                    is_released = is_deploying && directive.is_err();
                    is_log_refused = is_released;
                    // An early return drops the work, which kills it.
                    if is_released || directive? == Directive::Cancel {
                        work.cancel();
                    }
                }
                progress = self.upload.advance(), if !is_log_refused => match progress {
                    // A node's own error is a refusal too, so the next renewal decides.
                    Err(LeaseLost) if is_deploying => is_log_refused = true,
                    Err(lost) => return Err(lost),
                    Ok(_) => {}
                },
                _ = gather.tick(), if is_uploaded => self.upload.extend(self.log.take()),
            }
        }
    }

    /// Reports the start, from which the job's time limit counts.
    async fn start(&mut self) -> Result<(), LeaseLost> {
        if !self.is_started {
            self.update_until_decided("start", Update::Start).await?;
        }
        self.start_time_limit();
        Ok(())
    }

    fn start_time_limit(&mut self) {
        let limit = self.claim.spec.timeout_ms.map(Duration::from_millis);
        self.report_by = limit.map(|limit| Instant::now() + limit + UPLOAD_GRACE);
    }

    /// Waits for an upload after the work has ended, and renews the lease meanwhile. On a slow
    /// link, the upload takes longer than a lease. Returns `None` if it takes too long.
    async fn await_upload(&mut self) -> Result<Option<Progress>, LeaseLost> {
        let mut confirmations = 0;
        self.renewer.retry_unconfirmed();
        while confirmations < RENEWALS_PER_CHUNK_MAX {
            let report_due = OptionFuture::from(self.report_by.map(sleep_until));
            tokio::select! {
                biased;
                progress = self.upload.advance() => return progress.map(Some),
                Some(()) = report_due => break,
                directive = self.renewer.next() => {
                    // There is no work left to cancel.
                    directive?;
                    confirmations += 1;
                }
            }
        }
        Ok(None)
    }

    fn record_output(&mut self, stream: mvm_exec::Stream, bytes: &[u8]) {
        self.log.push(stream, bytes);
        self.write_to_disk(stream, bytes);
    }

    /// Marks a gap in the file. The log keeps less than the file, so its own marker counts these
    /// bytes too.
    fn record_omission(&mut self, stream: mvm_exec::Stream, bytes: u64) {
        *self.lost.entry(stream).or_default() += bytes;
        let remark = format!("\n[{bytes} bytes are left out here]\n");
        self.write_to_disk(stream, remark.as_bytes());
    }

    fn write_to_disk(&mut self, stream: mvm_exec::Stream, bytes: &[u8]) {
        if let Some(mut output) = self.output.take() {
            let written = output.write(stream, bytes);
            self.output = self.warn_on_disk_error(written.map(|()| output));
        }
    }

    /// Adds the end of the output to the log. Returns whether the log is truncated.
    fn end_log(&mut self) -> bool {
        let (job, token) = (&self.claim.job, self.claim.token);
        let on_disk = self.output.is_some();
        let will_be_sent = self.output_transfer().is_some();
        self.log.finish(|stream, bytes| {
            let lost = self.lost.get(&stream).copied().unwrap_or(0);
            let stream = match stream {
                mvm_exec::Stream::Stdout => "stdout",
                mvm_exec::Stream::Stderr => "stderr",
            };
            let place = match will_be_sent {
                true => outputs::href(job, token, stream),
                false => self.runner.queue.long_output(job, token, stream),
            };
            let place = match (on_disk, lost) {
                (false, _) => String::new(),
                (true, 0) => format!("; all of it: {place}"),
                (true, lost) => format!("; all but {lost} of these bytes: {place}"),
            };
            format!("\n[{} bytes are left out here{place}]\n", bytes + lost)
        })
    }

    /// Removes the output from disk, unless the store lacks some of it.
    fn end_output(&mut self, left_out: bool) {
        match self.output.take_if(|_| !left_out) {
            Some(output) => drop(self.warn_on_disk_error(output.remove())),
            None => self.keep_output(),
        }
    }

    /// Leaves the output on disk, if it is there.
    fn keep_output(&mut self) {
        if let Some(output) = self.output.take() {
            self.warn_on_disk_error(self.runner.outputs.keep(output));
        }
    }

    /// Logs a disk error. A full or broken disk must not fail the job.
    fn warn_on_disk_error<T>(&self, tried: io::Result<T>) -> Option<T> {
        tried
            .inspect_err(|error| {
                let job = &self.claim.job.0;
                tracing::warn!(%error, job, "could not keep a job's output on disk");
            })
            .ok()
    }

    /// Uploads the remaining output. If that fails, the job ends without it, because it would
    /// otherwise run again or time out.
    async fn upload_rest(&mut self) -> Result<(), LeaseLost> {
        // A node with free disk space may become the leader soon. The last third of the lease is
        // reserved for the report.
        let give_up_at = self.renewer.confirmed_at() + self.lease * 2 / 3;
        let job = &self.claim.job.0;
        self.upload.extend(self.log.take());
        while !self.upload.is_done() {
            match self.await_upload().await? {
                Some(Progress::NoRoom) if Instant::now() >= give_up_at => {
                    tracing::warn!(job, "the cluster has no room for the end of a job's output");
                    return self
                        .cut_log("stored, because the cluster's disk is full")
                        .await;
                }
                Some(Progress::Written | Progress::NoRoom) => {}
                None => {
                    tracing::warn!(
                        job,
                        "could not send the end of a job's output in time; the link is too slow, or a proxy refuses large requests"
                    );
                    return self.cut_log("sent in time").await;
                }
            }
        }
        Ok(())
    }

    /// Marks the log as incomplete. If the lease ends first, the leader does that.
    async fn cut_log(&mut self, reason: &str) -> Result<(), LeaseLost> {
        let (queue, RawClaim { job, token, .. }) = (&*self.runner.queue, self.claim);
        let place = |stream| match stream {
            Stream::Stdout => queue.long_output(job, *token, "stdout"),
            Stream::Stderr => queue.long_output(job, *token, "stderr"),
        };
        let places: Vec<_> = self
            .upload
            .pending_streams()
            .into_iter()
            .map(place)
            .collect();
        let mut reason = match (&self.output, self.lost.is_empty()) {
            (Some(_), true) => format!("{reason}; all of it: {}", places.join(" and ")),
            (Some(_), false) => format!("{reason}; more of it: {}", places.join(" and ")),
            (None, _) => reason.to_owned(),
        };
        if let Some(transfer) = queue.artifacts(self.claim) {
            reason = format!("{reason}; the artifacts stay in {}", transfer.location);
        }
        if before(self.renewer.expiry(), self.upload.cut(&reason)).await? == Progress::NoRoom {
            // A leader with room for a renewal accepts the remark, unless it is of an older release.
            self.renewer.confirm().await?;
            before(self.renewer.expiry(), self.upload.cut(&reason)).await?;
        }
        Ok(())
    }

    async fn update_until_decided(&mut self, step: &str, update: Update) -> Result<(), LeaseLost> {
        let (queue, name) = (&*self.runner.queue, request_id(self.claim, step));
        let updating = update_until_decided(queue, self.claim, &name, &update);
        before(self.renewer.expiry(), updating).await.map(drop)
    }
}

/// Awaits a request, unless the lease expires first.
async fn before<T>(
    expiry: impl Future<Output = LeaseLost>,
    request: impl Future<Output = Result<T, LeaseLost>>,
) -> Result<T, LeaseLost> {
    tokio::select! {
        biased;
        response = request => response,
        lost = expiry => Err(lost),
    }
}

/// Retries an update until it is applied or refused. The result suits a [`LeaseRenewer`].
pub(crate) async fn update_until_decided(
    queue: &dyn Queue,
    claim: &RawClaim,
    name: &RequestId,
    update: &Update,
) -> Result<Option<Directive>, LeaseLost> {
    let send = || queue.update(name, &claim.job, claim.token, update.clone());
    until_decided(send).await.map(Some)
}

async fn until_decided<'a, T>(
    send: impl Fn() -> BoxFuture<'a, Result<T, Failure>>,
) -> Result<T, LeaseLost> {
    loop {
        match send().await {
            Ok(response) => return Ok(response),
            Err(Failure::Refused) => return Err(LeaseLost),
            Err(Failure::NoRoom | Failure::Unavailable | Failure::Unknown) => {}
        }
        tokio::time::sleep(OUTPUT_BATCH_INTERVAL).await;
    }
}

async fn renew(
    queue: &dyn Queue,
    claim: &RawClaim,
    number: u64,
) -> Result<Option<Directive>, LeaseLost> {
    let request = request_id(claim, &format!("renew-{number}"));
    match queue
        .update(&request, &claim.job, claim.token, Update::Renew)
        .await
    {
        Ok(directive) => Ok(Some(directive)),
        Err(Failure::Refused) => Err(LeaseLost),
        // The next renewal may get through.
        Err(Failure::NoRoom | Failure::Unavailable | Failure::Unknown) => Ok(None),
    }
}

pub(super) fn request_id(claim: &RawClaim, step: &str) -> RequestId {
    id::own_request(&format!("{}-{}-{step}", claim.job, claim.token))
}

#[cfg(test)]
mod tests;
