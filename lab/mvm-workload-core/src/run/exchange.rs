//! Notices clients whose operations bypass the machines, and so all faults.
//!
//! A connection shows too little: a driver may ask a machine for the cluster's members, and then
//! use a server on the host. So do bytes, of which heartbeats and questions for the leader have
//! hundreds. But a client must wait for a server before it acknowledges a change, so changes are
//! compared with transfers. Reads are not, since a cache or a subscription may serve them.

use mvm_verdict::{Code, Evidence};

const BYPASSED: &str = "operations succeeded without traffic to the machines; a client must use \
                        the addresses that it gets in \"open\"";

/// The totals of all clients at one moment.
#[derive(Clone, Copy, Default)]
pub(super) struct Exchange {
    /// Only those that succeeded.
    pub(super) operations: u64,
    /// Those of them that need a request of their own.
    pub(super) changes: u64,
    /// Between clients and machines, in both directions.
    pub(super) transfers: u64,
}

impl Exchange {
    /// Returns evidence if the operations since `before` cannot have reached the machines. At that
    /// moment, all clients must have logged in.
    pub(super) fn bypass_since(self, before: Exchange, clients: u16) -> Option<Evidence> {
        // Each client may have had one reply already, and a proxy may join those of all clients.
        let possible = (self.transfers - before.transfers + 1) * u64::from(clients);
        let has_excess = self.changes - before.changes > possible;
        let is_silent = self.transfers == 0 && self.operations > 0;
        (has_excess || is_silent)
            .then(|| Evidence::new(Code::NothingTested, BYPASSED).about("connections"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_without_transfers_have_bypassed_the_machines() {
        let at = |(operations, changes, transfers)| Exchange {
            operations,
            changes,
            transfers,
        };
        for (case, before, after, expected) in [
            ("requests", (3, 3, 9), (103, 53, 209), false),
            ("a proxy that pipelines", (3, 3, 9), (303, 303, 109), false),
            ("replies on their way", (3, 3, 9), (6, 6, 9), false),
            ("an outage", (3, 3, 9), (3, 3, 9), false),
            ("a cache, or a block of ids", (3, 0, 9), (9003, 0, 9), false),
            ("no connection", (3, 0, 0), (3, 0, 0), true),
            ("only a login", (3, 3, 9), (103, 53, 9), true),
            ("only heartbeats", (3, 3, 9), (9003, 4003, 209), true),
        ] {
            let evidence = at(after).bypass_since(at(before), 3);
            assert_eq!(evidence.is_some(), expected, "{case}");
        }
    }
}
