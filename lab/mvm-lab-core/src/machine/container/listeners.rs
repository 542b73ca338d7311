//! Finds the sockets on which a machine listens.

use mvm_agent::container::SHARED_VOLUMES;

use crate::machine::{Machine, MachineError, server::FIRST_EPHEMERAL_PORT};

/// The state of a socket that listens, in `/proc/net/tcp`.
const LISTEN: &str = "0A";
/// The state of a socket without a peer, in `/proc/net/udp`.
const UNCONNECTED: &str = "07";

impl Machine {
    /// Returns whether a program listens on UDP or on a Unix socket in a shared volume.
    ///
    /// # Errors
    ///
    /// If the machine is off.
    pub async fn listens_without_tcp(&self) -> Result<bool, MachineError> {
        if let Some((volumes, id)) = self.volumes()
            && let Some(table) = self.read_file("/proc/net/unix").await?
            && is_any_bound(&table, &volumes.sockets_of(id))
        {
            return Ok(true);
        }
        Ok(has_udp_server(&self.socket_table("udp").await?))
    }

    /// Returns the TCP ports on which the machine listens, in order.
    ///
    /// # Errors
    ///
    /// If the machine is off.
    pub async fn listening_ports(&self) -> Result<Vec<u16>, MachineError> {
        let mut ports = Vec::from_iter(self.listeners().await?.into_iter().map(|(_, port)| port));
        ports.sort_unstable();
        Ok(ports)
    }

    /// Returns the hexadecimal address and the port of each TCP listener.
    pub(super) async fn listeners(&self) -> Result<Vec<(String, u16)>, MachineError> {
        Ok(sockets(&self.socket_table("tcp").await?, LISTEN).collect())
    }

    async fn socket_table(&self, protocol: &str) -> Result<String, MachineError> {
        let mut table = String::new();
        for version in ["", "6"] {
            let path = format!("/proc/net/{protocol}{version}");
            table.extend(self.read_file(&path).await?);
        }
        Ok(table)
    }
}

fn sockets(table: &str, state: &str) -> impl Iterator<Item = (String, u16)> {
    table.lines().filter_map(move |line| {
        let mut fields = line.split_ascii_whitespace();
        let (address, port) = fields.nth(1)?.split_once(':')?;
        let port = u16::from_str_radix(port, 16).ok()?;
        (fields.nth(1)? == state).then(|| (address.to_owned(), port))
    })
}

/// Looks for file names in `/proc/net/unix`, since a file outlasts its server. A path there may be
/// relative, or have a temporary suffix. The agent's relays do not count.
fn is_any_bound(table: &str, names: &[String]) -> bool {
    let mut lines = table
        .lines()
        .skip(1)
        .filter(|it| !it.contains(SHARED_VOLUMES));
    lines.any(|line| {
        let path = Vec::from_iter(line.split_ascii_whitespace().skip(7)).join(" ");
        let file = path.rsplit('/').next().unwrap_or_default();
        names.iter().any(|name| file.starts_with(name))
    })
}

/// The agent's DNS server is on loopback.
fn has_udp_server(table: &str) -> bool {
    sockets(table, UNCONNECTED)
        .any(|(address, port)| port < FIRST_EPHEMERAL_PORT && !is_loopback(&address))
}

/// Tests an address of `/proc/net/tcp` or `tcp6`, whose words are little-endian.
pub(super) fn is_loopback(address: &str) -> bool {
    let v4 = address
        .strip_prefix("0000000000000000FFFF0000")
        .unwrap_or(address);
    v4.len() == 8 && v4.ends_with("7F") || address == "00000000000000000000000001000000"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_stale_file_nor_a_relay_is_a_unix_server() {
        let relay = format!("{SHARED_VOLUMES}/socket:7");
        let found = ["/ipc/socket", "socket.1.tmp", "", &relay].map(|path| {
            let table = format!("Num\n0: 00000002 00000000 00010000 0001 01 9 {path}");
            is_any_bound(&table, &["socket".to_owned()])
        });
        assert_eq!(found, [true, true, false, false]);
    }

    #[test]
    fn neither_clients_nor_the_resolver_are_udp_servers() {
        assert!(has_udp_server("1: 00000000:0035 00000000:0000 07"));
        let others = "sl local_address rem_address st
            1: 0B00007F:0035 00000000:0000 07
            2: 00000000:8000 00000000:0000 07
            3: 0200000A:0035 0300000A:0035 01";
        assert!(!has_udp_server(others));
    }
}
