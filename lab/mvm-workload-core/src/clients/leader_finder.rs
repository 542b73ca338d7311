//! Finds the leader by asking all servers at once. Each system's module has the request itself, as
//! a [`LeaderProbe`].
//!
//! A paused server accepts connections and never responds, and a deposed leader may still claim its
//! role. So a round does not need all responses, and the newest term wins. Requests outlive their
//! round, which keeps the connections to slow servers.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::{
    task::JoinSet,
    time::{Instant, timeout, timeout_at},
};

use super::ClientError;
use crate::protocol::{ClientConfig, UNCLEAR_ROLE};

/// The limit of a round.
const ROUND_TIMEOUT: Duration = Duration::from_millis(1500);
/// After this, a request is given up with its connection. A server that is slow to accept
/// connections gets slower with each new one, and the connections of a machine that ends are reset,
/// so this is long.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(90);
/// A server that has not responded for this long is probably paused.
const OVERDUE: Duration = Duration::from_secs(1);
/// The time that a round waits for servers that probably add nothing.
const GRACE: Duration = Duration::from_millis(200);

/// A connection on which a server reports the leader.
pub(super) trait LeaderProbe: Sized + Send + 'static {
    fn connect(
        address: &str,
        config: &ClientConfig,
    ) -> impl Future<Output = Result<Self, ClientError>> + Send;

    fn view(&mut self) -> impl Future<Output = Result<ClusterView, ClientError>> + Send;

    /// Whether the server may be meant as the primary, although its last view does not say so.
    fn may_be_promoted(&self) -> bool {
        false
    }
}

/// One server's view of its cluster.
pub(super) struct ClusterView {
    /// The id by which other servers name this one.
    pub(super) id: Option<String>,
    pub(super) leader: Option<Leader>,
    /// The term, epoch or timeline: a number that grows with each new leader.
    pub(super) term: u64,
}

/// The ways in which a server names the leader.
pub(super) enum Leader {
    Itself,
    /// The server is a primary in a cluster that has several by design.
    OneOfMany,
    /// The server with this id takes writes, and does not show whether it is a replica.
    Presumed(String),
    Id(String),
    Address(String),
}

/// The servers of a cluster, and the connections to them.
pub(super) struct LeaderFinder<P> {
    /// The server of the client's own machine is the first.
    servers: Vec<ServerEntry<P>>,
    requests: JoinSet<(usize, ProbeResult<P>)>,
    config: Arc<ClientConfig>,
}

/// The result of a request; `None` after a timeout.
type ProbeResult<P> = Option<Result<(P, ClusterView), ClientError>>;

struct ServerEntry<P> {
    machine: String,
    address: String,
    /// Kept across rounds, since others may name this server while it is paused.
    id: Option<String>,
    connection: Option<P>,
    is_asked: bool,
    /// The time of the first request after the last response.
    silent_since: Option<Instant>,
    /// The response in this round.
    view: Option<Result<ClusterView, ClientError>>,
}

impl<P: LeaderProbe> LeaderFinder<P> {
    /// Surveys the workload's port of all machines.
    pub(super) fn new(config: &ClientConfig) -> LeaderFinder<P> {
        LeaderFinder::of(config, |machine| config.nodes.get(machine))
    }

    /// Surveys the machines for which `address` returns one.
    pub(super) fn of<'a>(
        config: &ClientConfig,
        address: impl Fn(&str) -> Option<&'a String>,
    ) -> LeaderFinder<P> {
        let others = config
            .nodes
            .keys()
            .filter(|machine| **machine != config.node);
        // Machines that are no servers, such as those of sentinels, are known only by their
        // addresses, and under several names.
        let more = config
            .addresses
            .keys()
            .filter_map(|guest| Some(guest.rsplit_once(':')?.0));
        let mut known = BTreeSet::new();
        let servers = std::iter::once(&config.node)
            .chain(others)
            .map(String::as_str)
            .chain(more)
            .filter_map(|machine| {
                Some(ServerEntry {
                    machine: machine.to_owned(),
                    address: address(machine)
                        .filter(|address| known.insert(*address))?
                        .clone(),
                    id: None,
                    connection: None,
                    is_asked: false,
                    silent_since: None,
                    view: None,
                })
            });
        LeaderFinder {
            servers: servers.collect(),
            requests: JoinSet::new(),
            config: Arc::new(config.clone()),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.servers.is_empty()
    }

    /// Returns the leader's machine, or its address if servers name it so. Cancel safe.
    pub(super) async fn leader(&mut self) -> Option<String> {
        self.round(OVERDUE).await
    }

    /// Like [`Self::leader`], with a shorter wait for servers that may disagree.
    pub(super) async fn leader_soon(&mut self) -> Option<String> {
        self.round(GRACE).await
    }

    /// Whether a server of the last round is one of several primaries.
    pub(super) fn is_multi_primary(&self) -> bool {
        self.claims()
            .any(|claim| matches!(claim, Leader::OneOfMany))
    }

    /// Whether different servers of the last round may each be the primary. Proxies of one server
    /// have the same id.
    pub(super) fn is_ambiguous(&self) -> bool {
        let ids = self.claims().filter_map(|claim| match claim {
            Leader::Presumed(id) => Some(id),
            Leader::Itself | Leader::OneOfMany | Leader::Id(_) | Leader::Address(_) => None,
        });
        BTreeSet::from_iter(ids).len() > 1
    }

    fn claims(&self) -> impl Iterator<Item = &Leader> {
        let views = self.servers.iter().flat_map(|server| &server.view);
        views.flatten().flat_map(|view| &view.leader)
    }

    /// Hands over the machine of the server that reports itself as the leader, and the connection
    /// to it. Cancel safe.
    pub(super) async fn connect_to_leader(&mut self) -> Result<(String, P), ClientError> {
        let mut leader = self.leader_soon().await;
        if self.is_multi_primary() {
            // A client keeps to its own primary, or all would gather on the one that faults spared.
            while self.servers[0].is_asked
                && let Some(Ok((index, outcome))) = self.requests.join_next().await
            {
                self.servers[index].record(outcome);
            }
            match &self.servers[0].view {
                Some(Ok(_)) => leader = self.tally().map(|(leader, _)| leader),
                Some(Err(error)) => return Err(ClientError::NotDone(error.to_string())),
                None => return Err(ClientError::NotDone("no response".to_owned())),
            }
        }
        let mut servers = self.servers.iter_mut();
        let server = servers.find(|server| Some(&server.machine) == leader.as_ref());
        let connection = server.and_then(|server| server.connection.take());
        leader.zip(connection).ok_or_else(|| self.no_leader())
    }

    fn no_leader(&self) -> ClientError {
        let states = self.servers.iter().map(|server| match &server.view {
            Some(Ok(_)) if server.connection.as_ref().is_some_and(P::may_be_promoted) => {
                format!("{}: {UNCLEAR_ROLE}", server.machine)
            }
            Some(Ok(_)) => format!("{}: not the primary", server.machine),
            Some(Err(error)) => format!("{}: {error}", server.machine),
            None => format!("{}: no response", server.machine),
        });
        // A replica may refuse a user that it has yet to get from a primary that is starting.
        let mut views = self.servers.iter().map(|server| &server.view);
        if views.all(|view| matches!(view, Some(Err(ClientError::Unauthorized(_))))) {
            return ClientError::Unauthorized(mvm_text::listed(states));
        }
        ClientError::NotDone(format!("found no primary ({})", mvm_text::listed(states)))
    }

    /// Asks all servers. Once a minority has named a leader, the others have until
    /// `minority_timeout` to contradict it.
    async fn round(&mut self, minority_timeout: Duration) -> Option<String> {
        let began = Instant::now();
        self.ask_all(began);
        loop {
            let (leader, votes) = self.tally().unzip();
            if votes.is_some_and(|votes| self.is_majority(votes)) {
                return leader;
            }
            let mut awaited = self.servers.iter().filter(|server| server.is_asked);
            let allowed = match &leader {
                _ if awaited.all(|server| server.is_overdue(began)) => GRACE,
                Some(_) => minority_timeout,
                None => ROUND_TIMEOUT,
            };
            match timeout_at(began + allowed, self.requests.join_next()).await {
                Ok(Some(Ok((index, outcome)))) => self.servers[index].record(outcome),
                _ => return leader,
            }
        }
    }

    fn ask_all(&mut self, now: Instant) {
        // Responses that arrived between rounds may be old, but their connections are good.
        while let Some(Ok((index, outcome))) = self.requests.try_join_next() {
            self.servers[index].record(outcome);
        }
        for (index, server) in self.servers.iter_mut().enumerate() {
            server.view = None;
            if !std::mem::replace(&mut server.is_asked, true) {
                server.silent_since.get_or_insert(now);
                let request = ask(
                    server.connection.take(),
                    server.address.clone(),
                    Arc::clone(&self.config),
                );
                self.requests
                    .spawn(async move { (index, timeout(PROBE_TIMEOUT, request).await.ok()) });
            }
        }
    }

    /// The leader of the newest term that has one, and how many servers name it. A tie goes to the
    /// client's own server.
    fn tally(&self) -> Option<(String, usize)> {
        let views = || {
            let servers = self.servers.iter();
            servers.filter_map(|server| Some((server, server.view.as_ref()?.as_ref().ok()?)))
        };
        let with_leader = views().filter(|(_, view)| view.leader.is_some());
        let term = with_leader.map(|(_, view)| view.term).max()?;
        // A single server that is cut off raises its term in vain. A majority in a later term has
        // deposed the leader.
        if self.is_majority(views().filter(|(_, view)| view.term > term).count()) {
            return None;
        }
        let newest = views().filter(|(_, view)| view.term == term);
        let names: Vec<&String> = newest
            .filter_map(|(server, view)| self.name(server, view))
            .collect();
        let votes = |name| names.iter().filter(|other| **other == name).count();
        let counted = names
            .iter()
            .rev()
            .map(|name| ((*name).clone(), votes(*name)));
        counted.max_by_key(|(_, votes)| *votes)
    }

    fn name<'a>(&'a self, server: &'a ServerEntry<P>, view: &'a ClusterView) -> Option<&'a String> {
        match view.leader.as_ref()? {
            Leader::Itself | Leader::OneOfMany | Leader::Presumed(_) => Some(&server.machine),
            Leader::Address(address) => Some(address),
            Leader::Id(id) => {
                let named = self
                    .servers
                    .iter()
                    .find(|server| server.id.as_ref() == Some(id));
                named.map(|server| &server.machine)
            }
        }
    }

    fn is_majority(&self, count: usize) -> bool {
        count > self.servers.len() / 2
    }
}

impl<P> ServerEntry<P> {
    fn is_overdue(&self, now: Instant) -> bool {
        self.silent_since
            .is_some_and(|since| since + OVERDUE <= now)
    }

    fn record(&mut self, outcome: ProbeResult<P>) {
        self.is_asked = false;
        let Some(response) = outcome else { return };
        self.silent_since = None;
        self.view = Some(response.map(|(connection, view)| {
            self.connection = Some(connection);
            self.id.clone_from(&view.id);
            view
        }));
    }
}

async fn ask<P: LeaderProbe>(
    cached: Option<P>,
    address: String,
    config: Arc<ClientConfig>,
) -> Result<(P, ClusterView), ClientError> {
    // A kept connection may be from before a restart of the server.
    if let Some(mut connection) = cached
        && let Ok(view) = connection.view().await
    {
        return Ok((connection, view));
    }
    let mut connection = P::connect(&address, &config).await?;
    let view = connection.view().await?;
    Ok((connection, view))
}

#[cfg(test)]
mod tests {
    use mvm_check_core::checkers::DataModel;

    use super::*;

    /// A server whose address is its view: `ID LEADER TERM`, where `-` is no leader and `self` the
    /// server itself.
    struct FakeProbe {
        address: String,
        requests: usize,
    }

    impl LeaderProbe for FakeProbe {
        async fn connect(address: &str, _: &ClientConfig) -> Result<FakeProbe, ClientError> {
            let address = address.to_owned();
            match address.as_str() {
                "paused" => std::future::pending().await,
                "closed" | "locked" => Err(ClientError::Unauthorized(address)),
                "down" => Err(ClientError::NotDone("refused".to_owned())),
                _ => Ok(FakeProbe {
                    address,
                    requests: 0,
                }),
            }
        }

        async fn view(&mut self) -> Result<ClusterView, ClientError> {
            self.requests += 1;
            let words: Vec<&str> = self.address.split(' ').collect();
            Ok(ClusterView {
                id: Some(words[0].to_owned()),
                leader: match words[1] {
                    "-" => None,
                    "many" => Some(Leader::OneOfMany),
                    "self" => Some(Leader::Itself),
                    id => Some(Leader::Id(id.to_owned())),
                },
                term: words[2].parse().unwrap(),
            })
        }
    }

    fn leader_finder(servers: &[&str]) -> LeaderFinder<FakeProbe> {
        LeaderFinder::new(&ClientConfig::at(DataModel::Register, servers))
    }

    #[tokio::test]
    async fn the_newest_term_with_a_leader_wins() {
        for (servers, expected) in [
            (["a a 1", "b c 2", "c c 2"], Some("n3")),
            (["paused", "b c 2", "c c 2"], Some("n3")),
            (["a a 1", "down", "c c 2"], Some("n3")),
            (["a - 9", "b b 2", "c b 2"], Some("n2")),
            (["a a 1", "b - 2", "c - 2"], None),
            (["a a 1", "b c 2", "down"], None),
            (["a self 1", "b - 0", "c self 2"], Some("n3")),
            (["a self 0", "b self 0", "c self 0"], Some("n1")),
            (["down", "down", "down"], None),
        ] {
            let leader = leader_finder(&servers).leader().await;
            assert_eq!(leader.as_deref(), expected, "{servers:?}");
        }
    }

    #[tokio::test]
    async fn connections_are_kept_and_a_paused_server_is_not_awaited() {
        let mut leader_finder = leader_finder(&["paused", "b self 1"]);
        assert_eq!(leader_finder.leader_soon().await.as_deref(), Some("n2"));
        assert_eq!(
            leader_finder.connect_to_leader().await.unwrap().1.requests,
            2
        );
        assert!(leader_finder.servers[0].is_asked);
        assert_eq!(leader_finder.requests.len(), 1);
    }

    #[tokio::test]
    async fn a_client_keeps_to_its_own_of_several_primaries() {
        for (own, expected) in [
            ("a many 1", Some("n1")),
            ("down", None),
            ("a - 0", Some("n2")),
        ] {
            let found = leader_finder(&[own, "b many 1"]).connect_to_leader().await;
            assert_eq!(found.ok().map(|(node, _)| node).as_deref(), expected);
        }
    }

    #[tokio::test]
    async fn a_login_is_refused_only_if_all_servers_refuse_it() {
        for (other, expected) in [("locked", true), ("down", false)] {
            let found = leader_finder(&["closed", other]).connect_to_leader().await;
            assert_eq!(matches!(found, Err(ClientError::Unauthorized(_))), expected);
        }
    }

    #[tokio::test]
    async fn the_error_has_the_state_of_each_server() {
        let error = leader_finder(&["down", "b - 0"])
            .connect_to_leader()
            .await
            .err()
            .unwrap();
        assert_eq!(
            error.to_string(),
            "found no primary (n1: refused, n2: not the primary)"
        );
    }
}
