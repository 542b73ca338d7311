//! All that the gateway does on the host for a guest: connections, name lookups and warnings. No other module opens a socket.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use dns_lookup::{AddrFamily, AddrInfoHints, LookupErrorKind, SockType};
use rustix::net::sockopt;
use smoltcp::wire::DnsRcode;
use tokio::{net::TcpStream, sync::Semaphore, task::spawn_blocking, time::timeout};

use crate::{
    Policy, ROUTER,
    dns::{Lookup, Query},
    warnings::Warnings,
};

/// Lookups that run or wait for a thread.
pub(crate) const LOOKUPS_MAX: usize = 256;
/// A guest sends nothing when it gives up, so an attempt counts as a connection for this long.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The guest's own probes end at the gateway.
const KEEP_ALIVE: Duration = Duration::from_secs(60);

/// Returns the current addresses of this host's network interfaces, except for link-local ones.
pub fn host_addresses() -> io::Result<Vec<IpAddr>> {
    let interfaces = if_addrs::get_if_addrs()?;
    Ok(interfaces.iter().map(if_addrs::Interface::ip).collect())
}

pub(crate) struct Host {
    machine: String,
    policy: Policy,
    lookups: Arc<Semaphore>,
    warnings: Mutex<Warnings>,
}

impl Host {
    pub(crate) fn new(machine: &str, policy: Policy) -> Host {
        Host {
            machine: machine.to_owned(),
            policy,
            lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)),
            warnings: Mutex::default(),
        }
    }

    /// Connects to `target` if the policy permits it. The router's address stands for the host's loopback.
    pub(crate) async fn connect(&self, mut target: SocketAddrV4) -> io::Result<TcpStream> {
        if *target.ip() == ROUTER {
            target.set_ip(Ipv4Addr::LOCALHOST);
        }
        if let Err(reason) = self.check(target.into()) {
            self.warn(&format!("refused a connection to {target}: {reason}"));
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(target)).await??;
        stream.set_nodelay(true)?;
        sockopt::set_socket_keepalive(&stream, true)?;
        sockopt::set_tcp_keepidle(&stream, KEEP_ALIVE)?;
        Ok(stream)
    }

    /// Lists the host's addresses each time, because they can change while a machine runs.
    fn check(&self, target: SocketAddr) -> Result<(), String> {
        match host_addresses() {
            Ok(own) if self.policy.permits(target, &own) => Ok(()),
            Ok(_) => Err(format!(
                "the address is not public, or belongs to this host or its cluster; to allow it, add \"{target}\" to `network_allow`"
            )),
            Err(error) => Err(format!("could not list this host's addresses: {error}")),
        }
    }

    /// Returns the response to a DNS query.
    pub(crate) async fn resolve(&self, query: &Query) -> Vec<u8> {
        query.response(match query.name() {
            Some(name) => self.look_up(name.to_owned()).await,
            None => Ok(Vec::new()),
        })
    }

    async fn look_up(&self, name: String) -> Lookup {
        let permit = Arc::clone(&self.lookups).try_acquire_owned();
        let permit = permit.map_err(|_| DnsRcode::ServFail)?;
        let lookup = spawn_blocking(move || {
            // A lookup cannot be cancelled, so it counts even after its caller has left.
            let _permit = permit;
            ipv4_addresses(&name)
        });
        lookup.await.unwrap_or(Err(DnsRcode::ServFail))
    }

    pub(crate) fn warn(&self, text: &str) {
        let mut warnings = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
        if warnings.admit(text, Instant::now()) {
            tracing::warn!("machine {}: {text}", self.machine);
        }
    }
}

fn ipv4_addresses(name: &str) -> Lookup {
    let hints = AddrInfoHints {
        address: AddrFamily::Inet.into(),
        socktype: SockType::Stream.into(),
        ..AddrInfoHints::default()
    };
    let ipv4 = |entry: dns_lookup::AddrInfo| match entry.sockaddr.ip() {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    };
    match dns_lookup::getaddrinfo(Some(name), None, Some(hints)).map_err(|error| error.kind()) {
        Ok(entries) => Ok(entries.map_while(Result::ok).filter_map(ipv4).collect()),
        Err(LookupErrorKind::NoData) => Ok(Vec::new()),
        Err(LookupErrorKind::NoName) => Err(DnsRcode::NXDomain),
        Err(_) => Err(DnsRcode::ServFail),
    }
}
