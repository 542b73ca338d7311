//! Runs `mvm-agent fault` in a guest, for the faults of processes and files.

use std::time::Duration;

use mvm_agent::{
    client::Command,
    fault::{Answer, Order},
};

use super::cue::Cue;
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
        let output = self.order_command(order)?.output().await;
        let output = output.map_err(|source| self.agent_error(source))?;
        let complaint = String::from_utf8_lossy(&output.stderr);
        let complaint = format!("({}) {complaint}", output.status);
        self.parse_answer(what, &output.stdout, &complaint)
    }

    pub(super) async fn order_on_cue(
        &self,
        what: &'static str,
        order: &Order,
        cue: Cue,
    ) -> Result<Answer, MachineError> {
        let output = cue.run(self.order_command(order)?).await;
        let output = output.map_err(|source| self.agent_error(source))?;
        self.parse_answer(what, &output, String::from_utf8_lossy(&output).trim())
    }

    fn order_command(&self, order: &Order) -> Result<Command, MachineError> {
        let order = serde_json::to_string(order).expect("orders serialize");
        let command = self.awake_agent()?.command(self.agent_path());
        Ok(command.args(["fault", &order]).timeout(REQUEST_TIMEOUT))
    }

    fn parse_answer(
        &self,
        what: &'static str,
        output: &[u8],
        complaint: &str,
    ) -> Result<Answer, MachineError> {
        let result = serde_json::from_slice(output).unwrap_or_else(|_| {
            let why = format!("the guest's agent gave no result {complaint}");
            Err(why.trim_end().to_owned())
        });
        result.map_err(|why| self.impossible(what, why))
    }
}
