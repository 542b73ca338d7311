//! Finds signs that a container is broken although it became ready.

use crate::machine::{Machine, MachineError};

/// Tests an address of `/proc/net/tcp` or `tcp6`, whose words are little-endian.
fn is_loopback(address: &str) -> bool {
    let v4 = address
        .strip_prefix("0000000000000000FFFF0000")
        .unwrap_or(address);
    v4.len() == 8 && v4.ends_with("7F") || address == "00000000000000000000000001000000"
}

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
