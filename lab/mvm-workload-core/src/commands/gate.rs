//! Delays test commands, so that they meet the first faults, or miss one that would interrupt them.

use std::time::Duration;

use mvm_clock::{Watched, timeout};

/// A command that takes longer may never end, so faults no longer wait.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Default)]
pub(crate) struct CommandGate {
    /// Whether the degradations that begin a run are in force. A singleton driver waits for that.
    pub(crate) has_faults: Watched<bool>,
    pub(super) is_closed: Watched<bool>,
    pub(super) has_running: Watched<bool>,
    has_given_up: Watched<bool>,
}

impl CommandGate {
    /// Lets no further command start, and waits for the running ones.
    pub(crate) async fn close(&self) {
        if self.has_given_up.get() {
            return;
        }
        self.is_closed.set(true);
        let drained = self.has_running.wait_for(|has| !has);
        if timeout(DRAIN_TIMEOUT, drained).await.is_err() {
            self.has_given_up.set(true);
            self.open();
        }
    }

    pub(crate) fn open(&self) {
        self.is_closed.set(false);
    }
}
