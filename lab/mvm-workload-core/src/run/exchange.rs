//! Notices clients whose operations bypass the machines, and so all faults.
//!
//! A connection shows too little: a driver may ask a machine for the cluster's members, and then
//! use a server on the host. No operation takes less than a byte, so the bytes are compared.

use mvm_verdict::{Code, Evidence};

const BYPASSED: &str = "operations succeeded without traffic to the machines; a client must use \
                        the addresses that it gets in \"open\"";

/// What the clients have done until some moment.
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
    pub(super) fn bypass_since(self, before: Exchange, clients: u16) -> Option<Evidence> {
        // Each client may have had the bytes of one operation already.
        let possible = self.bytes - before.bytes + u64::from(clients);
        let is_silent = self.bytes == 0 && self.operations > 0;
        (is_silent || self.operations - before.operations > possible)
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
            let evidence = at(after).bypass_since(at(before), 3);
            assert_eq!(evidence.is_some(), expected, "{case}");
        }
    }
}
