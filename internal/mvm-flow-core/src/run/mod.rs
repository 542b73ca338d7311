//! One run of an execution by its owner: from its claim to its end, or to where it waits.
//!
//! ```text
//!   claim ──▶ journal read, module compiled ──▶ guest ⇄ Live (core + effects + tail) ──▶ finish | park
//!                 meanwhile: orders (cancel: at once; pause: at the next command)
//! ```

mod host;

use std::{
    panic::AssertUnwindSafe,
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures_util::FutureExt;
use tokio::sync::watch;

use self::host::Live;
use crate::{
    callers::Callers,
    guest::{CannotRun, Guests},
    http::Http,
    id::UnixMillis,
    journal::{Claim, Journal, Order, Outcome, Refused},
    limits::Room,
    metrics::{Ended, Metrics},
    record::{Record, read},
    refusal::{fail, settle},
    secrets::Secrets,
};

/// How often is looked at the wall clock.
const WALL_CHECK: Duration = Duration::from_secs(1);

/// What all runs of an engine share.
#[derive(Debug)]
pub(crate) struct Rim<J: Journal> {
    pub(crate) journal: Arc<J>,
    pub(crate) guests: Guests<Live<J>>,
    pub(crate) http: Http,
    pub(crate) secrets: Secrets,
    /// The name of this engine, for journals.
    pub(crate) name: String,
    pub(crate) room: Arc<Room>,
    /// How long a guest that waits stays in memory.
    pub(crate) patience: Duration,
    pub(crate) callers: Callers,
    pub(crate) metrics: Arc<Metrics>,
}

/// Runs an execution. `stop` asks it to give the execution back at its next command.
pub(crate) async fn run<J: Journal>(rim: &Arc<Rim<J>>, claim: Claim, stop: watch::Receiver<bool>) {
    let claim = Arc::new(claim);
    let id = claim.id;
    rim.metrics.run_begins();
    let (pause, paused) = watch::channel(false);
    let running = AssertUnwindSafe(attempt(rim, &claim, stop, paused)).catch_unwind();
    let ended = tokio::select! {
        ended = running => match ended {
            Ok(ended) => ended,
            // A defect of ours, which the next run would meet again.
            Err(_panic) => fail(&*rim.journal, &claim, "the engine panicked".into()).await,
        },
        order = orders(&*rim.journal, &claim, &pause) => order.map(|()| Ended::Cancelled),
    };
    let ended = match ended {
        Ok(ended) => ended,
        Err(refused) => settle(&*rim.journal, &claim, refused).await,
    };
    if matches!(ended, Ended::Completed | Ended::Failed | Ended::Cancelled) {
        rim.callers.forget(id);
    }
    rim.metrics.run_ended(ended);
}

/// Waits for the order to end it, which is obeyed, and passes on the one to pause.
async fn orders<J: Journal>(
    journal: &J,
    claim: &Claim,
    pause: &watch::Sender<bool>,
) -> Result<(), Refused> {
    let mut news = journal.watch(claim.id);
    loop {
        match journal.order(claim).await? {
            Order::GoOn => {}
            Order::Pause => {
                pause.send_replace(true);
            }
            Order::Cancel(reason) => {
                tracing::info!(workflow = %claim.id, reason, "cancelled");
                return journal
                    .finish(claim, None, Outcome::Cancelled { reason })
                    .await;
            }
        }
        news.changed().await;
    }
}

async fn attempt<J: Journal>(
    rim: &Arc<Rim<J>>,
    claim: &Arc<Claim>,
    stop: watch::Receiver<bool>,
    paused: watch::Receiver<bool>,
) -> Result<Ended, Refused> {
    let journal = &*rim.journal;
    let mut frames = Vec::new();
    while (frames.len() as u64) < claim.frames {
        let more = journal.frames(claim.id, frames.len() as u64).await?;
        if more.is_empty() {
            break;
        }
        frames.extend(more);
    }
    let had = frames.len() as u64;
    let had_bytes: usize = frames.iter().map(Vec::len).sum();
    let past: Vec<_> = match read(&frames) {
        Ok(records) => records.into_iter().map(|(_, record)| record).collect(),
        Err(error) => return fail(journal, claim, error.to_string()).await,
    };
    drop(frames);
    let bytes = async { Ok::<_, NotRun>(journal.module_bytes(&claim.hash).await?) };
    let module = match rim.guests.module(&claim.hash, bytes).await {
        Ok(module) => module,
        Err(NotRun::Refused(refused)) => return Err(refused),
        Err(NotRun::Cannot(error)) => return fail(journal, claim, error.to_string()).await,
    };
    if !module.has(&claim.workflow) {
        let reason = format!(
            "module {} {} has no workflow {:?}",
            claim.module, claim.version, claim.workflow
        );
        return fail(journal, claim, reason).await;
    }
    let limits = rim.room.limits().of(&claim.module);
    let began = past.iter().find_map(|record| match record {
        Record::Taken { at, .. } => Some(*at),
        _ => None,
    });
    let began = began.unwrap_or_else(|| UnixMillis::of(SystemTime::now()));
    let past = Past {
        frames: had,
        bytes: had_bytes as u64,
        records: past,
        began,
    };
    let live = Live::new(rim, claim, module.clone(), past, stop, paused);
    let running = async {
        let (end, live) = module.run(&claim.workflow, live, limits.guest).await;
        live.ended(end).await
    };
    let Some(run_time) = limits.run_time else {
        return running.await;
    };
    tokio::select! {
        ended = running => ended,
        () = until(after(began, run_time)) => {
            let reason = format!(
                "it has not ended within {} s, the time limit of module {}",
                run_time.as_secs(),
                claim.module
            );
            fail(journal, claim, reason).await
        }
    }
}

/// What an execution did before this run.
struct Past {
    /// Of its journal.
    frames: u64,
    bytes: u64,
    records: Vec<Record>,
    /// When its first run began.
    began: UnixMillis,
}

fn after(time: UnixMillis, duration: Duration) -> UnixMillis {
    let millis = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
    UnixMillis(time.0.saturating_add(millis))
}

/// Waits for a time by the wall clock, which may be set meanwhile.
async fn until(time: UnixMillis) {
    while let Some(left) = left(time) {
        tokio::time::sleep(left.min(WALL_CHECK)).await;
    }
}

/// Why a module is not run.
enum NotRun {
    Refused(Refused),
    Cannot(CannotRun),
}

impl From<Refused> for NotRun {
    fn from(refused: Refused) -> Self {
        Self::Refused(refused)
    }
}

impl From<CannotRun> for NotRun {
    fn from(error: CannotRun) -> Self {
        Self::Cannot(error)
    }
}

/// Returns once something was told; never, if nobody is left to tell it.
pub(crate) async fn told(something: &mut watch::Receiver<bool>) {
    if something.wait_for(|told| *told).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// How long it is until a time; nothing if that is past.
fn left(until: UnixMillis) -> Option<Duration> {
    let left = until.0.saturating_sub(UnixMillis::of(SystemTime::now()).0);
    u64::try_from(left)
        .ok()
        .filter(|left| *left > 0)
        .map(Duration::from_millis)
}
