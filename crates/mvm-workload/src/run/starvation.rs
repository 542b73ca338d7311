//! Measures whether the host gave the machines a processor when they wanted one.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    path::PathBuf,
    time::{Duration, Instant},
};

use mvm_lab::scenario::Run;

const TICK: Duration = Duration::from_millis(100);

/// A measurement that is under way.
pub(super) struct Meter<'r> {
    run: &'r Run,
    began: Instant,
    waits: BTreeMap<PathBuf, Duration>,
    /// When our own timer last fired, and by how much it has been late. That also shows a suspended host and a CPU quota.
    ticked: Instant,
    late: Duration,
}

impl<'r> Meter<'r> {
    pub(super) async fn start(run: &'r Run) -> Meter<'r> {
        let (waits, now) = (waits(run, |_| true).await, Instant::now());
        Meter {
            run,
            began: now,
            waits,
            ticked: now,
            late: Duration::ZERO,
        }
    }

    /// Watches our own timer until the future is dropped.
    pub(super) async fn watch(&mut self) -> Infallible {
        loop {
            tokio::time::sleep(TICK).await;
            self.tick();
        }
    }

    fn tick(&mut self) {
        self.late += self.ticked.elapsed().saturating_sub(TICK);
        self.ticked = Instant::now();
    }

    /// Returns the largest share of the time for which this process, or a thread of a machine that `counts`, could run and did not.
    pub(super) async fn share(mut self, counts: impl Fn(&str) -> bool) -> f64 {
        self.tick();
        let now = waits(self.run, counts).await;
        let since = |(thread, wait): (&PathBuf, &Duration)| {
            wait.saturating_sub(self.waits.get(thread).copied().unwrap_or_default())
        };
        let longest = now
            .iter()
            .map(since)
            .max()
            .unwrap_or_default()
            .max(self.late);
        longest.div_duration_f64(self.began.elapsed().max(TICK))
    }
}

/// Returns how long each thread of each machine has waited on a run queue. A kernel without scheduler statistics gives none.
async fn waits(run: &Run, counts: impl Fn(&str) -> bool) -> BTreeMap<PathBuf, Duration> {
    let mut waits = BTreeMap::new();
    for node in run.nodes() {
        let (true, Ok(pid)) = (counts(node.name()), node.pid().await) else {
            continue;
        };
        let threads = std::fs::read_dir(format!("/proc/{pid}/task"))
            .into_iter()
            .flatten()
            .flatten();
        waits.extend(threads.filter_map(|thread| {
            let statistics = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
            let nanoseconds = statistics.split(' ').nth(1)?.parse().ok()?;
            Some((thread.path(), Duration::from_nanos(nanoseconds)))
        }));
    }
    waits
}
