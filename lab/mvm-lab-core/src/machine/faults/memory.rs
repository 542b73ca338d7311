//! Memory pressure: the guest's agent holds memory that programs then cannot use.

use async_recursion::async_recursion as boxed;
use mvm_agent::client::AgentError;
use mvm_fault_core::Fault;

use super::state::MachineSetting;
use crate::{
    activity::Activity,
    machine::{Machine, MachineError},
};

impl Machine {
    /// Takes this much memory in total, in MiB, from the machine's programs, until another call or
    /// the machine's end. 0 gives it back.
    ///
    /// # Errors
    ///
    /// For more than the machine can spare, with how much that is; if it is off, paused or hanging.
    #[boxed]
    pub async fn memory_pressure(&self, mib: u32) -> Result<(), MachineError> {
        let fault = |machine| Fault::MemoryPressure { machine, mib };
        self.inject(fault).await.map(drop)
    }

    /// Publishes the present pressure, or the next one if that is higher.
    pub(in crate::machine) fn announce_memory(&self, next_mib: u32) {
        let mib = self.state.lock().faults.applied.memory_mib.max(next_mib);
        self.state.lock().has_had_pressure |= mib > 0;
        self.publish(Activity::MemoryTaken(mib));
    }

    pub(super) async fn apply_memory(&self) -> Result<(), MachineError> {
        let _gate = self.gates.fault.lock().await;
        let mut applied = Ok(());
        loop {
            let mib = self.wanted().memory_mib;
            self.announce_memory(mib);
            if mib == self.state.lock().faults.applied.memory_mib {
                return applied;
            }
            match self.awake_agent()?.hold_memory(mib).await {
                Ok(()) => self.state.lock().faults.applied.memory_mib = mib,
                // The pressure does not fit, which also happens to an earlier one that applies
                // again. The next one applies.
                Err(source @ AgentError::Guest { .. }) if mib > 0 => {
                    let refused = MachineSetting::MemoryMib(mib);
                    self.state
                        .lock()
                        .faults
                        .ledger
                        .remove(|_, setting| *setting == refused);
                    self.record_if_changed("the machine cannot spare the memory".to_owned());
                    applied = applied.and(Err(self.fault_error("take memory from", source)));
                }
                Err(source) => return Err(self.agent_error(source)),
            }
        }
    }
}
