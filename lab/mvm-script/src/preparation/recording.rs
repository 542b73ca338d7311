//! Builds a record. Each error is the reason why the preparation cannot be cached.

use mvm_machine_core::cache::{ContentKey, Workspace};
use serde_json::Value;

use super::record::{ConsoleRecord, Exchange, PreparationRecord};
use crate::{
    machine::console_lines,
    session::ScriptSession,
    wire::{RequestError, RequestResult},
};

/// Bounds the session's memory, and the data that each later run reads before its first fault.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

pub(super) struct Recording {
    record: PreparationRecord,
    response_bytes: usize,
    /// Other runs wait for the checkpoint.
    _turn: Option<Workspace>,
}

impl Recording {
    pub(super) fn new(turn: Option<Workspace>) -> Recording {
        Recording {
            record: PreparationRecord::default(),
            response_bytes: 0,
            _turn: turn,
        }
    }

    /// Returns the key of the requests so far.
    pub(super) fn requests(&self) -> ContentKey {
        self.record.requests()
    }

    pub(super) fn begin(&mut self, request: Option<ContentKey>) -> Result<(), &'static str> {
        self.check_idle()?;
        self.record.exchanges.push(Exchange {
            request: request
                .ok_or("the script copies something that is not a readable file or directory")?,
            response: None,
        });
        Ok(())
    }

    pub(super) fn end(&mut self, response: &RequestResult) -> Result<(), &'static str> {
        if response.as_ref().is_err_and(RequestError::is_machine_error) {
            return Err("the script continues after a MachineError");
        }
        self.response_bytes += serde_json::to_vec(response).map_or(0, |json| json.len());
        if self.response_bytes > RESPONSE_BYTES_MAX {
            return Err("the script's commands have too much output");
        }
        if let Some(exchange) = self.record.exchanges.last_mut() {
            exchange.response = Some(response.clone());
        }
        Ok(())
    }

    pub(super) fn check_idle(&self) -> Result<(), &'static str> {
        match self.record.exchanges.last() {
            Some(Exchange { response: None, .. }) => Err("the script interrupts a request"),
            _ => Ok(()),
        }
    }

    /// Adds the state that a later session needs, and returns the record as the checkpoint's
    /// attachment.
    pub(super) async fn complete(&mut self, session: &ScriptSession<'_>) -> Value {
        let record = &mut self.record;
        for machine in session.machines.values() {
            record.consoles.push(ConsoleRecord {
                lines: console_lines(&machine.inner.console_log(), 0).await,
                start: machine.console_start(),
            });
        }
        record.subtests = session.open_subtests();
        record.last_fault = Some(session.run.recorder.last_fault_id());
        serde_json::to_value(record).expect("records serialize")
    }
}
