//! Measures how much processor time the machines wanted, and whether the host gave it to them.

use std::{collections::BTreeMap, convert::Infallible, path::PathBuf, time::Duration};

use mvm_clock::Instant;
use mvm_lab::scenario::Run;

const TICK: Duration = Duration::from_millis(100);

/// Shares of a measured time, each the largest of any thread.
pub(super) struct Load {
    /// A thread could run, and did not.
    pub(super) starved: f64,
    /// A thread ran or could run.
    pub(super) busy: f64,
}

/// The scheduler's totals of a thread.
#[derive(Clone, Copy, Default)]
struct Times {
    ran: Duration,
    waited: Duration,
}

/// A measurement that is under way.
pub(super) struct Meter<'r> {
    run: &'r Run,
    began: Instant,
    times: BTreeMap<PathBuf, Times>,
    /// When our own timer last fired, and by how much it has been late. That also shows a suspended host and a CPU quota.
    ticked: Instant,
    late: Duration,
}

impl<'r> Meter<'r> {
    pub(super) async fn start(run: &'r Run) -> Meter<'r> {
        let (times, now) = (times(run, |_| true).await, Instant::now());
        Meter {
            run,
            began: now,
            times,
            ticked: now,
            late: Duration::ZERO,
        }
    }

    /// Watches our own timer until the future is dropped.
    pub(super) async fn watch(&mut self) -> Infallible {
        loop {
            mvm_clock::sleep(TICK).await;
            self.tick();
        }
    }

    fn tick(&mut self) {
        self.late += self.ticked.elapsed().saturating_sub(TICK);
        self.ticked = Instant::now();
    }

    /// Returns the load of the machines that `counts`. Delays of this process count as starvation, too.
    pub(super) async fn load(mut self, counts: impl Fn(&str) -> bool) -> Load {
        self.tick();
        let (mut starved, mut busy) = (self.late, Duration::ZERO);
        for (thread, now) in times(self.run, counts).await {
            let before = self.times.get(&thread).copied().unwrap_or_default();
            let waited = now.waited.saturating_sub(before.waited);
            starved = starved.max(waited);
            busy = busy.max(waited + now.ran.saturating_sub(before.ran));
        }
        let elapsed = self.began.elapsed().max(TICK);
        Load {
            starved: starved.div_duration_f64(elapsed),
            busy: busy.div_duration_f64(elapsed).min(1.0),
        }
    }
}

/// Returns the times of each thread of each machine. A kernel without scheduler statistics gives none.
async fn times(run: &Run, counts: impl Fn(&str) -> bool) -> BTreeMap<PathBuf, Times> {
    let mut times = BTreeMap::new();
    for node in run.nodes() {
        let (true, Ok(pid)) = (counts(node.name()), node.pid().await) else {
            continue;
        };
        if mvm_clock::is_simulated() {
            let (ran, waited) = (
                node.virtual_processor_time().unwrap_or_default(),
                Duration::ZERO,
            );
            times.insert(node.name().into(), Times { ran, waited });
            continue;
        }
        let threads = std::fs::read_dir(format!("/proc/{pid}/task"))
            .into_iter()
            .flatten()
            .flatten();
        times.extend(threads.filter_map(|thread| {
            let statistics = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
            let mut fields = statistics.split(' ');
            let mut next = || fields.next()?.parse().ok().map(Duration::from_nanos);
            let (ran, waited) = (next()?, next()?);
            Some((thread.path(), Times { ran, waited }))
        }));
    }
    times
}
