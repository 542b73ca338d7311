//! Serves the prompt's requests against a replay that has stopped, on that replay's thread.

use futures_util::{StreamExt as _, future::LocalBoxFuture, stream::FuturesUnordered};
use mvm_lab_core::{
    runner::{Inspector, Stop},
    scenario::Run,
};
use mvm_machine_core::stepping::Conductor;
use serde_json::{Value, json};
use tokio::sync::{Mutex, mpsc::UnboundedReceiver, oneshot};

use super::TravelVerb;
use crate::{
    session::ScriptSession,
    wire::{MachineVerb, RequestError, RequestResult, ScriptRequest},
};

/// A request of the prompt. Closing `reply` cancels it.
pub(super) struct Call {
    pub(super) ask: Value,
    pub(super) reply: oneshot::Sender<RequestResult>,
}

pub(super) struct ReplayServer {
    /// Holds at most one call for each thread of the prompt.
    calls: Mutex<UnboundedReceiver<Call>>,
}

impl ReplayServer {
    pub(super) fn new(calls: UnboundedReceiver<Call>) -> ReplayServer {
        ReplayServer {
            calls: Mutex::new(calls),
        }
    }
}

impl Inspector for ReplayServer {
    fn inspect<'a>(&'a self, run: &'a Run, stop: Stop<'a>) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            let mut session = ScriptSession::new(run, None, None);
            session.starts_on_demand = false;
            let mut calls = self.calls.lock().await;
            let mut serving = FuturesUnordered::new();
            loop {
                tokio::select! {
                    biased;
                    Some(()) = serving.next() => {}
                    call = calls.recv() => match call {
                        Some(call) => serving.push(serve(&session, &stop, call)),
                        None => break,
                    },
                }
            }
        })
    }
}

/// Virtual time passes only while a call waits.
async fn serve(session: &ScriptSession<'_>, stop: &Stop<'_>, call: Call) {
    let Call { ask, mut reply } = call;
    let _attendance = Conductor::current().and_then(|conductor| conductor.attend());
    let result = tokio::select! {
        biased;
        () = reply.closed() => return,
        result = answer(session, stop, ask) => result,
    };
    // The prompt may have cancelled the call since.
    let _ = reply.send(result);
}

async fn answer(session: &ScriptSession<'_>, stop: &Stop<'_>, ask: Value) -> RequestResult {
    if matches!(TravelVerb::of(&ask), Some(TravelVerb::Position)) {
        return Ok(position(session.run, stop));
    }
    let request = ScriptRequest::read(ask)?;
    check_available(session, &request)?;
    session.dispatch(request).await
}

/// Refuses a request that would wait for an operation of the stopped test.
fn check_available(
    session: &ScriptSession<'_>,
    request: &ScriptRequest,
) -> Result<(), RequestError> {
    let faults = session.run.lab.faults();
    let (names, is_change): (&[String], bool) = match request {
        ScriptRequest::Machine(name, verb) if !matches!(verb, MachineVerb::Console { .. }) => {
            (std::slice::from_ref(name), changes_machine(verb))
        }
        ScriptRequest::Inject(fault) => (fault.machines(), true),
        ScriptRequest::Revert(id) => {
            let reverted = faults.iter().find(|it| it.id == *id);
            (
                reverted.map(|it| it.fault.machines()).unwrap_or_default(),
                true,
            )
        }
        _ => return Ok(()),
    };
    for machine in names.iter().filter_map(|name| session.machines.get(name)) {
        let inner = &machine.inner;
        let would_wait =
            inner.is_busy() || inner.are_services_busy() || is_change && inner.is_changing();
        // Only an operation that the prompt has begun is certain to end.
        if would_wait && machine.turn.try_lock().is_ok() {
            return Err(RequestError::machine(format!(
                "could not use machine {}: the test is starting, stopping or changing it at this time; go to a later one",
                inner.name()
            )));
        }
    }
    Ok(())
}

fn changes_machine(verb: &MachineVerb) -> bool {
    matches!(
        verb,
        MachineVerb::Start { .. }
            | MachineVerb::Shutdown
            | MachineVerb::Reboot
            | MachineVerb::Crash
            | MachineVerb::Resume
            | MachineVerb::SwitchVersion { .. }
            | MachineVerb::Block { .. }
            | MachineVerb::HoldAt(_)
            | MachineVerb::ClearClock
            | MachineVerb::ClearDisk { .. }
    )
}

fn position(run: &Run, stop: &Stop<'_>) -> Value {
    let end = stop
        .conclusion
        .map(|end| json!({ "verdict": end.verdict(), "message": end.message() }));
    json!({
        "at_us": stop.at.as_micros(),
        "clock_us": run.recorder.elapsed().as_micros(),
        "difference": stop.difference,
        "end": end,
        "out_dir": run.folder.path().to_string_lossy(),
        "shared_dir": run.folder.shared().to_string_lossy(),
    })
}
