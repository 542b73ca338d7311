//! Sums up, from samples of the host's sockets, how much the clients use servers other than the
//! machines.

use std::{
    collections::{BTreeMap, BTreeSet},
    io, mem,
    net::SocketAddr,
    process,
};

use super::{
    OtherServer, Usage,
    processes::{holders, sockets_of_families},
    sockets::{self, Socket},
};

/// Brief connections are the clients' usual way to work if so many were seen, and a client had one
/// in so many of its samples. A background export of metrics stays below that.
const BRIEF_MIN: u64 = 10;
const SAMPLES_PER_BRIEF_MAX: u64 = 10;
/// Any program may have made a closed connection. So many count for each brief one of a client, if
/// samples have had so many.
const CLOSINGS_PER_BRIEF_MAX: u64 = 200;
const BRIEF_FOR_CLOSINGS: u64 = 3;
/// Stands for all clients whose processes are not ours to see. No process has this id.
const CONTAINED: u32 = 0;
/// A server with so many addresses upstream gets no further remote ones.
const UPSTREAM_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Servers {
    /// The clients' ports of the machines.
    machines: BTreeSet<SocketAddr>,
    /// Each address that the clients use, and the local ones that its server uses in turn.
    servers: BTreeMap<SocketAddr, Server>,
    /// The clients of the last sample, and their connections by cookie.
    previous_clients: Vec<u32>,
    connections: BTreeMap<u64, Connection>,
    /// Whether a process of a client was seen with a connection. Until then, the clients are taken
    /// to work in containers, whose cgroups are those with connections to the machines.
    are_clients_visible: bool,
    cgroups: BTreeSet<u64>,
    /// The exchanges of the connections that servers had made, by cookie.
    onward: BTreeMap<u64, u32>,
    /// The number of samples, summed over the clients.
    samples: u64,
    direct: u64,
    /// The cookies of the last list of closed connections; `None` before the first.
    closed: Option<BTreeSet<u64>>,
    /// The number of closed connections that had an end at each address, of all programs.
    closings: BTreeMap<SocketAddr, u64>,
}

#[derive(Default)]
struct Server {
    /// Whether a client was connected to it.
    is_used: bool,
    /// Whether it runs in a client, or in a descendant of one.
    is_own: bool,
    /// Those with clients, and those with other servers.
    exchanges: u64,
    as_backend: u64,
    /// The number of the clients' connections that only one sample has.
    brief: u64,
    /// Whether a client had a connection without counters.
    lacks_counters: bool,
    /// Its socket and its processes, if it runs on the host.
    inode: u32,
    pids: Vec<u32>,
    /// The addresses that it was seen to connect to.
    upstream: BTreeSet<SocketAddr>,
}

impl Server {
    /// A script may forward further ports, so all of our own process count as the machines'.
    fn is_lab(&self) -> bool {
        self.pids.contains(&process::id())
    }
}

struct Connection {
    client: u32,
    server: SocketAddr,
    exchanges: u32,
    is_new: bool,
}

impl Servers {
    pub(super) fn new(machines: BTreeSet<SocketAddr>) -> Servers {
        Servers {
            machines,
            ..Servers::default()
        }
    }

    /// Takes a sample of the clients with these pids. Returns whether one has a new connection.
    pub(super) fn sample(&mut self, clients: Vec<u32>) -> io::Result<bool> {
        self.sample_with(clients, sockets::open)
    }

    pub(super) fn sample_with(
        &mut self,
        mut clients: Vec<u32>,
        list: impl FnOnce() -> io::Result<Vec<Socket>>,
    ) -> io::Result<bool> {
        let local = self.servers.iter().filter(|it| !it.1.pids.is_empty());
        let (addresses, mut families): (Vec<SocketAddr>, Vec<Vec<u32>>) = local
            .map(|(address, server)| (*address, server.pids.clone()))
            .unzip();
        families.extend(clients.iter().map(|client| vec![*client]));
        // A connection may last for less time than it takes to list the sockets.
        let held = || families.iter().map(|roots| sockets_of_families(roots));
        let before = Vec::from_iter(held());
        let table = list()?;
        let mut held = Vec::from_iter(before.into_iter().zip(held()).map(|(a, b)| &a | &b));
        let mut of_clients = held.split_off(addresses.len());
        self.are_clients_visible |= of_clients.iter().any(|it| !outgoing(&table, it).is_empty());
        if !self.are_clients_visible {
            let contained = self.of_containers(&table);
            if !self.cgroups.is_empty() {
                (clients, of_clients) = (vec![CONTAINED], vec![contained]);
            }
        } else if !self.cgroups.is_empty() {
            // They were those of a proxy.
            *self = Servers::new(mem::take(&mut self.machines));
            self.are_clients_visible = true;
            return Ok(true);
        }
        let made = |held: &[BTreeSet<u32>]| held.iter().map(|it| outgoing(&table, it)).collect();

        self.follow(addresses, made(&held));
        let has_new = self.count(clients, made(&of_clients));
        self.find_processes(&table);
        for server in self.servers.values_mut() {
            server.is_own |= of_clients.iter().any(|it| it.contains(&server.inode));
        }
        Ok(has_new)
    }

    /// Returns the sockets of all that have reached a machine from another cgroup than ours.
    fn of_containers(&mut self, table: &[Socket]) -> BTreeSet<u32> {
        let open = || table.iter().filter(|it| it.inode != 0);
        let is_machine = |address| self.machines.contains(&address);
        let listener = open().find(|it| it.peer.is_none() && is_machine(it.local));
        if let Some(ours) = listener.and_then(|it| it.cgroup) {
            let users = open().filter(|it| it.peer.is_some_and(is_machine));
            let cgroups = users.filter_map(|it| it.cgroup);
            self.cgroups
                .extend(cgroups.filter(|cgroup| *cgroup != ours));
        }
        let theirs = open().filter(|it| {
            it.cgroup
                .is_some_and(|cgroup| self.cgroups.contains(&cgroup))
        });
        theirs.map(|it| it.inode).collect()
    }

    /// Takes the connections that the server at each address has made.
    fn follow(&mut self, addresses: Vec<SocketAddr>, made: Vec<Vec<(Socket, SocketAddr)>>) {
        let previous = mem::take(&mut self.onward);
        for (address, made) in addresses.into_iter().zip(made) {
            for (socket, peer) in made {
                let upstream = &mut self.servers.entry(address).or_default().upstream;
                if upstream.len() < UPSTREAM_MAX || peer.ip().is_loopback() {
                    upstream.insert(peer);
                    let earlier = previous.get(&socket.cookie);
                    let exchanges = socket.exchanges.unwrap_or(0);
                    let added = earlier.map_or(1, |it| exchanges.saturating_sub(*it));
                    // A process may listen at several addresses.
                    if self.onward.insert(socket.cookie, exchanges).is_none() {
                        self.servers.entry(peer).or_default().as_backend += u64::from(added);
                    }
                }
            }
        }
    }

    /// Takes the connections of each client. What they carried before their first sample may be
    /// part of the client's start.
    fn count(&mut self, clients: Vec<u32>, made: Vec<Vec<(Socket, SocketAddr)>>) -> bool {
        let mut previous = mem::take(&mut self.connections);
        for (&client, made) in clients.iter().zip(made) {
            for (socket, server) in made {
                let earlier = previous.remove(&socket.cookie);
                let is_new = earlier.is_none() && self.previous_clients.contains(&client);
                let exchanges = socket.exchanges.unwrap_or(0);
                let added = earlier.map_or(is_new.into(), |earlier| {
                    exchanges.saturating_sub(earlier.exchanges)
                });
                // A client may have started a proxy.
                if self.machines.contains(&server) && !self.onward.contains_key(&socket.cookie) {
                    self.direct += u64::from(added);
                }
                let used = self.servers.entry(server).or_default();
                (used.is_used, used.exchanges) = (true, used.exchanges + u64::from(added));
                used.lacks_counters |= socket.exchanges.is_none();
                let connection = Connection {
                    client,
                    server,
                    exchanges,
                    is_new,
                };
                self.connections.insert(socket.cookie, connection);
            }
        }
        for ended in previous.into_values() {
            let is_brief = ended.is_new && clients.contains(&ended.client);
            self.servers.entry(ended.server).or_default().brief += u64::from(is_brief);
        }
        self.samples += clients.len() as u64;
        self.previous_clients = clients;
        self.connections.values().any(|it| it.is_new)
    }

    fn find_processes(&mut self, table: &[Socket]) {
        for (address, server) in &mut self.servers {
            let ip = address.ip();
            let is_local = ip.is_loopback() || table.iter().any(|it| it.local.ip() == ip);
            if !is_local || self.machines.contains(address) {
                continue;
            }
            let ends = table
                .iter()
                .filter(|it| it.is_at(*address) && it.inode != 0);
            match ends.min_by_key(|it| (it.peer.is_some(), it.inode)) {
                Some(end) if end.inode != server.inode => {
                    (server.inode, server.pids) = (end.inode, holders(end.inode));
                }
                None if !server.is_lab() => (server.inode, server.pids) = (0, Vec::new()),
                _ => {}
            }
        }
    }

    /// Counts the connections that were closed since the last call. Samples see few brief ones.
    pub(super) fn count_closed(&mut self) -> io::Result<()> {
        let table = sockets::closed()?;
        let mut before = mem::take(&mut self.closings);
        for socket in &table {
            let is_new = (self.closed.as_ref()).is_some_and(|it| !it.contains(&socket.cookie));
            for end in socket.peer.into_iter().chain([socket.local]) {
                let earlier = before.remove(&end).unwrap_or(0);
                *self.closings.entry(end).or_default() += earlier + u64::from(is_new);
            }
        }
        // An address that is neither listed nor used by a client is forgotten.
        before.retain(|address, _| self.servers.contains_key(address));
        self.closings.append(&mut before);
        self.closed = Some(table.iter().map(|socket| socket.cookie).collect());
        Ok(())
    }

    fn is_lab(&self, address: SocketAddr) -> bool {
        self.machines.contains(&address) || self.servers[&address].is_lab()
    }

    /// Returns a server, and all that it was seen to use, directly or not.
    fn reached_from(&self, address: SocketAddr) -> BTreeSet<SocketAddr> {
        let (mut left, mut seen) = (vec![address], BTreeSet::new());
        while let Some(address) = left.pop() {
            if seen.insert(address) {
                left.extend(&self.servers[&address].upstream);
            }
        }
        seen
    }

    pub(super) fn usage(&self) -> Usage {
        let reaches_lab = |from| self.reached_from(from).iter().any(|it| self.is_lab(*it));
        let closings = |address| self.closings.get(&address).copied().unwrap_or(0);
        let describe = |(&address, server): (&SocketAddr, &Server)| {
            let brief = Some(server.brief).filter(|it| *it >= BRIEF_FOR_CLOSINGS);
            let closings = closings(address).min(brief.unwrap_or(0) * CLOSINGS_PER_BRIEF_MAX);
            OtherServer {
                address,
                exchanges: server.exchanges.max(closings),
                is_uncounted: server.lacks_counters
                    || server.brief >= BRIEF_MIN
                        && server.brief * SAMPLES_PER_BRIEF_MAX >= self.samples,
                is_proxy: server.is_own || reaches_lab(address),
            }
        };
        let used = self
            .servers
            .iter()
            .filter(|it| it.1.is_used && !self.is_lab(*it.0));
        let others = Vec::from_iter(used.map(describe));
        let proxies = others.iter().filter(|it| reaches_lab(it.address));
        let reached = BTreeSet::from_iter(proxies.flat_map(|it| self.reached_from(it.address)));
        let backends = reached.into_iter().filter(|it| !reaches_lab(*it));
        let backends = backends.map(|address| OtherServer {
            address,
            exchanges: self.servers[&address].as_backend.max(closings(address)),
            is_uncounted: false,
            is_proxy: false,
        });
        Usage {
            direct: self.direct,
            has_seen_machine: self.servers.keys().any(|it| self.machines.contains(it)),
            uses_forward: self.servers.values().any(|it| it.is_used && it.is_lab()),
            is_vague: !self.cgroups.is_empty() || self.servers.values().any(|it| it.lacks_counters),
            backends: backends.collect(),
            others,
        }
    }
}

/// Returns the connections among these inodes that no listener has accepted, with their peers.
fn outgoing(table: &[Socket], inodes: &BTreeSet<u32>) -> Vec<(Socket, SocketAddr)> {
    let listeners = Vec::from_iter(table.iter().filter(|it| it.peer.is_none()));
    let own = table.iter().filter(|it| inodes.contains(&it.inode));
    own.filter(|it| !listeners.iter().any(|listener| listener.is_at(it.local)))
        .filter_map(|it| Some((*it, it.peer?)))
        .collect()
}
