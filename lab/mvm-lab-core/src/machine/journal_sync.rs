//! Waits for a machine's journal, which may lag by many seconds in a busy guest.

use std::{sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use mvm_clock::{Watched, timeout};
use mvm_topology::JOURNAL;

use super::Machine;
use crate::activity::Activity;

const MARKER: &str = "the journal is complete up to here";
/// The handler of a crash reports it before the dump ends. A program may crash again and again.
const AWAIT_DUMPS: &str = "for i in 1 2 3 4 5 6 7 8 9; do
    grep -qs '^CoreDumping:.1' /proc/[0-9]*/status || break; sleep 0.3; done";

impl Machine {
    /// Waits until all that the journal has now was published as [`Activity`]. Returns false if
    /// that failed or took longer than `allowed`, and true if the machine runs no systemd now.
    #[boxed]
    pub async fn sync_journal(&self, allowed: Duration) -> bool {
        !self.has_systemd() || self.sync_after("true", allowed).await
    }

    /// The same for the reports of all crashes so far, also without systemd.
    #[boxed]
    pub(crate) async fn sync_crash_reports(&self, allowed: Duration) -> bool {
        self.sync_after(AWAIT_DUMPS, allowed).await
    }

    async fn sync_after(&self, first: &str, allowed: Duration) -> bool {
        if self.awake_agent().is_err() {
            return true;
        }
        if self.has_systemd() && self.service_ended(JOURNAL).await.is_some() {
            return false;
        }
        let has_arrived = Arc::new(Watched::<bool>::default());
        let (name, flag) = (self.name().to_owned(), Arc::clone(&has_arrived));
        let feed = self.recorder().activity();
        let _observer = feed.subscribe(move |machine, activity| {
            if machine == name
                && matches!(activity, Activity::ConsoleLine(line) if line.ends_with(MARKER))
            {
                flag.set(true);
            }
        });
        let synced = async {
            let command = match self.has_systemd() {
                true => format!("{first}; systemd-cat -t mvm-ci -p notice echo {MARKER}"),
                false => format!("{first}; echo '<2>mvm-ci: {MARKER}' >/dev/kmsg"),
            };
            // The exit of a container kills the commands in it.
            let send = || async { self.succeed(&command).await.is_ok() };
            (send().await || send().await || send().await) && has_arrived.wait_for(|has| *has).await
        };
        timeout(allowed, synced).await.unwrap_or(false)
    }
}
