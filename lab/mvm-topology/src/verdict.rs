//! The section `[verdict]`.

use mvm_verdict::Policy;

use crate::topology::Topology;

impl Topology {
    /// Returns its rules for the verdict, in all their spellings.
    pub fn policy(&self) -> Policy {
        Policy::default()
    }
}
