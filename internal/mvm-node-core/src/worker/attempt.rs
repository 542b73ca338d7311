//! Runs one attempt at a job: keeps its lease, uploads its output and reports its result.

use std::{
    collections::{BTreeMap, VecDeque},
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
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, sleep_until, timeout},
};

use super::{
    Directive, Failure, Queue, Update,
    control::Order,
    host::Host,
    log::Log,
    outputs::{Output, Outputs},
    under_way,
    work::{Event, Work},
};
use crate::{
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

/// The state that all attempts of a worker share. Each attempt runs in a task of its own.
pub(super) struct AttemptRunner {
    pub(super) queue: Arc<dyn Queue>,
    pub(super) host: Host,
    pub(super) outputs: Arc<Outputs>,
    pub(super) orders: watch::Receiver<Order>,
    /// Set when a job is given back because this host could not start it.
    pub(super) lost: AtomicBool,
}

/// Output chunks in upload order.
type Chunks = VecDeque<(RequestId, Update)>;

/// The result of uploading a chunk.
#[derive(PartialEq)]
enum UploadOutcome {
    Written,
    NoRoom,
    TooSlow,
}

impl AttemptRunner {
    /// Runs a job until it ends or its lease is lost. The claim was sent at `claimed_at`.
    pub(super) async fn run_attempt(&self, claim: RawClaim, claimed_at: Instant) {
        let mut attempt = JobAttempt::new(self, &claim, claimed_at);
        if attempt.run().await.is_err() {
            tracing::info!(
                job = claim.job.0,
                attempt = claim.token.0,
                "the job's lease has ended; it is stopped here"
            );
            attempt.keep_output();
        }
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
    /// Output that is not in the store yet.
    log: Log,
    chunks: u32,
    /// The chunks that the store has not acknowledged.
    unwritten: Chunks,
    /// The output on disk; `None` after a disk error.
    output: Option<Output>,
    /// The number of bytes of each stream that are in neither the log nor the file.
    lost: BTreeMap<mvm_exec::Stream, u64>,
}

impl<'a> JobAttempt<'a> {
    fn new(runner: &'a AttemptRunner, claim: &'a RawClaim, claimed_at: Instant) -> Self {
        let (queue, lease) = (&*runner.queue, runner.queue.lease());
        let send = move |number| renew(queue, claim, number).boxed();
        Self {
            runner,
            claim,
            lease,
            renewer: LeaseRenewer::new(lease, claimed_at, send),
            report_by: None,
            began: false,
            log: Log::new(),
            chunks: 0,
            unwritten: Chunks::new(),
            output: None,
            lost: BTreeMap::new(),
        }
    }

    async fn run(&mut self) -> Result<(), LeaseLost> {
        let work = Work::begin(&self.runner.host, &*self.runner.queue, self.claim);
        let report = match work {
            Ok(work) => self.supervise(work).await?,
            Err(report) => report,
        };
        if report == Report::Lost && !self.began {
            // This precedes the report, after which this worker could claim the job again.
            self.runner.lost.store(true, Ordering::Relaxed);
        }
        // Finished work does no harm if the job belongs to another worker by now. If it does not,
        // the report saves the job from running again.
        self.renewer.set_confirmation_timeout(Some(2 * self.lease));
        self.renewer.abandon_request();
        let left_out = self.end_log();
        self.upload_rest().await?;
        self.renewer.abandon_request();
        self.end_output(left_out || !self.unwritten.is_empty());
        self.update_until_decided("finish", Update::Finish(report))
            .await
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
        self.renewer.renew_now();
        let mut gather = tokio::time::interval(OUTPUT_BATCH_INTERVAL);
        gather.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut upload = None;
        let mut orders = self.runner.orders.clone();
        let mut given_back = false;
        loop {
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
            tokio::select! {
                event = work.next_event() => match event {
                    Event::Began => {
                        self.began = true;
                        if std::mem::take(&mut is_preparing) {
                            self.start().await?;
                        }
                    }
                    Event::Output(stream, bytes) => self.record_output(stream, &bytes),
                    Event::Omitted(stream, bytes) => self.record_omission(stream, bytes),
                    // The worker is stopping; the job itself was not cancelled.
                    Event::Ended(Report::Cancelled) if given_back => return Ok(Report::Lost),
                    // The end arrived before `Began`, but these reports require a start.
                    Event::Ended(report @ (Report::Succeeded { .. } | Report::TimedOut)) if is_preparing => {
                        return self.start().await.map(|()| report);
                    }
                    Event::Ended(report) => return Ok(report),
                },
                () = give_back => {
                    given_back = true;
                    work.kill();
                }
                directive = self.renewer.next() => {
                    // An early return drops the work, which stops it.
                    if directive? == Directive::Cancel {
                        work.cancel();
                    }
                }
                sent = under_way(&mut upload) => {
                    upload = None;
                    if sent? == UploadOutcome::Written {
                        self.unwritten.pop_front();
                        upload = self.upload();
                    }
                }
                _ = gather.tick(), if upload.is_none() => {
                    self.gather();
                    upload = self.upload();
                }
            }
        }
    }

    /// Reports the start, from which the job's time limit counts.
    async fn start(&mut self) -> Result<(), LeaseLost> {
        self.update_until_decided("start", Update::Start).await?;
        let limit = self.claim.spec.timeout_ms.map(Duration::from_millis);
        self.report_by = limit.map(|limit| Instant::now() + limit + UPLOAD_GRACE);
        Ok(())
    }

    /// Waits for an upload after the work has ended, and renews the lease meanwhile. On a slow
    /// link, the upload takes longer than a lease.
    async fn await_upload(
        &mut self,
        mut upload: BoxFuture<'a, Result<UploadOutcome, LeaseLost>>,
    ) -> Result<UploadOutcome, LeaseLost> {
        let mut confirmations = 0;
        self.renewer.retry_unconfirmed();
        while confirmations < RENEWALS_PER_CHUNK_MAX {
            let report_due = OptionFuture::from(self.report_by.map(sleep_until));
            tokio::select! {
                biased;
                sent = &mut upload => return sent,
                Some(()) = report_due => break,
                directive = self.renewer.next() => {
                    // There is no work left to cancel.
                    directive?;
                    confirmations += 1;
                }
            }
        }
        Ok(UploadOutcome::TooSlow)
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
        self.log.finish(|stream, bytes| {
            let lost = self.lost.get(&stream).copied().unwrap_or(0);
            let stream = match stream {
                mvm_exec::Stream::Stdout => "stdout",
                mvm_exec::Stream::Stderr => "stderr",
            };
            let place = self.runner.queue.long_output(job, token, stream);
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

    /// Splits new output into chunks.
    fn gather(&mut self) {
        for chunk in self.log.take() {
            let chunk = self.chunk(chunk);
            self.unwritten.push_back(chunk);
        }
    }

    /// Uploads the next chunk, if there is one. If the future is dropped, the chunk can be sent
    /// again.
    fn upload(&self) -> Option<BoxFuture<'a, Result<UploadOutcome, LeaseLost>>> {
        let (name, update) = self.unwritten.front()?.clone();
        let (queue, claim) = (&*self.runner.queue, self.claim);
        let writing = async move {
            Ok(
                match update_until_decided(queue, claim, &name, &update).await? {
                    Some(_) => UploadOutcome::Written,
                    None => UploadOutcome::NoRoom,
                },
            )
        };
        Some(writing.boxed())
    }

    /// Uploads the remaining output. If that fails, the job ends without it, because it would
    /// otherwise run again or time out.
    async fn upload_rest(&mut self) -> Result<(), LeaseLost> {
        // A node with free disk space may become the leader soon. The last third of the lease is
        // reserved for the report.
        let give_up_at = self.renewer.confirmed_at() + self.lease * 2 / 3;
        let job = &self.claim.job.0;
        self.gather();
        while let Some(upload) = self.upload() {
            match self.await_upload(upload).await? {
                UploadOutcome::Written => drop(self.unwritten.pop_front()),
                UploadOutcome::NoRoom if Instant::now() < give_up_at => {
                    tokio::time::sleep(OUTPUT_BATCH_INTERVAL).await
                }
                UploadOutcome::NoRoom => {
                    tracing::warn!(job, "the cluster has no room for the end of a job's output");
                    break;
                }
                UploadOutcome::TooSlow => {
                    tracing::warn!(
                        job,
                        "could not send the end of a job's output in time; the link is too slow, or a proxy refuses large requests"
                    );
                    self.mark_truncation().await;
                    break;
                }
            }
        }
        Ok(())
    }

    /// Tries once to end the log with a remark in place of the next chunk.
    async fn mark_truncation(&mut self) {
        let (queue, RawClaim { job, token, .. }) = (&*self.runner.queue, self.claim);
        let Some((_, Update::Log { number, stream, .. })) = self.unwritten.front() else {
            return;
        };
        let name = match stream {
            Stream::Stdout => "stdout",
            Stream::Stderr => "stderr",
        };
        let place = match self.output {
            Some(_) => format!("; all of it: {}", queue.long_output(job, *token, name)),
            None => String::new(),
        };
        let remark = Update::Log {
            number: *number,
            stream: *stream,
            bytes: format!("\n[the rest could not be sent in time{place}]\n").into_bytes(),
        };
        let name = request_id(self.claim, "cut");
        let _ = timeout(UPLOAD_GRACE / 3, queue.update(&name, job, *token, remark)).await;
    }

    fn chunk(&mut self, (stream, bytes): (mvm_exec::Stream, Vec<u8>)) -> (RequestId, Update) {
        let stream = match stream {
            mvm_exec::Stream::Stdout => Stream::Stdout,
            mvm_exec::Stream::Stderr => Stream::Stderr,
        };
        let number = self.chunks;
        self.chunks += 1;
        let update = Update::Log {
            number,
            stream,
            bytes,
        };
        (request_id(self.claim, &format!("log-{number}")), update)
    }

    async fn update_until_decided(&mut self, step: &str, update: Update) -> Result<(), LeaseLost> {
        let (queue, name) = (&*self.runner.queue, request_id(self.claim, step));
        let expiry = self.renewer.expiry();
        tokio::select! {
            biased;
            response = update_until_decided(queue, self.claim, &name, &update) => response.map(drop),
            lost = expiry => Err(lost),
        }
    }
}

/// Retries an update until it is applied or refused. Returns `None` for output that the leader has
/// no disk space for.
pub(crate) async fn update_until_decided(
    queue: &dyn Queue,
    claim: &RawClaim,
    name: &RequestId,
    update: &Update,
) -> Result<Option<Directive>, LeaseLost> {
    loop {
        match queue
            .update(name, &claim.job, claim.token, update.clone())
            .await
        {
            Ok(directive) => return Ok(Some(directive)),
            Err(Failure::NoRoom) if matches!(update, Update::Log { .. }) => return Ok(None),
            Err(Failure::Refused) => return Err(LeaseLost),
            Err(Failure::NoRoom | Failure::Unavailable | Failure::Unknown) => {
                tokio::time::sleep(OUTPUT_BATCH_INTERVAL).await;
            }
        }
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

fn request_id(claim: &RawClaim, step: &str) -> RequestId {
    id::own_request(&format!("{}-{}-{step}", claim.job, claim.token))
}

#[cfg(test)]
mod tests {
    use mvm_queue_core::{Answer, JobState, Query};
    use serde_json::json;

    use super::*;
    use crate::{
        store::{MemoryStore, Outage},
        worker::{
            Control, PROCESS_KIND,
            tests::{job, queue, store},
        },
    };

    /// Runs a job that ends at once with this output, during an outage. Returns the elapsed time.
    async fn end_with(output: &[u8], outage: Outage, outputs: &Arc<Outputs>) -> Duration {
        let store: Arc<MemoryStore> = store(PROCESS_KIND, json!({}));
        let queue = queue(&store);
        let claims = queue.claim(&RequestId("claim".into()), 1).await.unwrap();
        let runner = AttemptRunner {
            queue: Arc::clone(&queue),
            host: mvm_exec::Isolation::untried("/no/such/program").into(),
            outputs: Arc::clone(outputs),
            orders: Control::new(1).orders(),
            lost: AtomicBool::new(false),
        };
        let mut attempt = JobAttempt {
            began: true,
            output: Some(outputs.begin(&job(), claims[0].token).unwrap()),
            ..JobAttempt::new(&runner, &claims[0], Instant::now())
        };
        assert!(
            attempt
                .update_until_decided("start", Update::Start)
                .await
                .is_ok()
        );
        attempt.record_output(mvm_exec::Stream::Stdout, output);
        store.set_outage(Some(outage));
        let began = Instant::now();
        assert!(attempt.run().await.is_ok());
        let Answer::Job { job: Some(ended) } = store.answer(&Query::Job { job: job() }) else {
            panic!("the job is gone");
        };
        assert_eq!(ended.state, JobState::Failed);
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_job_ends_though_there_is_no_room_for_its_output() {
        let data_dir = tempfile::tempdir().unwrap();
        let outputs = Arc::new(Outputs::new(data_dir.path()));
        let took = end_with(b"output", Outage::DiskFull, &outputs).await;
        assert!(took < Duration::from_secs(15));
        let kept = outputs.open(
            &job(),
            mvm_queue_core::FencingToken(1),
            mvm_exec::Stream::Stdout,
        );
        assert_eq!(io::read_to_string(kept.unwrap()).unwrap(), "output");
    }

    #[tokio::test(start_paused = true)]
    async fn the_lease_is_kept_while_the_last_output_takes_longer_than_two() {
        let data_dir = tempfile::tempdir().unwrap();
        let outputs = Arc::new(Outputs::new(data_dir.path()));
        let slow = Outage::AnswersLate(Duration::from_millis(2_500));
        let took = end_with(&vec![b'x'; 500 * 1024], slow, &outputs).await;
        assert!(took > Duration::from_secs(30));
    }
}
