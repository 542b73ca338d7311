//! Notices clients whose operations bypass the machines, and so all faults.
//!
//! A connection shows too little: a driver may ask a machine for the cluster's members, and then
//! use a server on the host. So do bytes, of which a heartbeat has hundreds. But a client must wait
//! for a server before it acknowledges a change, so changes are compared with transfers. Reads are
//! not, since a cache or a subscription may serve them.

use mvm_check_core::checkers::DataModel;
use mvm_verdict::{Code, Evidence};

use crate::pool::Transfers;

const BYPASSED: &str = "operations succeeded without traffic to the machines; a client must use \
                        the addresses that it gets in \"open\", and wait for replies";

/// The totals of all clients at one moment.
#[derive(Clone, Copy, Default)]
pub(super) struct Exchange {
    /// Only those that succeeded.
    pub(super) operations: u64,
    /// Those of them that are not reads, and that no uncertain transfer may have served.
    pub(super) changes: u64,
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
        let changes = (self.changes - before.changes).saturating_sub(clients.into());
        let Transfers { certain, uncertain } = self.transfers;
        let transfers = certain - before.transfers.certain;
        let has_excess = changes_per_transfer(model).is_some_and(|most| changes > most * transfers);
        let is_silent = certain + uncertain == 0 && self.operations > 0;
        (has_excess || is_silent)
            .then(|| Evidence::new(Code::NothingTested, BYPASSED).about("connections"))
    }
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

    #[test]
    fn only_changes_without_transfers_have_bypassed_the_machines() {
        let at = |(operations, changes, certain, uncertain)| Exchange {
            operations,
            changes,
            transfers: Transfers { certain, uncertain },
        };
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
            ("only a login", (3, 3, 9, 0), (103, 53, 9, 0), 2),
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
