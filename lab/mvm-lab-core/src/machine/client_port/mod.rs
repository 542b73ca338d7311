//! The ports at which the clients of a workload reach a machine.
//!
//! Unlike a port of [`Machine::forward`], which always accepts, such a port refuses connections
//! while the machine is off or its server does not listen, and it can be cut.

mod counter;
mod link;
mod listener;

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mvm_agent::client::{ANY_ADDRESS, Agent, AgentError};
use mvm_clock::{Instant, Watched, sleep, timeout};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::Notify,
    task::JoinSet,
};

use self::listener::{Connection, Listener};
use super::{Machine, MachineError};

pub(super) use self::link::ClientLink;
pub use self::{
    counter::PortCounter,
    link::{ClientCut, Lost},
};

/// The agent has 1,024 streams for all purposes. More connections wait in the accept queue.
const CONNECTIONS_MAX: usize = 256;
/// The duration of one request that waits for the server's port.
const PORT_WAIT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// A port for clients. Dropping it closes the port and its connections.
pub struct ClientPort {
    address: SocketAddr,
    route: Arc<Route>,
    _serving: JoinSet<()>,
}

/// Whether a [`ClientPort`] accepts connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PortState {
    /// It has never refused.
    #[default]
    Open,
    /// The machine is off, or its server does not listen.
    Refusing,
    /// It has refused until this time.
    Reopened(Instant),
}

impl PortState {
    /// Returns whether the port has refused at `since` or later.
    pub fn has_refused_since(self, since: Instant) -> bool {
        match self {
            PortState::Open => false,
            PortState::Refusing => true,
            PortState::Reopened(at) => at >= since,
        }
    }
}

impl ClientPort {
    /// Returns the address that clients connect to.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns its state, which is kept up to date.
    pub fn state(&self) -> Arc<Watched<PortState>> {
        Arc::clone(&self.route.state)
    }

    /// Returns the counter of the data that passes.
    pub fn counter(&self) -> Arc<PortCounter> {
        Arc::clone(&self.route.counter)
    }
}

impl Machine {
    /// Connects a free port of the host's loopback to a port of the machine, through the agent.
    ///
    /// Only a connection shows that a server has stopped listening on a running machine. That one
    /// is reset, and the later ones are refused.
    pub fn client_port(&self, port: u16) -> Result<ClientPort, MachineError> {
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let (listener, address) =
            Listener::on_host(any).map_err(|error| MachineError::Forward {
                machine: self.name().to_owned(),
                source: AgentError::Listen {
                    address: any,
                    error: Arc::new(error),
                },
            })?;
        Ok(self.serve_clients(listener, address, port))
    }

    /// Like [`Machine::client_port`], from the port `own` of the guest that has `agent`.
    pub(crate) fn client_port_in(&self, agent: Agent, own: u16, port: u16) -> ClientPort {
        let listener = Listener::Guest { agent, port: own };
        self.serve_clients(listener, (Ipv4Addr::LOCALHOST, own).into(), port)
    }

    /// Cuts one direction of all [`ClientPort`]s of the machine, until the result is dropped. Cuts
    /// may overlap, and outlast restarts.
    pub fn cut_clients(&self, lost: Lost) -> ClientCut {
        ClientCut::begin(&self.client_link, lost)
    }

    fn serve_clients(&self, listener: Listener, address: SocketAddr, port: u16) -> ClientPort {
        let mut serving = JoinSet::new();
        let route = Arc::new(Route {
            port,
            link: Arc::clone(&self.client_link),
            state: Arc::default(),
            is_used: AtomicBool::new(false),
            counter: Arc::default(),
            crowded: Notify::new(),
        });
        serving.spawn(Arc::clone(&route).serve(listener));
        ClientPort {
            address,
            route,
            _serving: serving,
        }
    }
}

/// The state that the connections of one port share.
struct Route {
    /// The server's port.
    port: u16,
    link: Arc<Watched<ClientLink>>,
    state: Arc<Watched<PortState>>,
    /// Whether a client has ever connected. A guest does not poll for a port that is not used,
    /// where it may have no server at all.
    is_used: AtomicBool,
    counter: Arc<PortCounter>,
    /// Ends connections that their clients have probably left.
    crowded: Notify,
}

impl Route {
    async fn serve(self: Arc<Route>, mut listener: Listener) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                biased;
                _ = self.link.wait_for(|link| link.agent.is_none()) => {}
                _ = self.state.wait_for(|state| *state == PortState::Refusing) => {}
                () = self.accept_all(&listener, &mut connections) => {}
            }
            listener.refuse();
            self.state.set(PortState::Refusing);
            while !self.wait_for_server().await || listener.listen().is_err() {
                sleep(RETRY_INTERVAL).await;
            }
            self.state.set(PortState::Reopened(Instant::now()));
        }
    }

    /// Waits until the machine is on, and then for a while until its server listens.
    async fn wait_for_server(&self) -> bool {
        let Some(agent) = self.link.wait_for(|link| link.agent.is_some()).await.agent else {
            return false;
        };
        let listens = agent.wait_for_port(ANY_ADDRESS, self.port, PORT_WAIT);
        !self.is_used.load(Ordering::Relaxed) || listens.await.is_ok()
    }

    async fn accept_all(self: &Arc<Route>, listener: &Listener, connections: &mut JoinSet<()>) {
        loop {
            while connections.try_join_next().is_some() {}
            while connections.len() >= CONNECTIONS_MAX {
                self.crowded.notify_waiters();
                let _ = timeout(RETRY_INTERVAL, connections.join_next()).await;
            }
            match listener.accept().await {
                Ok(connection) => _ = connections.spawn(Arc::clone(self).carry(connection)),
                Err(error) => {
                    tracing::debug!(%error, "could not accept a client's connection");
                    sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }

    /// Resets the connection after an error, so that a part of a reply cannot pass for a whole one.
    async fn carry(self: Arc<Route>, connection: Connection) {
        self.is_used.store(true, Ordering::Relaxed);
        let relayed = match connection {
            Connection::Host(mut stream) => {
                let _ = stream.set_nodelay(true);
                let relayed = self.relay(&mut stream).await;
                relayed.inspect_err(|_| _ = stream.set_zero_linger())
            }
            // The guest resets a connection that is dropped before its end.
            Connection::Guest(stream) => self.relay(stream).await,
        };
        if let Err(error) = relayed {
            tracing::debug!(port = self.port, %error, "a client's connection failed");
        }
    }

    async fn relay(&self, client: impl AsyncRead + AsyncWrite) -> io::Result<()> {
        let agent = self.link.get().agent.ok_or(io::ErrorKind::NotConnected)?;
        let dialed = tokio::select! {
            biased;
            dialed = agent.dial((Ipv4Addr::UNSPECIFIED, self.port).into()) => dialed,
            error = link::give_way(&self.crowded) => return Err(error),
        };
        let server = dialed.map_err(|error| {
            self.state.set(PortState::Refusing);
            io::Error::other(error)
        })?;
        link::relay(client, server, &self.link, &self.crowded, &self.counter).await
    }
}
