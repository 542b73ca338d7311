//! A restored cluster's proof that it replaces another one.

use mvm_store_core::Incarnation;
use serde::{Deserialize, Serialize};

use crate::config::Secret;

/// In the data directories of both clusters.
pub(crate) const FILE: &str = "succession.json";

/// The statement that a cluster replaces the one with certain data directories.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Succession {
    /// The successor's name.
    pub(crate) cluster: String,
    /// Whether it also holds against a cluster that serves, and from an address of no member.
    pub(crate) holds_anywhere: bool,
    /// One for each replaced directory. The key is `secret_raft`, which no request reveals.
    proofs: Vec<String>,
}

impl Succession {
    pub(crate) fn new(
        cluster: String,
        holds_anywhere: bool,
        replaced: &[Incarnation],
        secret: &Secret,
    ) -> Self {
        let mut new = Self {
            cluster,
            holds_anywhere,
            proofs: Vec::new(),
        };
        let proofs = replaced.iter().map(|it| new.proof(*it, secret).to_string());
        new.proofs = proofs.collect();
        new
    }

    /// Whether it is authentic, and names this directory.
    pub(crate) fn replaces(&self, directory: Incarnation, secret: &Secret) -> bool {
        let expected = self.proof(directory, secret);
        let mut proofs = self.proofs.iter().flat_map(blake3::Hash::from_hex);
        proofs.any(|proof| proof == expected)
    }

    fn proof(&self, directory: Incarnation, secret: &Secret) -> blake3::Hash {
        let key = blake3::derive_key("mvm-ci succession 1", secret.expose().as_bytes());
        let text = format!("{} {} {}", directory.0, self.holds_anywhere, self.cluster);
        blake3::keyed_hash(&key, text.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_holds_only_for_its_secret_directory_and_terms() {
        let [secret, other] = ["a", "b"].map(|it| Secret::from(it.to_owned()));
        let made = Succession::new("new".into(), false, &[Incarnation(7)], &secret);
        assert!(made.replaces(Incarnation(7), &secret));
        assert!(!made.replaces(Incarnation(8), &secret));
        assert!(!made.replaces(Incarnation(7), &other));
        let (mut renamed, mut widened) = (made.clone(), made);
        renamed.cluster.push('x');
        widened.holds_anywhere = true;
        assert!(!renamed.replaces(Incarnation(7), &secret));
        assert!(!widened.replaces(Incarnation(7), &secret));
    }
}
