//! The rules by which the traffic of clients shows a [bypass](super::bypass), and its messages.
//!
//! A connection shows too little: a driver may ask a machine for the cluster's members, and then
//! use a server on the host. So do bytes, of which a heartbeat has hundreds. But a client must wait
//! for a server before it acknowledges a change, so changes are compared with transfers. Reads are
//! not, since a cache or a subscription may serve them.
//!
//! Heartbeats or redirects may add enough transfers. So changes are also compared with the
//! exchanges that clients have with other servers.

use std::{fmt::Display, net::SocketAddr};

use mvm_check_core::checkers::DataModel;
use mvm_text::quoted;
use mvm_verdict::{Code, Evidence};

use crate::{
    connections::{OtherServer, Usage},
    pool::Transfers,
};

const BYPASSED: &str = "operations succeeded without traffic to the machines; a client must use \
                        the addresses that it gets in \"open\", and wait for replies";
const RESERVED: &str = "the machines got no request during the faults, so no fault had an effect \
                        on the ids; a client must get them from the addresses in \"open\", in \
                        blocks that run out during a test";
pub(super) const HARM_IN_CUT: &str = "the failure began while clients were cut off at the end, \
                                      to test that they depend on the machines; \
                                      allow.nothing-tested = [\"connections\"] leaves that cut out";
/// Fewer exchanges with other servers are no reason for doubt, unless one may reserve ids.
const EXCHANGES_MIN: u64 = 10;

/// The totals of all clients at one moment.
#[derive(Clone, Copy, Default)]
pub(super) struct Exchange {
    /// Only those that succeeded.
    pub(super) operations: u64,
    /// Those of them that are not reads.
    pub(super) changes: u64,
    /// The changes that no uncertain transfer may have served.
    pub(super) metered_changes: u64,
    pub(super) transfers: Transfers,
}

impl Exchange {
    /// Returns evidence if the operations since `before` cannot have reached the machines. At that
    /// moment, all clients must have logged in.
    pub(super) fn bypass_since(
        self,
        before: Exchange,
        clients: u16,
        model: DataModel,
    ) -> Option<Evidence> {
        // Each client may have had one reply already.
        let changes = self.metered_changes - before.metered_changes;
        let changes = changes.saturating_sub(clients.into());
        let transfers = self.transfers.certain - before.transfers.certain;
        let is_silent = self.transfers.total() == 0 && self.operations > 0;
        match changes_per_transfer(model) {
            _ if is_silent => Some(bypassed()),
            Some(most) if changes > most * transfers => Some(bypassed()),
            // The only reservation may be an uncertain transfer. Another episode may have one.
            None if changes > 0 && self.transfers.total() == before.transfers.total() => {
                Some(Evidence::new(Code::MissingOperation, RESERVED).about("reservation"))
            }
            _ => None,
        }
    }

    /// Returns whether there was about a request, with its reply, for each change since `before`.
    pub(super) const fn has_request_for_each(self, before: Exchange) -> bool {
        self.transfers.certain - before.transfers.certain >= self.changes - before.changes
    }

    /// Returns the busiest other server, if those can have served the changes since `before`.
    ///
    /// On the network, a collector that gets as many reports looks the same, so it counts too.
    pub(super) fn other_server_since(
        self,
        before: Exchange,
        usage: &Usage,
        model: DataModel,
    ) -> Option<SocketAddr> {
        let changes = self.changes - before.changes;
        let enough =
            changes_per_transfer(model).map_or(1, |most| EXCHANGES_MIN.max(changes / most));
        let may_be_proxy = |it: &&OtherServer| it.is_proxy || !usage.has_seen_machine;
        let (proxies, mut others): (Vec<OtherServer>, Vec<OtherServer>) =
            usage.others.iter().partition(may_be_proxy);
        let transfers = self.transfers.total() - before.transfers.total();
        let forwarded = (transfers / 2).saturating_sub(usage.direct);
        let received = exchanges(&proxies);
        // A proxy may join requests, and serve reads. A replica on the host forwards next to none.
        if 4 * forwarded < received.min(changes) {
            others.extend(&proxies);
        }
        if received.saturating_sub(forwarded) >= enough.max(received / 4) {
            others.extend(&usage.backends);
        }
        let are_used = exchanges(&others) >= enough;
        busiest(others.iter().filter(|it| are_used || it.is_uncounted))
    }
}

fn exchanges(servers: &[OtherServer]) -> u64 {
    servers.iter().map(|it| it.exchanges).sum()
}

fn busiest<'s>(servers: impl Iterator<Item = &'s OtherServer>) -> Option<SocketAddr> {
    Some(servers.max_by_key(|it| it.exchanges)?.address)
}

/// Returns the other server that may explain an anomaly. An anomaly can end a run before a sample
/// has seen a machine, so only a known proxy is ruled out.
pub(super) fn suspect(usage: &Usage) -> Option<SocketAddr> {
    let servers = usage.others.iter().chain(&usage.backends);
    busiest(servers.filter(|it| !it.is_proxy))
}

/// Returns the evidence of a server that may have served operations. A rule can allow its address.
pub(super) fn other_server(address: SocketAddr) -> Evidence {
    let why = format!(
        "clients use a server at {address}, which is not a machine, so no fault reaches it; for \
         operations, they must use only the addresses in \"open\", also after a redirect"
    );
    Evidence::new(Code::NothingTested, why).about(address.to_string())
}

/// Returns the remark about a [`suspect`].
pub(super) fn possible_cause(address: SocketAddr) -> String {
    format!(
        "a client or its proxy was connected to {address}, which is not a machine; if it sends \
         operations there, that may be the cause"
    )
}

/// Returns the evidence of an operation that has succeeded during a cut, with the [`suspect`].
pub(super) fn despite_cut(operation: &str, suspect: Option<SocketAddr>) -> Evidence {
    let suspect = suspect.map_or_default(|address| format!("; {}", possible_cause(address)));
    nothing_tested(format!(
        "{} succeeded while the clients were cut off from all machines, so no fault reaches its \
         data; a client must use the addresses that it gets in \"open\", not a store or cache on \
         the host, and wait for replies{suspect}",
        quoted(operation)
    ))
}

/// Returns the same for clients that use a forwarded port, which the cut leaves alone.
pub(super) fn despite_cut_with_forward(operation: &str) -> Evidence {
    nothing_tested(format!(
        "{} succeeded while the addresses in \"open\" were cut off, so its data may be outside the \
         machines; a client must use those for operations, not a port from forward_port",
        quoted(operation)
    ))
}

/// Returns the evidence of requests that cannot have carried the changes.
pub(super) fn uniform() -> Evidence {
    nothing_tested(
        "the machines kept getting the same few requests, which cannot have carried the clients' \
         values; a client must send each operation to the addresses that it gets in \"open\"",
    )
}

pub(super) fn unchecked(error: &dyn Display) -> Evidence {
    nothing_tested(format!(
        "could not check that the clients use only the machines: {error}"
    ))
}

/// Returns the evidence of operations without enough transfers.
pub(super) fn bypassed() -> Evidence {
    nothing_tested(BYPASSED)
}

fn nothing_tested(why: impl Into<String>) -> Evidence {
    Evidence::new(Code::NothingTested, why).about("connections")
}

/// Returns the most that a sound client achieves, if there is a limit.
const fn changes_per_transfer(model: DataModel) -> Option<u64> {
    match model {
        // One request may reserve any number of ids.
        DataModel::UniqueIds | DataModel::IncreasingIds => None,
        // A user's operations may draw on a quota or a lease that the client holds.
        DataModel::Custom => Some(100),
        // A change takes two transfers, but a proxy may join those of several clients.
        _ => Some(2),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at((operations, changes, certain, uncertain): (u64, u64, u64, u64)) -> Exchange {
        Exchange {
            operations,
            changes,
            metered_changes: changes,
            transfers: Transfers { certain, uncertain },
        }
    }

    #[test]
    fn another_server_counts_if_it_can_have_served_the_changes() {
        let server = |exchanges| OtherServer {
            address: ([127, 0, 0, 1], 6379).into(),
            exchanges,
            is_uncounted: false,
            is_proxy: false,
        };
        let with = |exchanges, change: fn(&mut OtherServer)| {
            let mut server = server(exchanges);
            change(&mut server);
            server
        };
        let proxy = |exchanges| with(exchanges, |it| it.is_proxy = true);
        let backend = |exchanges| with(exchanges, |it| it.address.set_port(1));
        let reopened = with(3, |it| it.is_uncounted = true);
        // The clients have 2,000 changes. The numbers are the exchanges with machines: all, and
        // those without a proxy. The last says how many models, from ids on, are unknown.
        for (case, (all, direct), others, expected) in [
            ("redirects", (4000, 4000), vec![server(2000)], 3),
            ("a cluster", (4000, 4000), vec![server(400); 3], 3),
            ("no closed connections", (4000, 4000), vec![reopened], 3),
            ("metrics", (4000, 4000), vec![server(60)], 2),
            ("ranges or metrics", (40, 40), vec![server(3)], 1),
            ("an idle connection", (4000, 4000), vec![server(0)], 0),
            ("a proxy", (4000, 0), vec![proxy(4000)], 0),
            ("a proxy that pipelines", (600, 0), vec![proxy(4000)], 0),
            ("ranges through a proxy", (20, 0), vec![proxy(20)], 0),
            ("a replica", (30, 0), vec![proxy(4000)], 3),
            ("a replica and pings", (4030, 4000), vec![proxy(4000)], 3),
            (
                "a shared proxy",
                (3900, 0),
                vec![proxy(4000), backend(9000)],
                0,
            ),
            (
                "a proxy's metrics",
                (600, 0),
                vec![proxy(4000), backend(30)],
                2,
            ),
            (
                "a wrong backend",
                (4000, 0),
                vec![proxy(8000), backend(4000)],
                3,
            ),
        ] {
            let (before, after) = ((0, 70, 70, 0), (9000, 2070, 70 + all, all));
            let (backends, others) = others.into_iter().partition(|it| it.address.port() == 1);
            let usage = Usage {
                direct,
                has_seen_machine: true,
                others,
                backends,
                ..Usage::default()
            };
            let models = [DataModel::UniqueIds, DataModel::Custom, DataModel::Register];
            let found = models.map(|model| {
                at(after)
                    .other_server_since(at(before), &usage, model)
                    .is_some()
            });
            assert_eq!(found, [0, 1, 2].map(|place| place < expected), "{case}");
        }
    }

    #[test]
    fn a_server_that_may_be_an_unseen_proxy_is_only_a_suspect() {
        let address = ([127, 0, 0, 1], 6379).into();
        let (before, after) = (at((0, 70, 70, 0)), at((9000, 2070, 4070, 4000)));
        for (has_seen_machine, is_proxy, expected) in [
            (true, false, [Some(address), Some(address)]),
            (false, false, [None, Some(address)]),
            (true, true, [None, None]),
        ] {
            let server = OtherServer {
                address,
                exchanges: 4000,
                is_uncounted: false,
                is_proxy,
            };
            let usage = Usage {
                has_seen_machine,
                others: vec![server],
                ..Usage::default()
            };
            let used = after.other_server_since(before, &usage, DataModel::Register);
            assert_eq!([used, suspect(&usage)], expected, "{usage:?}");
        }
    }

    #[test]
    fn another_backend_of_a_proxy_is_a_suspect() {
        let server = |port, exchanges, is_proxy| OtherServer {
            address: ([127, 0, 0, 1], port).into(),
            exchanges,
            is_uncounted: false,
            is_proxy,
        };
        let usage = Usage {
            others: vec![server(1, 4000, true)],
            backends: vec![server(2, 20, false)],
            ..Usage::default()
        };
        assert_eq!(suspect(&usage).map(|it| it.port()), Some(2));
    }

    #[test]
    fn only_changes_without_transfers_have_bypassed_the_machines() {
        // The last number says how many of the models, from the strictest on, notice a bypass.
        for (case, before, after, expected) in [
            ("requests", (3, 3, 9, 0), (103, 53, 209, 0), 0),
            (
                "a proxy that pipelines",
                (3, 3, 9, 0),
                (403, 203, 109, 0),
                0,
            ),
            ("replies on their way", (3, 3, 9, 0), (6, 6, 9, 0), 0),
            ("an outage", (3, 3, 9, 0), (3, 3, 9, 0), 0),
            ("reads from a cache", (3, 0, 9, 0), (9003, 0, 9, 0), 0),
            ("only heartbeats", (3, 3, 9, 0), (903, 403, 109, 0), 1),
            ("one reservation", (3, 3, 9, 0), (903, 903, 11, 0), 2),
            ("only a login", (3, 3, 9, 0), (103, 53, 9, 0), 3),
            (
                "only the lab's requests",
                (3, 3, 0, 9),
                (103, 53, 0, 909),
                2,
            ),
            ("no connection", (3, 0, 0, 0), (3, 0, 0, 0), 3),
        ] {
            let models = [DataModel::Register, DataModel::Custom, DataModel::UniqueIds];
            let found = models.map(|model| at(after).bypass_since(at(before), 3, model).is_some());
            assert_eq!(found, [0, 1, 2].map(|place| place < expected), "{case}");
        }
    }
}
