//! Collects the features of one run, and says at which times its state is worth saving.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mvm_clock::derive_seed;
use mvm_lab_core::event::{Event, TimedEvent};
use mvm_workload_core::hunt::FAULT_STEP;
use parking_lot::Mutex;

use super::{
    corpus::{Corpus, Point, fraction},
    features::{AbstractState, Feature},
};

/// The control has one random moment in each interval of this length.
const RANDOM_INTERVAL: Duration = Duration::from_secs(3);
/// The number of the control's features. It keeps the earliest point of each, as guidance does.
const RANDOM_MOMENTS: u32 = 100;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Method {
    Guided,
    /// The control, which branches at random times.
    Random,
}

pub(super) struct Observer {
    method: Method,
    corpus: Arc<Mutex<Corpus>>,
    /// Up to here the run repeats another one, whose features are already counted.
    start: Point,
    state: AbstractState,
    is_in_faults: bool,
    /// The count of each feature, and the first time at which a branch can begin with it.
    found: BTreeMap<Feature, (u32, Option<Duration>)>,
}

impl Observer {
    pub(super) fn new(
        method: Method,
        corpus: Arc<Mutex<Corpus>>,
        start: Point,
        state: AbstractState,
    ) -> Observer {
        Observer {
            method,
            corpus,
            start,
            state,
            is_in_faults: false,
            found: BTreeMap::new(),
        }
    }

    /// Returns the times to save.
    pub(super) fn event(&mut self, stamped: &TimedEvent, now: Duration) -> Vec<Duration> {
        match &stamped.event {
            // A run starts again if it cannot use its saved state.
            Event::RunStarted { .. } => {
                self.state.reset();
                self.found.clear();
                self.is_in_faults = false;
            }
            Event::StepStarted { step } if step == FAULT_STEP => {
                self.is_in_faults = true;
                if self.method == Method::Random {
                    return self.draw_moments(now.max(self.start.at));
                }
            }
            Event::StepEnded { step, .. } if step == FAULT_STEP => {
                self.is_in_faults = false;
                self.found
                    .retain(|_, (_, first)| first.is_none_or(|first| first < now));
            }
            _ => {}
        }
        let feature = self.state.apply(&stamped.event, &stamped.details);
        Vec::from_iter(feature.and_then(|feature| self.see(feature, now)))
    }

    /// Counts a feature, and returns the time to save for it.
    pub(super) fn see(&mut self, feature: Feature, now: Duration) -> Option<Duration> {
        if self.method == Method::Random || now <= self.start.at {
            return None;
        }
        // A change at this barrier could come before the feature, so branches begin at the next.
        self.note(feature, now + Duration::from_nanos(1))
    }

    fn note(&mut self, feature: Feature, at: Duration) -> Option<Duration> {
        let is_wanted = self.is_in_faults && self.corpus.lock().wants(&feature, at);
        let (count, first) = self.found.entry(feature).or_default();
        *count = count.saturating_add(1);
        (is_wanted && first.is_none()).then(|| *first.insert(at))
    }

    /// Adds what the run has shown to the corpus.
    pub(super) fn finish(&mut self) {
        let mut corpus = self.corpus.lock();
        for (feature, (count, first)) in std::mem::take(&mut self.found) {
            let point = first.map(|at| Point {
                at,
                ..self.start.clone()
            });
            corpus.add(feature, count, point);
        }
    }

    fn draw_moments(&mut self, from: Duration) -> Vec<Duration> {
        let seed = self.start.path.last().and_then(|change| change.seed);
        let seed = derive_seed(seed.unwrap_or_default(), "moments");
        Vec::from_iter((0..RANDOM_MOMENTS).filter_map(|index| {
            let number = seed.wrapping_add(index.into());
            let at = from + RANDOM_INTERVAL.mul_f64(f64::from(index) + fraction(number, "time"));
            let feature = Feature::Random(number % u64::from(RANDOM_MOMENTS));
            // Only moments with a time are dropped if the faults end before them.
            let is_wanted = self.corpus.lock().wants(&feature, at);
            is_wanted.then(|| self.note(feature, at))?
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use mvm_lab_core::{
        event::{EventDetails, StepOutcome},
        seed::Seed,
    };

    use super::*;

    /// Returns the seconds at which branches begin, after a run that left its parent at `start`.
    /// Its faults last from 10 to 30 s, and it reaches other properties at 5, 15, 25 and 35 s.
    fn branches(method: Method, start: u64) -> Vec<u64> {
        let corpus = Arc::<Mutex<Corpus>>::default();
        let start = Point {
            root: Seed(0),
            path: Vec::new(),
            at: Duration::from_secs(start),
        };
        let mut observer =
            Observer::new(method, Arc::clone(&corpus), start, AbstractState::default());
        let mut saved = Vec::new();
        for second in [5, 10, 15, 25, 30, 35] {
            let (now, step) = (Duration::from_secs(second), FAULT_STEP.to_owned());
            let event = match second {
                10 => Event::StepStarted { step },
                30 => Event::StepEnded {
                    step,
                    outcome: StepOutcome::Passed,
                    duration_ms: 0,
                },
                _ => {
                    saved.extend(observer.see(Feature::Property(second.to_string()), now));
                    continue;
                }
            };
            let (at_ms, details) = (0.0, EventDetails::default());
            saved.extend(observer.event(
                &TimedEvent {
                    at_ms,
                    event,
                    details,
                },
                now,
            ));
        }
        observer.finish();
        let times =
            BTreeSet::from_iter((0..50).map(|seed| corpus.lock().choose(seed).unwrap().1.at));
        assert!(times.iter().all(|time| saved.contains(time)));
        times.iter().map(Duration::as_secs).collect()
    }

    #[test]
    fn branches_begin_at_saved_states_in_the_new_part_of_the_fault_phase() {
        assert_eq!(branches(Method::Guided, 0), [15, 25]);
        assert_eq!(branches(Method::Guided, 18), [25]);
        let random = branches(Method::Random, 18);
        assert_eq!(
            Vec::from_iter(random.iter().map(|second| second / 3)),
            [6, 7, 8, 9]
        );
    }
}
