//! Memory pressure: the guest's agent holds memory that programs then cannot use.

use async_recursion::async_recursion as boxed;
use mvm_agent::client::AgentError;
use mvm_fault::Fault;

use super::state::MachineSetting;
use crate::{
    lock::lock,
    node::{Node, NodeError},
};

impl Node {
    /// Takes this much memory in total, in MiB, from the machine's programs, until another call or the machine's end.
    /// 0 gives it back.
    ///
    /// # Errors
    ///
    /// For more than the machine can spare, with how much that is; if it is off, paused or hanging.
    #[boxed]
    pub async fn memory_pressure(&self, mib: u32) -> Result<(), NodeError> {
        let fault = |machine| Fault::MemoryPressure { machine, mib };
        self.inject(fault).await.map(drop)
    }

    pub(super) async fn apply_memory(&self) -> Result<(), NodeError> {
        let _turn = self.fault_turn.lock().await;
        let mib = self.wanted().memory_mib;
        if mib == lock(&self.faults).applied.memory_mib {
            return Ok(());
        }
        let held = self.awake_agent()?.hold_memory(mib).await;
        if let Err(AgentError::Guest { .. }) = held {
            // An earlier pressure that applies again may no longer fit. It ends, or every later change would fail.
            let ledger = &mut lock(&self.faults).ledger;
            ledger.remove(|_, setting| *setting == MachineSetting::MemoryMib(mib));
        }
        held.map_err(|source| self.fault_error("take memory from", source))?;
        lock(&self.faults).applied.memory_mib = mib;
        Ok(())
    }
}
