//! The setting `network = "public"` of a machine. `node::public_network` connects such a machine.

use mvm_gateway::Policy;

use super::{BadWord, MachineConfig};

impl MachineConfig {
    /// Connects `eth0` to a gateway that offers DNS, and TCP to the addresses that `policy` permits.
    ///
    /// The machine cannot have [`MachineConfig::gateway`] too, or be part of a deterministic run.
    #[must_use]
    pub fn with_public_network(mut self, policy: Policy) -> MachineConfig {
        self.change_added(|added| added.public_network = Some(policy));
        self
    }

    pub(crate) fn public_network(&self) -> Option<Policy> {
        self.added().public_network
    }

    /// Returns whether `eth0` has a default route and a name server, from either kind of gateway.
    pub(crate) fn has_uplink(&self) -> bool {
        self.gateway || self.public_network().is_some()
    }
}

/// Refuses the public network if `eth0` has another use.
pub(super) fn bad_word(config: &MachineConfig) -> Option<BadWord> {
    config.public_network()?;
    let rule = if config.gateway {
        "it also has `gateway = true`, which reaches every address; remove one of the two"
    } else if config.container()?.is_of_compose {
        "services of a compose file have only its networks"
    } else {
        return None;
    };
    Some(BadWord {
        key: "network",
        what: "the network",
        word: "public".to_owned(),
        rule,
        meant: None,
    })
}
