//! Finds signs that a container is broken although it became ready.

use super::listeners::is_loopback;
use crate::machine::{Machine, MachineError};

impl Machine {
    /// Describes the ports that no peer can reach.
    pub(crate) async fn symptoms(&self) -> Result<Vec<String>, MachineError> {
        let (name, mut found) = (self.name(), Vec::new());
        let listeners = self.listeners().await?;
        for port in &self.contained()?.config.ports {
            let mut own = listeners
                .iter()
                .filter(|(_, number)| *number == port.number)
                .peekable();
            if !port.is_udp && own.peek().is_some() && own.all(|(address, _)| is_loopback(address))
            {
                found.push(format!(
                    "{name} has port {} open only on loopback",
                    port.number
                ));
            }
        }
        Ok(found)
    }
}
