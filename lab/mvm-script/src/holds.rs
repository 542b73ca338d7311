//! `hold_at`: processes that a script holds before a file call.

use std::{sync::Arc, time::Duration};

use mvm_lab_core::machine::{Trace, TraceFrom};
use serde_json::Value;

use crate::{
    machine::ScriptMachine,
    session::ScriptSession,
    wire::{HoldRequest, RequestError, RequestResult},
};

impl ScriptSession<'_> {
    /// Returns the number of the new hold. Like a fault, it starts no machine.
    pub(crate) async fn hold_at(&self, machine: &ScriptMachine, it: HoldRequest) -> RequestResult {
        let _turn = machine.lock_after_start().await?;
        let from = if it.next_start {
            TraceFrom::NextStart
        } else {
            TraceFrom::Now
        };
        let (inner, occurrence) = (&machine.inner, it.occurrence.get());
        let trace = inner.hold_at(&it.process, from, &it.call, &it.files, occurrence);
        let trace = Arc::new(trace.await?);
        let mut holds = self.holds.lock();
        holds.push(Some(trace));
        Ok((holds.len() - 1).into())
    }

    pub(crate) async fn wait_for_hold(&self, number: usize, allowed: Duration) -> RequestResult {
        Ok(self.hold(number)?.require_hit(allowed).await?.into())
    }

    pub(crate) async fn release_hold(&self, number: usize) -> RequestResult {
        self.hold(number)?.finish().await;
        self.holds.lock()[number] = None;
        Ok(Value::Null)
    }

    fn hold(&self, number: usize) -> Result<Arc<Trace>, RequestError> {
        let hold = self.holds.lock().get(number).cloned().flatten();
        hold.ok_or_else(|| RequestError::value("this hold has ended"))
    }
}
