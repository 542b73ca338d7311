//! The state that a node's webhook route, tasks and monitor share. It outlives a reload.

use super::{health::Health, rate_limit::RateLimits};

/// A node's knowledge of its forges.
#[derive(Debug, Default)]
pub(crate) struct Forges {
    pub(crate) health: Health,
    pub(super) limits: RateLimits,
}
