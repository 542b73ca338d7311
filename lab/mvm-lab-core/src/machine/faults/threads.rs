//! Pauses of threads in instrumented programs. They expire in the guest, so the ledger lacks them.

use async_recursion::async_recursion as boxed;
use mvm_agent::fault::{Order, ThreadPauses};

use crate::machine::{Machine, MachineError};

impl Machine {
    /// Keeps the edges of programs pausable, from the machine's next start.
    pub fn expect_thread_pauses(&self) {
        self.state.lock().expects_thread_pauses = true;
    }

    /// Changes the state of thread pauses, and returns their number since they last began.
    ///
    /// # Errors
    ///
    /// If the machine is off, paused or hanging.
    #[boxed]
    pub async fn set_thread_pauses(&self, state: ThreadPauses) -> Result<u64, MachineError> {
        self.state.lock().expects_thread_pauses = state != ThreadPauses::Never;
        let order = Order::PauseThreads(state);
        Ok(self.order("pause threads on", &order).await?.pauses)
    }
}
