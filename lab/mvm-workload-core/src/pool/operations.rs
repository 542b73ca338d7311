//! The clients' part in operator faults: they declare and run steps, and avoid removed members.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use mvm_lab_core::fault::NemesisKind;
use mvm_topology::ClientPlan;
use serde_json::{Value as Json, json};

use super::{
    ClientPool,
    launcher::{ClientFailure, ClientLauncher, OPEN_TIMEOUT, request_without_arguments},
    turns::Turns,
};
use crate::{
    protocol::{self, Completion},
    spec::ClientSpec,
};

/// The operations of built-in clients that remove no events of a stream.
const KEEPING_OPERATIONS: [&str; 2] = ["defragment", "transfer-leader"];
/// A step may only start a removal, which then takes effect within this time.
const REMOVAL_LAG: Duration = Duration::from_secs(5);

impl ClientLauncher<'_> {
    /// Returns the workload with the client's declarations, if it needs any.
    #[boxed]
    pub(crate) async fn complete_spec(&self) -> Result<ClientSpec, String> {
        let (faults, kind) = (&self.spec.faults, NemesisKind::ThreadPause);
        let is_program = matches!(self.spec.client.client, ClientPlan::Program(_));
        let may_declare = is_program && faults.kinds.named.contains(&kind);
        let namesake = may_declare.then(|| format!("{kind} may be an operation of the client"));
        let Some(missing) = faults.missing_declaration().or(namesake) else {
            return Ok(self.spec.clone());
        };
        let declared = self.ask_for_faults().await.map_err(|why| {
            format!("{missing}\ncould not ask the client for its declarations: {why}")
        })?;
        self.spec
            .with_declared(declared)
            .and_then(ClientSpec::new)
            .map_err(|error| error.to_string())
    }

    async fn ask_for_faults(&self) -> Result<Json, String> {
        // `open` may fail, since there is no server before the boot.
        let started = self.start(self.operator(), 0).await;
        let (mut program, _) = started.map_err(ClientFailure::into_message)?;
        let line = request_without_arguments(protocol::FAULTS);
        let answer = program
            .ask(&line, OPEN_TIMEOUT)
            .await
            .map_err(|lost| lost.to_string())?;
        if answer.end == Completion::Ok && answer.value.is_object() {
            Ok(answer.value)
        } else {
            Ok(json!({}))
        }
    }

    /// The number of the clients that run steps.
    fn operator(&self) -> usize {
        self.observer() + 1
    }
}

impl ClientPool<'_> {
    /// Sends a step to a new client of a machine, or of any member if the machine is not a server.
    /// Returns the step's output.
    pub(crate) async fn run_step(
        &self,
        machine: &str,
        request: &str,
        allowed: Duration,
    ) -> Result<String, String> {
        let (launcher, servers) = (&self.launcher, &self.launcher.addresses.servers);
        let own = servers.iter().position(|server| server.machine == machine);
        let place = own.unwrap_or_else(|| self.undisturbed(&self.state(), 0));
        // `open` may fail, since some steps run while the server is stopped.
        let opened = self
            .unmetered(launcher.start(launcher.operator(), place))
            .await;
        let (mut program, _) = opened.map_err(ClientFailure::into_message)?;
        let answer = self.unmetered(program.ask(request, allowed)).await;
        let answer = answer.map_err(|lost| lost.to_string())?;
        match answer.end {
            Completion::Ok => Ok(answer.value.as_str().unwrap_or_default().to_owned()),
            Completion::Fail | Completion::Info => Err(answer.why()),
        }
    }

    /// Notes that a named operation begins.
    pub(crate) fn begin_operation(&self, name: &str) {
        self.state().open_removals += usize::from(self.may_remove_events(name));
    }

    /// Notes that its steps are over. One that has failed may still run for `overrun`.
    pub(crate) fn end_operation(&self, name: &str, overrun: Duration) {
        if self.may_remove_events(name) {
            let mut state = self.state();
            let end = overrun.saturating_add(state.origin.elapsed() + REMOVAL_LAG);
            state.open_removals -= 1;
            state.removals_end = state.removals_end.max(end);
        }
    }

    fn may_remove_events(&self, operation: &str) -> bool {
        matches!(self.launcher.spec.client.client, ClientPlan::Program(_))
            || !KEEPING_OPERATIONS.contains(&operation)
    }

    /// Suspends the clients of a machine that leaves the cluster, or lets them continue.
    pub(crate) fn set_absent(&self, machine: &str, is_absent: bool) {
        self.change(|state| {
            if is_absent {
                state.absent.insert(machine.to_owned());
            } else {
                state.absent.remove(machine);
            }
            for slot in &mut state.slots {
                slot.is_suspended = state.absent.contains(&slot.machine);
            }
            // A suspended client would never take its turn.
            state.turns = Turns::default();
        });
    }
}
