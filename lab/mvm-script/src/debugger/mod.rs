//! The engine of `mvm-ci debug`: a prompt on host time, which outlives the replays that it uses.
//!
//! ```text
//!  travel.py ══ socket ══ Debugger ── goto ──> starts a replay, then drops the previous one
//!                            └── all other requests ──> ReplayServer, on that replay's thread
//! ```
//!
//! Events, steps and bisection are in `travel.py`, and need only `goto`.

mod server;

use std::{
    path::Path,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::{FutureExt as _, future::LocalBoxFuture};
use mvm_lab_core::{
    event::{Event, Listener},
    report::{self, Colours, LineSender},
    runner::RunOptions,
    scenario::{Failure, Outcome},
    scratch,
};
use mvm_machine_core::process::PathGuard;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{
    mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    oneshot,
};

use self::server::{Call, ReplayServer};
use crate::{
    python::{self, PythonError},
    wire::{RequestError, RequestResult},
};

/// Replays the run up to a time, or to its end. The options have no settings of the original yet.
/// The future completes only if the replay could not reach or keep its stop.
pub type Replayer<'a> = &'a dyn Fn(RunOptions, Option<Duration>) -> LocalBoxFuture<'a, Failure>;

/// A request that only the debugger's prompt sends, as `{"travel": VERB}`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum TravelVerb {
    /// Moves to this many nanoseconds, or to the end.
    Goto(Option<u64>),
    /// Asks for the milliseconds that the current move has passed.
    Progress,
    /// Asks for the present stop.
    Position,
}

impl TravelVerb {
    fn of(ask: &Value) -> Option<TravelVerb> {
        TravelVerb::deserialize(ask.get("travel")?).ok()
    }
}

/// A Python prompt that moves through a deterministic run.
pub struct Debugger<'a> {
    replayer: Replayer<'a>,
    /// Prints events above the prompt.
    terminal: Arc<Mutex<Listener>>,
    /// The time of the latest event in the current move.
    progress_ms: Arc<AtomicU64>,
    lines: Option<UnboundedReceiver<String>>,
}

impl<'a> Debugger<'a> {
    /// Creates a debugger.
    ///
    /// # Errors
    ///
    /// If Python is unavailable.
    pub fn new(replayer: Replayer<'a>, colours: Colours) -> Result<Debugger<'a>, PythonError> {
        python::check_version()?;
        let (sender, lines) = LineSender::new();
        Ok(Debugger {
            replayer,
            terminal: Arc::new(Mutex::new(report::terminal(sender, colours, None))),
            progress_ms: Arc::default(),
            lines: Some(lines),
        })
    }

    /// Opens the prompt at the beginning of the run in `folder`, and serves it until it exits or
    /// `interrupted` completes.
    pub async fn run(
        mut self,
        folder: &Path,
        mut interrupted: Pin<&mut dyn Future<Output = Failure>>,
    ) -> Outcome {
        let lines = self.lines.take();
        let mut first = self.start(Some(Duration::ZERO))?;
        let arrived = tokio::select! {
            biased;
            failure = &mut interrupted => Err(failure),
            arrived = first.arrive() => arrived,
        };
        if arrived.is_err() {
            first.end().await;
            return arrived;
        }
        let (sender, calls) = unbounded_channel();
        let progress_ms = Arc::clone(&self.progress_ms);
        let prompt = async move {
            let answer = |ask: Value| match TravelVerb::of(&ask) {
                Some(TravelVerb::Progress) => {
                    std::future::ready(Ok(json!(progress_ms.load(Ordering::Relaxed)))).boxed()
                }
                Some(TravelVerb::Goto(_) | TravelVerb::Position) | None => {
                    call(sender.clone(), ask).boxed()
                }
            };
            tokio::select! {
                biased;
                failure = interrupted => Err(failure),
                outcome = python::run_debugger(folder, &answer, lines) => outcome,
            }
        };
        tokio::join!(prompt, self.route(first, calls)).0
    }

    /// Serves calls until the prompt has ended, then ends the last replay.
    async fn route(&self, mut present: Replay<'a>, mut calls: UnboundedReceiver<Call>) {
        while let Some(mut call) = calls.recv().await {
            let Some(TravelVerb::Goto(until)) = TravelVerb::of(&call.ask) else {
                // The caller notices if the replay is gone.
                let _ = present.calls.send(call);
                continue;
            };
            let until = until.map(Duration::from_nanos);
            let moved = self.go(&mut present, until, call.reply.closed()).await;
            let moved =
                moved.map_err(|why| RequestError::machine(format!("could not move: {why}")));
            // The prompt may have cancelled the call.
            let _ = call.reply.send(moved.map(|()| Value::Null));
        }
        present.end().await;
    }

    /// Replaces `present` with a replay up to `until`. A failed or cancelled move keeps it.
    async fn go(
        &self,
        present: &mut Replay<'a>,
        until: Option<Duration>,
        cancelled: impl Future<Output = ()>,
    ) -> Outcome {
        let mut other = self.start(until)?;
        let moved = tokio::select! {
            biased;
            () = cancelled => Ok(()),
            arrived = other.arrive() => arrived.map(|()| std::mem::swap(present, &mut other)),
        };
        other.end().await;
        moved
    }

    fn start(&self, until: Option<Duration>) -> Outcome<Replay<'a>> {
        let runs = scratch::folder().map_err(|error| Failure::trouble(&error))?;
        let (calls, receiver) = unbounded_channel();
        let server = ReplayServer::new(receiver);
        let is_shown = Arc::<AtomicBool>::default();
        let shows = Arc::clone(&is_shown);
        let (terminal, progress_ms) = (Arc::clone(&self.terminal), Arc::clone(&self.progress_ms));
        progress_ms.store(0, Ordering::Relaxed);
        let listener: Listener = Box::new(move |timed| {
            if !shows.load(Ordering::Relaxed) {
                progress_ms.store(timed.at_ms as u64, Ordering::Relaxed);
            } else if !matches!(timed.event, Event::Command { .. }) {
                (*terminal.lock())(timed);
            }
        });
        let options = RunOptions {
            listeners: vec![listener],
            inspector: Some(Arc::new(server)),
            ..RunOptions::new(runs.path().to_owned(), ["mvm-ci", "debug"])
        };
        Ok(Replay {
            running: (self.replayer)(options, until),
            calls,
            is_shown,
            _runs: runs,
        })
    }
}

/// A replay, with a temporary run directory.
struct Replay<'a> {
    running: LocalBoxFuture<'a, Failure>,
    calls: UnboundedSender<Call>,
    /// Whether its events are printed: not those of the past, nor those of its teardown.
    is_shown: Arc<AtomicBool>,
    _runs: PathGuard,
}

impl Replay<'_> {
    /// Waits until the replay has stopped, and serves calls.
    async fn arrive(&mut self) -> Outcome {
        tokio::select! {
            biased;
            failure = &mut self.running => Err(failure),
            Ok(_) = call(self.calls.clone(), json!({ "travel": "position" })) => {
                self.is_shown.store(true, Ordering::Relaxed);
                Ok(())
            }
        }
    }

    /// Drops the run, and removes its directory once its thread has dropped the server.
    async fn end(self) {
        self.is_shown.store(false, Ordering::Relaxed);
        drop(self.running);
        self.calls.closed().await;
    }
}

/// Sends a request, and waits for its result. Dropping the future cancels the request.
async fn call(calls: UnboundedSender<Call>, ask: Value) -> RequestResult {
    let (reply, result) = oneshot::channel();
    // A call that cannot be sent is dropped, which the next line reports.
    let _ = calls.send(Call { ask, reply });
    let gone = |_| RequestError::machine("this copy of the run has ended; goto() makes a new one");
    result.await.map_err(gone)?
}
