//! Holding one job: its lease, its output, its end.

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

/// Output waits so long for more of it.
const GATHER: Duration = Duration::from_millis(300);

/// If so many renewals succeed while one chunk of output does not, the link or a proxy will never carry it.
const RENEWALS_PER_CHUNK_MAX: u32 = 6;

/// How long after a job's time limit its output may delay its report. After 15 s, the leader records a timeout.
const UPLOAD_GRACE: Duration = Duration::from_secs(9);

/// Holds jobs, each in a task of its own.
pub(super) struct Holder {
    pub(super) queue: Arc<dyn Queue>,
    pub(super) host: Host,
    pub(super) outputs: Arc<Outputs>,
    pub(super) orders: watch::Receiver<Order>,
    /// Set when a job is given back that could not begin: the host is the reason.
    pub(super) lost: AtomicBool,
}

/// Output in the order in which the store takes it.
type Chunks = VecDeque<(RequestId, Update)>;

/// What became of a chunk.
#[derive(PartialEq)]
enum Sent {
    Written,
    NoRoom,
    TooSlow,
}

impl Holder {
    /// Runs a job, which was asked for at that time, to its end, or until it may be another's.
    pub(super) async fn hold(&self, claim: RawClaim, asked: Instant) {
        let mut held = Held::new(self, &claim, asked);
        if held.run().await.is_err() {
            tracing::info!(
                job = claim.job.0,
                attempt = claim.token.0,
                "the job's lease has ended; it is stopped here"
            );
            held.keep_output();
        }
    }
}

struct Held<'a> {
    holder: &'a Holder,
    claim: &'a RawClaim,
    lease: Duration,
    renewer: LeaseRenewer<'a, Directive>,
    /// When a job with a time limit must report, even without the rest of its output.
    report_by: Option<Instant>,
    /// Its work has, on this host.
    began: bool,
    /// Output that is not in the store yet.
    log: Log,
    chunks: u32,
    /// The chunks that the store has not acknowledged.
    unwritten: Chunks,
    /// The output, on disk; nothing if the disk does not take it.
    output: Option<Output>,
    /// How many bytes of each stream are kept nowhere.
    lost: BTreeMap<mvm_exec::Stream, u64>,
}

impl<'a> Held<'a> {
    fn new(holder: &'a Holder, claim: &'a RawClaim, asked: Instant) -> Self {
        let (queue, lease) = (&*holder.queue, holder.queue.lease());
        let send = move |number| renew(queue, claim, number).boxed();
        Self {
            holder,
            claim,
            lease,
            renewer: LeaseRenewer::new(lease, asked, send),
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
        let work = Work::begin(&self.holder.host, &*self.holder.queue, self.claim);
        let report = match work {
            Ok(work) => self.attend(work).await?,
            Err(report) => report,
        };
        if report == Report::Lost && !self.began {
            // Before others hear of it, this worker among them.
            self.holder.lost.store(true, Ordering::Relaxed);
        }
        // Finished work does no harm if the job belongs to another worker by now. If it does not,
        // the report saves the job from running again.
        self.renewer.set_confirmation_timeout(Some(2 * self.lease));
        self.renewer.abandon_request();
        let left_out = self.end_log();
        self.upload_rest().await?;
        self.renewer.abandon_request();
        self.end_output(left_out || !self.unwritten.is_empty());
        self.insist("finish", Update::Finish(report)).await
    }

    /// Keeps running work's lease and output until it has ended. Neither waits for the other, nor for a cluster that is slow to answer.
    async fn attend(&mut self, mut work: Work) -> Result<Report, LeaseLost> {
        let RawClaim { job, token, .. } = self.claim;
        self.output = self.kept(self.holder.outputs.begin(job, *token));
        let mut is_preparing = work.has_preparation();
        if !is_preparing {
            self.start().await?;
        }
        self.renewer.renew_now();
        let mut gather = tokio::time::interval(GATHER);
        gather.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut upload = None;
        let mut orders = self.holder.orders.clone();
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
                    Event::Output(stream, bytes) => self.note(stream, &bytes),
                    Event::Omitted(stream, bytes) => self.note_lost(stream, bytes),
                    // Stopped for our sake, not for the job's.
                    Event::Ended(Report::Cancelled) if given_back => return Ok(Report::Lost),
                    // The end has overtaken the beginning, and the queue accepts these only after a start.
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
                    // Dropping the work on the way out ends it.
                    if directive? == Directive::Cancel {
                        work.cancel();
                    }
                }
                sent = under_way(&mut upload) => {
                    upload = None;
                    if sent? == Sent::Written {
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

    /// Tells the cluster that the job's time counts from now.
    async fn start(&mut self) -> Result<(), LeaseLost> {
        self.insist("start", Update::Start).await?;
        let limit = self.claim.spec.timeout_ms.map(Duration::from_millis);
        self.report_by = limit.map(|limit| Instant::now() + limit + UPLOAD_GRACE);
        Ok(())
    }

    /// Waits for an upload after the work has ended, and keeps the lease meanwhile: on a slow link, it takes longer than a lease.
    async fn renewing(
        &mut self,
        mut upload: BoxFuture<'a, Result<Sent, LeaseLost>>,
    ) -> Result<Sent, LeaseLost> {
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
        Ok(Sent::TooSlow)
    }

    fn note(&mut self, stream: mvm_exec::Stream, bytes: &[u8]) {
        self.log.push(stream, bytes);
        self.write_to_disk(stream, bytes);
    }

    /// Says on disk what is missing there. The log keeps less than the disk, so its own remark counts these bytes too.
    fn note_lost(&mut self, stream: mvm_exec::Stream, bytes: u64) {
        *self.lost.entry(stream).or_default() += bytes;
        let remark = format!("\n[{bytes} bytes are left out here]\n");
        self.write_to_disk(stream, remark.as_bytes());
    }

    fn write_to_disk(&mut self, stream: mvm_exec::Stream, bytes: &[u8]) {
        if let Some(mut output) = self.output.take() {
            let written = output.write(stream, bytes);
            self.output = self.kept(written.map(|()| output));
        }
    }

    /// Brings the end of the output to the log. Returns whether the log lacks some of it.
    fn end_log(&mut self) -> bool {
        let (job, token) = (&self.claim.job, self.claim.token);
        let on_disk = self.output.is_some();
        self.log.finish(|stream, bytes| {
            let lost = self.lost.get(&stream).copied().unwrap_or(0);
            let stream = match stream {
                mvm_exec::Stream::Stdout => "stdout",
                mvm_exec::Stream::Stderr => "stderr",
            };
            let place = self.holder.queue.long_output(job, token, stream);
            let place = match (on_disk, lost) {
                (false, _) => String::new(),
                (true, 0) => format!("; all of it: {place}"),
                (true, lost) => format!("; all but {lost} of these bytes: {place}"),
            };
            format!("\n[{} bytes are left out here{place}]\n", bytes + lost)
        })
    }

    /// Forgets the output on disk, unless the store lacks some of it.
    fn end_output(&mut self, left_out: bool) {
        match self.output.take_if(|_| !left_out) {
            Some(output) => drop(self.kept(output.remove())),
            None => self.keep_output(),
        }
    }

    /// Leaves the output on disk, if it is there.
    fn keep_output(&mut self) {
        if let Some(output) = self.output.take() {
            self.kept(self.holder.outputs.keep(output));
        }
    }

    /// What a full or broken disk does not take is not worth the job.
    fn kept<T>(&self, tried: io::Result<T>) -> Option<T> {
        tried
            .inspect_err(|error| {
                let job = &self.claim.job.0;
                tracing::warn!(%error, job, "could not keep a job's output on disk");
            })
            .ok()
    }

    /// Cuts the output that has come into chunks.
    fn gather(&mut self) {
        for chunk in self.log.take() {
            let chunk = self.chunk(chunk);
            self.unwritten.push_back(chunk);
        }
    }

    /// Brings the next chunk to the store; nothing if there is none. If this is dropped, the chunk can be sent again.
    fn upload(&self) -> Option<BoxFuture<'a, Result<Sent, LeaseLost>>> {
        let (name, update) = self.unwritten.front()?.clone();
        let (queue, claim) = (&*self.holder.queue, self.claim);
        let writing = async move {
            Ok(match insist(queue, claim, &name, &update).await? {
                Some(_) => Sent::Written,
                None => Sent::NoRoom,
            })
        };
        Some(writing.boxed())
    }

    /// Brings the last output to the store. If that does not work, the job ends without it: else it would run again, or time out.
    async fn upload_rest(&mut self) -> Result<(), LeaseLost> {
        // Soon another node may lead, whose disk has room. The last third of the lease is for the report.
        let give_up_at = self.renewer.confirmed_at() + self.lease * 2 / 3;
        let job = &self.claim.job.0;
        self.gather();
        while let Some(upload) = self.upload() {
            match self.renewing(upload).await? {
                Sent::Written => drop(self.unwritten.pop_front()),
                Sent::NoRoom if Instant::now() < give_up_at => tokio::time::sleep(GATHER).await,
                Sent::NoRoom => {
                    tracing::warn!(job, "the cluster has no room for the end of a job's output");
                    break;
                }
                Sent::TooSlow => {
                    tracing::warn!(
                        job,
                        "could not send the end of a job's output in time; the link is too slow, or a proxy refuses large requests"
                    );
                    self.mark_the_cut().await;
                    break;
                }
            }
        }
        Ok(())
    }

    /// Tries once to end the log with a remark in place of the next chunk.
    async fn mark_the_cut(&mut self) {
        let (queue, RawClaim { job, token, .. }) = (&*self.holder.queue, self.claim);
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

    async fn insist(&mut self, what: &str, update: Update) -> Result<(), LeaseLost> {
        let (queue, name) = (&*self.holder.queue, request_id(self.claim, what));
        let expiry = self.renewer.expiry();
        tokio::select! {
            biased;
            response = insist(queue, self.claim, &name, &update) => response.map(drop),
            lost = expiry => Err(lost),
        }
    }
}

/// Asks for a change until it is decided. Returns nothing if it is output for which there is no room.
pub(crate) async fn insist(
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
                tokio::time::sleep(GATHER).await;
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

    /// Holds a job whose work ends at once with this output, during an outage. Returns how long that took.
    async fn end_with(output: &[u8], outage: Outage, outputs: &Arc<Outputs>) -> Duration {
        let store: Arc<MemoryStore> = store(PROCESS_KIND, json!({}));
        let queue = queue(&store);
        let claims = queue.claim(&RequestId("claim".into()), 1).await.unwrap();
        let holder = Holder {
            queue: Arc::clone(&queue),
            host: mvm_exec::Isolation::untried("/no/such/program").into(),
            outputs: Arc::clone(outputs),
            orders: Control::new(1).orders(),
            lost: AtomicBool::new(false),
        };
        let mut held = Held {
            began: true,
            output: Some(outputs.begin(&job(), claims[0].token).unwrap()),
            ..Held::new(&holder, &claims[0], Instant::now())
        };
        assert!(held.insist("start", Update::Start).await.is_ok());
        held.note(mvm_exec::Stream::Stdout, output);
        store.set_outage(Some(outage));
        let began = Instant::now();
        assert!(held.run().await.is_ok());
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
