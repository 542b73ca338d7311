//! Notices clients whose operations bypass the machines, and so all faults.
//!
//! A connection shows too little: a driver may ask a machine for the cluster's members, and then
//! use a server on the host. A request takes more than a byte, so the bytes are compared.

use mvm_check_core::checkers::DataModel;
use mvm_verdict::{Code, Evidence};

const BYPASSED: &str = "operations succeeded without traffic to the machines; a client must use \
                        the addresses that it gets in \"open\"";

/// The totals of all clients at one moment.
#[derive(Clone, Copy, Default)]
pub(super) struct Exchange {
    /// Only those that succeeded.
    pub(super) operations: u64,
    /// Between clients and machines, in both directions.
    pub(super) bytes: u64,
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
        // Each client may have had the bytes of one operation already.
        let possible = self.bytes - before.bytes + u64::from(clients);
        // One request may reserve any number of ids.
        let is_unlimited = matches!(model, DataModel::UniqueIds | DataModel::IncreasingIds);
        let has_excess = !is_unlimited && self.operations - before.operations > possible;
        let is_silent = self.bytes == 0 && self.operations > 0;
        (has_excess || is_silent)
            .then(|| Evidence::new(Code::NothingTested, BYPASSED).about("connections"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_operations_without_bytes_have_bypassed_the_machines() {
        let at = |(operations, bytes)| Exchange { operations, bytes };
        for (case, before, after, expected) in [
            ("requests", (3, 900), (103, 1500), false),
            ("replies that were on their way", (3, 900), (6, 900), false),
            ("an outage", (3, 900), (3, 900), false),
            ("no connection", (3, 0), (3, 0), true),
            ("only a login", (3, 900), (103, 900), true),
            ("only heartbeats", (3, 900), (9003, 2900), true),
        ] {
            let is_found = |model| at(after).bypass_since(at(before), 3, model).is_some();
            assert_eq!(is_found(DataModel::Register), expected, "{case}");
            assert_eq!(is_found(DataModel::UniqueIds), after.1 == 0, "{case}");
        }
    }
}
