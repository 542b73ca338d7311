//! The configuration of a replica.

use std::{path::PathBuf, time::Duration};

use crate::types::Incarnation;

/// What a node is told about itself and its times.
#[derive(Clone, Debug)]
pub struct Options {
    /// Its number.
    pub node: u64,
    /// Which data directory it has.
    pub incarnation: Incarnation,
    /// Where its files are.
    pub folder: PathBuf,
    /// Where backups go.
    pub backups: PathBuf,
    /// How often a leader says that it lives.
    pub heartbeat: Duration,
    /// A follower that hears nothing for at least this long wants to lead ...
    pub election_min: Duration,
    /// ... and at most this long.
    pub election_max: Duration,
}
