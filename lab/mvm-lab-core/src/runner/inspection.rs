//! Hands the machines of a replay to a debugger, where the replay stops or ends.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use mvm_verdict::Conclusion;

use crate::{replay::ReplayTracker, scenario::Run};

/// Uses the machines of a replay after its deterministic part.
pub trait Inspector: Send + Sync {
    /// Called on the simulation's thread, once that is released. The test's steps are no longer
    /// polled, so a machine that they were starting or stopping may stay busy.
    fn inspect<'a>(&'a self, run: &'a Run, stop: Stop<'a>) -> LocalBoxFuture<'a, ()>;
}

/// The point at which a replay has stopped.
#[derive(Debug)]
pub struct Stop<'a> {
    /// The virtual time.
    pub at: Duration,
    /// The difference from the original, unless the replay is exact so far.
    pub difference: Option<String>,
    /// The conclusion, if the test has ended.
    pub conclusion: Option<&'a Conclusion>,
}

impl<'a> Stop<'a> {
    pub(super) fn of(run: &Run, conclusion: Option<&'a Conclusion>) -> Stop<'a> {
        Stop {
            at: run.recorder.elapsed(),
            difference: run.tracker.as_ref().and_then(ReplayTracker::difference),
            conclusion,
        }
    }
}
