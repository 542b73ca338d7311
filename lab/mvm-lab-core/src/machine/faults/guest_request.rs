//! Runs `mvm-agent fault` in a guest, for the faults of processes and files.

use std::time::Duration;

use mvm_agent::fault::{Answer, Order};

use crate::machine::{Machine, MachineError};

/// Under an emulator, filling a large file system takes seconds; a slow disk may take far longer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);

impl Machine {
    /// Runs a request in the guest. `what` is passed to [`Machine::impossible`] if the guest
    /// refuses.
    pub(crate) async fn order(
        &self,
        what: &'static str,
        order: &Order,
    ) -> Result<Answer, MachineError> {
        let order = serde_json::to_string(order).expect("orders serialize");
        let command = self.awake_agent()?.command(self.agent_path());
        let command = command.args(["fault", &order]).timeout(REQUEST_TIMEOUT);
        let output = command.output().await;
        let output = output.map_err(|source| self.agent_error(source))?;
        let result = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| {
            let complaint = String::from_utf8_lossy(&output.stderr);
            let why = format!(
                "the guest's agent gave no result ({}) {complaint}",
                output.status
            );
            Err(why.trim_end().to_owned())
        });
        result.map_err(|why| self.impossible(what, why))
    }
}
