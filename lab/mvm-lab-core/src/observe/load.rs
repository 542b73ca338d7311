//! Records the machines' demand for CPU time, and whether the host met it.
//!
//! A QEMU that a fault has stopped does not wait for a CPU, so faults do not count as load.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Weak},
    time::Duration,
};

use mvm_clock::Instant;
use mvm_verdict::{Code, Evidence};
use parking_lot::Mutex;

use crate::{machine::Machine, scheduler_times::SchedulerTimes};

/// The period of our own timer. Its delays also reveal a suspended host or a CPU quota.
const TICK: Duration = Duration::from_millis(100);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Beyond this number, older samples are thinned out.
const SAMPLES_MAX: usize = 1024;
/// The host is starved if a machine waited for a processor for more than this share of the time.
const STARVATION_SHARE: f64 = 0.4;
/// A machine may be overloaded if it wanted a processor for more than this share of the time. Three
/// such machines on two processors wait for only a third of it.
const OVERLOAD_SHARE: f64 = 0.8;

/// Fractions of a period, each the maximum over the selected machines.
#[derive(Clone, Copy, Debug)]
pub struct HostLoad {
    /// The fraction spent waiting for a CPU.
    pub starved: f64,
    /// The fraction spent running or waiting for a CPU.
    pub busy: f64,
}

impl HostLoad {
    /// Returns the starvation, if it is enough to explain a missed deadline.
    pub fn starvation(&self) -> Option<Evidence> {
        let percent = self.starved * 100.0;
        let text = format!(
            "machines waited for a host CPU for {percent:.0} % of that time; use a quieter host"
        );
        (self.starved > STARVATION_SHARE).then(|| Evidence::new(Code::HostStarved, text))
    }

    /// Returns the starvation or else the overload, with the remedy for a workload.
    pub fn doubts(&self) -> Vec<Evidence> {
        let percent = self.busy * 100.0;
        let text = format!(
            "a machine was busy for {percent:.0} % of that time, so it may only be too slow; \
             unless its server spins, use fewer clients"
        );
        let overload = (self.busy > OVERLOAD_SHARE).then(|| Evidence::new(Code::MachineBusy, text));
        Vec::from_iter(self.starvation().or(overload).map(|mut doubt| {
            doubt.message += ", or a longer recovery in [faults]";
            doubt
        }))
    }
}

/// The load of a lab's machines over time. Clones share the samples.
#[derive(Clone)]
pub struct LoadHistory(Arc<Mutex<Sampler>>);

struct Sampler {
    machines: Vec<(String, Weak<Machine>)>,
    /// The latest times of each machine's threads.
    threads: Vec<BTreeMap<PathBuf, SchedulerTimes>>,
    /// The last tick, once the timer runs.
    ticked: Option<Instant>,
    totals: Sample,
    samples: Vec<Sample>,
}

/// Totals up to a moment.
#[derive(Clone)]
struct Sample {
    at: Instant,
    late: Duration,
    waited: Vec<Duration>,
    busy: Vec<Duration>,
}

impl LoadHistory {
    pub(crate) fn new<'m>(machines: impl IntoIterator<Item = &'m Arc<Machine>>) -> LoadHistory {
        let named = |machine: &Arc<Machine>| (machine.name().to_owned(), Arc::downgrade(machine));
        let machines = Vec::from_iter(machines.into_iter().map(named));
        let zeros = vec![Duration::ZERO; machines.len()];
        let totals = Sample {
            at: Instant::now(),
            late: Duration::ZERO,
            waited: zeros.clone(),
            busy: zeros,
        };
        LoadHistory(Arc::new(Mutex::new(Sampler {
            threads: vec![BTreeMap::new(); machines.len()],
            machines,
            ticked: None,
            samples: vec![totals.clone()],
            totals,
        })))
    }

    /// Takes samples until the future is dropped. A deterministic run has only those of its marks.
    pub(crate) fn watch(self) -> impl Future<Output = ()> {
        self.0.lock().ticked = Some(Instant::now());
        async move {
            loop {
                mvm_clock::sleep(TICK).await;
                let mut sampler = self.0.lock();
                sampler.tick();
                if sampler.totals.at.elapsed() >= SAMPLE_INTERVAL {
                    sampler.sample();
                }
            }
        }
    }

    /// Takes a sample, and returns its time.
    pub fn mark(&self) -> Instant {
        self.0.lock().sample()
    }

    /// Returns the load of the machines that `counts` selects. Delays of this process also count as
    /// starvation.
    pub fn since(&self, since: Instant, counts: impl Fn(&str) -> bool) -> HostLoad {
        self.between(since, self.mark(), counts)
    }

    pub(super) fn between(
        &self,
        from: Instant,
        to: Instant,
        counts: impl Fn(&str) -> bool,
    ) -> HostLoad {
        let sampler = self.0.lock();
        let share = |total: &dyn Fn(&Sample) -> Duration| {
            let spent = sampler
                .total_at(to, total)
                .saturating_sub(sampler.total_at(from, total));
            spent
                .div_duration_f64(to.saturating_duration_since(from).max(TICK))
                .min(1.0)
        };
        let (mut starved, mut busy) = (share(&|sample| sample.late), 0.0_f64);
        for (index, (name, _)) in sampler.machines.iter().enumerate() {
            if counts(name) {
                starved = starved.max(share(&|sample| sample.waited[index]));
                busy = busy.max(share(&|sample| sample.busy[index]));
            }
        }
        HostLoad { starved, busy }
    }
}

impl Sampler {
    fn tick(&mut self) {
        if let Some(ticked) = &mut self.ticked {
            self.totals.late += ticked.elapsed().saturating_sub(TICK);
            *ticked = Instant::now();
        }
    }

    fn sample(&mut self) -> Instant {
        self.tick();
        for (index, (_, machine)) in self.machines.iter().enumerate() {
            let Some(threads) = machine.upgrade().and_then(|machine| machine.thread_times()) else {
                continue;
            };
            let (waited, busy) = crate::scheduler_times::demand(&self.threads[index], &threads);
            self.totals.waited[index] += waited;
            self.totals.busy[index] += busy;
            self.threads[index] = threads;
        }
        if self.samples.len() >= SAMPLES_MAX {
            let mut kept = (0..).map(|index| index % 2 == 0 || index > SAMPLES_MAX / 2);
            self.samples.retain(|_| kept.next() == Some(true));
        }
        self.totals.at = Instant::now();
        self.samples.push(self.totals.clone());
        self.totals.at
    }

    /// Interpolates between the samples around `at`.
    fn total_at(&self, at: Instant, total: &dyn Fn(&Sample) -> Duration) -> Duration {
        let next = self.samples.partition_point(|sample| sample.at <= at);
        let before = &self.samples[next.saturating_sub(1)];
        let after = self.samples.get(next).filter(|_| next > 0);
        total(before)
            + after.map_or(Duration::ZERO, |after| {
                let part = (at - before.at).div_duration_f64(after.at - before.at);
                (total(after) - total(before)).mul_f64(part)
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_counts_only_for_its_period_and_samples_are_bounded() {
        let load = LoadHistory::new([]);
        let began = load.mark();
        load.0.lock().totals.late += Duration::from_secs(60);
        let resumed = (0..3 * SAMPLES_MAX).map(|_| load.mark()).max().unwrap();
        assert_eq!(
            load.since(began, |_| true).doubts()[0].code,
            Code::HostStarved
        );
        assert_eq!(load.since(resumed, |_| true).doubts(), []);
        assert!(load.0.lock().samples.len() <= SAMPLES_MAX);
    }
}
