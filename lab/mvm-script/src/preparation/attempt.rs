//! One start of a script: it records or replays the requests, and handles the workload's calls for
//! the checkpoint.

use std::{
    convert::Infallible,
    future::pending,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use mvm_lab_core::{cluster_cache::FormationRequest, scenario::Outcome};
use mvm_machine_core::cache::{ContentKey, Workspace};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::{Notify, mpsc};

use super::{
    Preparation,
    history::ReplayHistory,
    record::{PreparationRecord, RequestRole, request_key, role},
    recording::Recording,
};
use crate::{
    session::ScriptSession,
    wire::{PreparationMode, RequestResult, ScriptRequest},
};

const DIFFERS: &str = "the script's preparation differs from run to run, for example by random values, times or paths of the run directory";

/// One start of a script whose preparation may be cached.
pub(crate) struct ScriptAttempt<'p> {
    preparation: &'p Preparation<'p>,
    phase: Mutex<AttemptPhase>,
    /// Set during a replay, whose output is dropped.
    quiet: Arc<AtomicBool>,
    abandoned: Notify,
}

enum AttemptPhase {
    Recording(Recording),
    /// `next` is the next exchange. `inputs` are set if the replay has reached the workload and
    /// does not fit their checkpoint.
    Replaying {
        record: PreparationRecord,
        next: usize,
        inputs: Option<String>,
    },
    /// The machines may have changed, so the script cannot start again if it ends now.
    Restoring,
    /// The session is live. The reason is reported if the script calls the workload.
    Uncacheable(String),
    /// The session is live, and the preparation is over.
    Over,
}

/// The reason why a replay did not lead to restored machines.
pub(crate) enum ReplayMiss {
    /// The script did not follow the record with these requests.
    Differs(ContentKey),
    /// The checkpoint for these inputs of the workload is missing, is unusable or has another
    /// record.
    Inputs(String),
}

impl<'p> ScriptAttempt<'p> {
    pub(super) fn recording(preparation: &'p Preparation<'p>, turn: Option<Workspace>) -> Self {
        ScriptAttempt::new(preparation, AttemptPhase::Recording(Recording::new(turn)))
    }

    pub(super) fn replaying(preparation: &'p Preparation<'p>, record: PreparationRecord) -> Self {
        let phase = AttemptPhase::Replaying {
            record,
            next: 0,
            inputs: None,
        };
        ScriptAttempt::new(preparation, phase)
    }

    pub(super) fn uncacheable(preparation: &'p Preparation<'p>, why: &str) -> Self {
        ScriptAttempt::new(preparation, AttemptPhase::Uncacheable(why.to_owned()))
    }

    fn new(preparation: &'p Preparation<'p>, phase: AttemptPhase) -> Self {
        ScriptAttempt {
            preparation,
            quiet: Arc::new(matches!(phase, AttemptPhase::Replaying { .. }).into()),
            phase: Mutex::new(phase),
            abandoned: Notify::new(),
        }
    }

    /// Returns whether requests are recorded or replayed now.
    pub(crate) fn mode(&self) -> Option<PreparationMode> {
        match *self.phase.lock() {
            AttemptPhase::Recording(_) => Some(PreparationMode::Record),
            AttemptPhase::Replaying { .. } => Some(PreparationMode::Replay),
            AttemptPhase::Restoring | AttemptPhase::Uncacheable(_) | AttemptPhase::Over => None,
        }
    }

    /// Returns a flag that is set while the script's output is to be dropped.
    pub(crate) fn quiet(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.quiet)
    }

    /// Waits until the replay cannot continue. The script must be ended then.
    pub(crate) async fn abandoned(&self) {
        self.abandoned.notified().await;
    }

    /// Ends the attempt. Returns a miss if the session never went live, so that the script's
    /// outcome means nothing.
    pub(crate) fn finish(self) -> Option<ReplayMiss> {
        match self.enter(AttemptPhase::Over) {
            AttemptPhase::Replaying { record, inputs, .. } => Some(inputs.map_or_else(
                || ReplayMiss::Differs(record.requests()),
                ReplayMiss::Inputs,
            )),
            AttemptPhase::Recording(_)
            | AttemptPhase::Restoring
            | AttemptPhase::Uncacheable(_)
            | AttemptPhase::Over => None,
        }
    }

    /// Answers a request from the record, or passes it to the session.
    pub(crate) async fn answer(&self, session: &ScriptSession<'_>, asked: Value) -> RequestResult {
        let Some(mode) = self.mode() else {
            return self.dispatch(session, ScriptRequest::read(asked)?).await;
        };
        let request = asked.to_string();
        let ask = ScriptRequest::read(asked)?;
        match (role(&ask), mode) {
            (RequestRole::Live, _) | (RequestRole::Log, PreparationMode::Record) => {}
            (RequestRole::Log, PreparationMode::Replay) => return Ok(Value::Null),
            (RequestRole::Uncacheable(why), PreparationMode::Record) => {
                self.refuse(&format!("the script {why}"))
            }
            (RequestRole::Uncacheable(_), PreparationMode::Replay) => return self.abandon().await,
            (RequestRole::Recorded(source), PreparationMode::Record) => {
                return self.record(&request, source, session.dispatch(ask)).await;
            }
            (RequestRole::Recorded(source), PreparationMode::Replay) => {
                let key = self.key(&request, source).await;
                return match key.and_then(|key| self.replay(&key)) {
                    Some(response) => response,
                    None => self.abandon().await,
                };
            }
        }
        self.dispatch(session, ask).await
    }

    async fn dispatch(&self, session: &ScriptSession<'_>, ask: ScriptRequest) -> RequestResult {
        let is_workload = matches!(ask, ScriptRequest::Workload(_));
        let work = Box::pin(session.dispatch(ask));
        if is_workload {
            self.run_workload(session, work).await
        } else {
            work.await
        }
    }

    /// Runs a workload, which ends the preparation. `work` must not have been polled.
    async fn run_workload<T>(
        &self,
        session: &ScriptSession<'_>,
        work: impl Future<Output = T>,
    ) -> T {
        let formed = &self.preparation.run.formed;
        let done = tokio::select! {
            done = work => done,
            never = self.serve(session, formed.delegate()) => match never {},
        };
        if self.mode() == Some(PreparationMode::Replay) {
            return self.abandon().await;
        }
        self.enter(AttemptPhase::Over);
        done
    }

    async fn serve(
        &self,
        session: &ScriptSession<'_>,
        mut calls: mpsc::Receiver<FormationRequest>,
    ) -> Infallible {
        // A workload that does not wait for its reply has been dropped.
        while let Some(call) = calls.recv().await {
            match call {
                FormationRequest::Restore(inputs, reply) => {
                    _ = reply.send(self.restore(session, inputs).await)
                }
                FormationRequest::Keep(inputs, reply) => {
                    _ = reply.send(self.keep(session, &inputs).await)
                }
            }
        }
        pending().await
    }

    async fn key(&self, request: &str, source: Option<PathBuf>) -> Option<ContentKey> {
        let cache = self.preparation.run.lab.cache();
        let source = source.map(|path| self.preparation.run.host_file(&path));
        request_key(cache, request, source).await
    }

    async fn record(
        &self,
        request: &str,
        source: Option<PathBuf>,
        work: impl Future<Output = RequestResult>,
    ) -> RequestResult {
        let key = self.key(request, source.clone()).await;
        self.change_recording(|recording| recording.begin(key.clone()));
        let response = work.await;
        if source.is_some() && self.key(request, source).await != key {
            self.refuse("a file has changed while the script copied it");
        }
        self.change_recording(|recording| recording.end(&response));
        response
    }

    fn change_recording(&self, change: impl FnOnce(&mut Recording) -> Result<(), &'static str>) {
        let changed = match &mut *self.phase.lock() {
            AttemptPhase::Recording(recording) => change(recording),
            _ => Ok(()),
        };
        if let Err(why) = changed {
            self.refuse(why);
        }
    }

    /// Stops a recording.
    fn refuse(&self, why: &str) {
        if self.mode() == Some(PreparationMode::Record) {
            self.enter(AttemptPhase::Uncacheable(why.to_owned()));
        }
    }

    /// Switches to `phase`, and returns the previous one. Ending a recording signals to waiting
    /// runs that there will be no checkpoint.
    fn enter(&self, phase: AttemptPhase) -> AttemptPhase {
        let earlier = std::mem::replace(&mut *self.phase.lock(), phase);
        if matches!(earlier, AttemptPhase::Recording(_)) {
            let preparation = self.preparation;
            preparation.update_history(|history| history.is_uncached = true);
        }
        earlier
    }

    /// Returns the response to a request, if the record has that request next.
    fn replay(&self, request: &ContentKey) -> Option<RequestResult> {
        let AttemptPhase::Replaying { record, next, .. } = &mut *self.phase.lock() else {
            return None;
        };
        let exchange = record.exchanges.get(*next);
        let exchange = exchange.filter(|exchange| exchange.request == *request)?;
        *next += 1;
        exchange.response.clone()
    }

    /// Never returns, so that the script does nothing more before it is ended.
    async fn abandon<T>(&self) -> T {
        self.abandoned.notify_one();
        pending().await
    }

    /// Handles [`Run::restore_formed`](mvm_lab_core::scenario::Run::restore_formed).
    async fn restore(&self, session: &ScriptSession<'_>, inputs: String) -> bool {
        match self.mode() {
            Some(PreparationMode::Replay) if self.go_live(session, &inputs).await.is_none() => {
                self.abandon().await
            }
            Some(PreparationMode::Replay) => true,
            Some(PreparationMode::Record) => {
                // A start that fails unnoticed fails this run, and would not fail a restored one.
                for machine in session.machines.values() {
                    if machine.has_failed_to_start().await {
                        self.refuse("a machine did not start");
                    }
                }
                false
            }
            None => false,
        }
    }

    /// Restores the checkpoint for `inputs`, if the script has seen all of its record and nothing
    /// else.
    async fn go_live(&self, session: &ScriptSession<'_>, inputs: &str) -> Option<()> {
        let Preparation { run, store, .. } = self.preparation;
        self.end_replay(inputs)?;
        self.preparation.update_history(ReplayHistory::note_hit);
        let checkpoint = store.find(run, inputs).await?;
        let record =
            PreparationRecord::of(&checkpoint).filter(|record| self.has_replayed(record))?;
        for (machine, console) in run.lab.machines_and_routers().zip(&record.consoles) {
            machine.console().note(&console.lines);
        }
        let replaying = self.enter(AttemptPhase::Restoring);
        if !store.restore(run, inputs, checkpoint).await {
            self.enter(replaying);
            return None;
        }
        self.enter(AttemptPhase::Over);
        self.quiet.store(false, Ordering::Relaxed);
        for (machine, console) in session.machines.values().zip(&record.consoles) {
            machine.adopt(console.start).await;
        }
        if let Some(id) = record.last_fault {
            run.recorder.reserve(id);
        }
        run.note("the script's preparation was restored from a checkpoint; --cold repeats it");
        for name in record.subtests {
            session.subtest_began(name);
        }
        let preparation = self.preparation;
        preparation.update_history(|history| history.note_use(inputs));
        Some(())
    }

    /// Notes the workload's inputs, if the script has made all requests of the record.
    fn end_replay(&self, wanted: &str) -> Option<()> {
        match &mut *self.phase.lock() {
            AttemptPhase::Replaying {
                record,
                next,
                inputs,
            } if *next == record.exchanges.len() => *inputs = Some(wanted.to_owned()),
            _ => return None,
        }
        Some(())
    }

    /// The responses count too: they are in the script's variables, and describe the machines of
    /// one checkpoint.
    fn has_replayed(&self, other: &PreparationRecord) -> bool {
        let phase = self.phase.lock();
        matches!(&*phase, AttemptPhase::Replaying { record, .. } if record.exchanges == other.exchanges)
    }

    /// Handles [`Run::keep_formed`](mvm_lab_core::scenario::Run::keep_formed).
    async fn keep(&self, session: &ScriptSession<'_>, inputs: &str) -> Outcome {
        let preparation = self.preparation;
        let Preparation { run, store, .. } = preparation;
        self.change_recording(|recording| {
            recording.check_idle()?;
            let (requests, missed) = (recording.requests(), preparation.missed.as_ref());
            let admits = preparation.update_history(|history| history.admits(&requests, missed));
            admits.then_some(()).ok_or(DIFFERS)
        });
        // Not by `enter`: the runs that wait must find the history as it is after the checkpoint.
        let phase = std::mem::replace(&mut *self.phase.lock(), AttemptPhase::Over);
        match phase {
            AttemptPhase::Recording(mut recording) => {
                let record = recording.complete(session).await;
                let kept = store.keep(run, inputs, record).await;
                preparation.update_history(|history| match kept {
                    Ok(true) => history.note_use(inputs),
                    Ok(false) | Err(_) => history.is_uncached = true,
                });
                kept?;
            }
            AttemptPhase::Uncacheable(why) => {
                run.note(format!("the formed cluster is not cached: {why}"))
            }
            AttemptPhase::Replaying { .. } => {
                *self.phase.lock() = phase;
                return self.abandon().await;
            }
            AttemptPhase::Restoring | AttemptPhase::Over => {}
        }
        Ok(())
    }
}
