//! The conclusions that the samples of a run support, as values and as text.

use std::fmt::Write as _;

use mvm_text::counted;
use serde::Serialize;

use super::samples::{CERTAIN_BRANCHES, Sample, Samples};

/// A share counts as above or below a half if a fair coin gives such a count this rarely.
const SIGNIFICANCE: f64 = 0.025;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum FindingKind {
    /// The share rises from below a half to above it, or is above it from the start.
    Likely,
    /// No branch from the interval's end or later avoided the failure.
    Certain,
    /// A branch from the interval's start avoided the failure, and later ones are too few.
    Avoidable,
    FromStart,
    NeverAgain,
    Inconclusive,
}

/// A statement about an interval of the run.
#[derive(Debug, Serialize)]
pub struct Finding {
    pub(super) kind: FindingKind,
    /// The start of the interval.
    pub from_ms: u64,
    /// Its end.
    pub to_ms: u64,
    pub(super) text: String,
    /// The original run's faults and events in the interval.
    pub events: Vec<String>,
}

impl Finding {
    /// Returns whether it says anything about the failure.
    pub fn is_conclusive(&self) -> bool {
        self.kind != FindingKind::Inconclusive
    }

    const fn new(kind: FindingKind, from_ms: u64, to_ms: u64, text: String) -> Finding {
        Finding {
            kind,
            from_ms,
            to_ms,
            text,
            events: Vec::new(),
        }
    }
}

/// Returns at least one finding, without events.
pub fn of(samples: &Samples) -> Vec<Finding> {
    let all = samples.all();
    let last = certainty(&all, samples.end_ms);
    let likely = likelihood(&all).filter(|likely| match last.kind {
        FindingKind::Certain | FindingKind::FromStart => likely.to_ms < last.to_ms,
        _ => true,
    });
    likely.into_iter().chain([last]).collect()
}

fn certainty(all: &[Sample], end_ms: u64) -> Finding {
    let avoided = all.iter().rfind(|sample| sample.same < sample.decided());
    let certain = all.iter().find(|sample| {
        sample.same >= CERTAIN_BRANCHES && avoided.is_none_or(|last| last.at_ms < sample.at_ms)
    });
    let same: u32 = all.iter().map(|sample| sample.same).sum();
    let decided: u32 = all.iter().map(|sample| sample.decided()).sum();
    let total = format!(
        "{same} of {} with a verdict failed in the same way",
        counted(decided, "branch", "branches")
    );
    match (avoided, certain) {
        (Some(from), Some(to)) => {
            let text = format!(
                "The failure became certain, as far as the sample shows, {}. No later branch avoided it. {}",
                rise(from, to),
                caveat(to)
            );
            Finding::new(FindingKind::Certain, from.at_ms, to.at_ms, text)
        }
        (None, Some(first)) if first.at_ms == 0 => {
            let text = format!("The run fails from the start: {total}. {}", caveat(first));
            Finding::new(FindingKind::FromStart, 0, 0, text)
        }
        (Some(last), None) if same == 0 => {
            let text = format!(
                "The failure never occurred again: {total}. It was still avoidable at {}.",
                time(last.at_ms)
            );
            Finding::new(FindingKind::NeverAgain, last.at_ms, end_ms, text)
        }
        (Some(last), None) => {
            let text = format!(
                "The failure was still avoidable at {}. Later branches are too few to show when it became certain.",
                time(last.at_ms)
            );
            Finding::new(FindingKind::Avoidable, last.at_ms, end_ms, text)
        }
        (None, _) => {
            let text = format!("The branches are too few for a conclusion: {total}.");
            Finding::new(FindingKind::Inconclusive, 0, 0, text)
        }
    }
}

fn likelihood(all: &[Sample]) -> Option<Finding> {
    let low = all.iter().rfind(|one| is_minority(one.same, one.decided()));
    // Unknown branches might all have passed.
    let high = all.iter().find(|one| {
        is_minority(one.branches() - one.same, one.branches())
            && low.is_none_or(|low| low.at_ms < one.at_ms)
    })?;
    let text = match low {
        Some(low) => format!("The failure became likely {}.", rise(low, high)),
        None => format!(
            "The failure was already likely at {}: {} of {} branches failed in the same way.",
            time(high.at_ms),
            high.same,
            high.decided()
        ),
    };
    let from_ms = low.unwrap_or(high).at_ms;
    Some(Finding::new(FindingKind::Likely, from_ms, high.at_ms, text))
}

/// The exact binomial test for a share below a half.
fn is_minority(count: u32, all: u32) -> bool {
    let (mut term, mut tail) = (0.5_f64.powf(f64::from(all)), 0.0);
    for heads in 0..=count {
        tail += term;
        term *= f64::from(all - heads) / f64::from(heads + 1);
    }
    tail <= SIGNIFICANCE
}

fn rise(from: &Sample, to: &Sample) -> String {
    format!(
        "between {} and {}: {} of {} branches failed in the same way before, and {} of {} after",
        time(from.at_ms),
        time(to.at_ms),
        from.same,
        from.decided(),
        to.same,
        to.decided()
    )
}

/// States the lowest share at which all branches fail in one of twenty samples.
fn caveat(sample: &Sample) -> String {
    let percent = (100.0 * 0.05_f64.powf(1.0 / f64::from(sample.same))).floor();
    format!(
        "The true share at {} may be as low as {percent} %.",
        time(sample.at_ms)
    )
}

/// Formats a time of the run.
pub fn time(ms: u64) -> String {
    format!("{:.3} s", ms as f64 / 1000.0)
}

/// Returns the table of samples, and the findings below it.
pub fn text(samples: &[Sample], findings: &[Finding]) -> String {
    let mut text = "\n      from  same failure  other failure  passed  unknown  share\n".to_owned();
    for sample in samples {
        let share = match sample.decided() {
            0 => "-".to_owned(),
            _ => format!("{:.0} %", 100.0 * sample.share()),
        };
        let _ = writeln!(
            text,
            "{:>10}{:>14}{:>15}{:>8}{:>9}{share:>7}",
            time(sample.at_ms),
            sample.same,
            sample.other,
            sample.passed,
            sample.unknown
        );
    }
    for finding in findings {
        let _ = writeln!(text, "\n{}", finding.text.replace(". ", ".\n"));
        for event in &finding.events {
            let _ = writeln!(text, "    {event}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::{FindingKind::*, *};
    use crate::failure::Recurrence::{self, Other, Passed, Same, Unknown};

    /// Explains a run of 64 s with at most `budget` branches.
    fn explain(
        budget: usize,
        outcome: impl Fn(u64, u32) -> Recurrence,
    ) -> Vec<(FindingKind, u64, u64)> {
        let (mut samples, mut done) = (Samples::new(64_000), 0);
        while done < budget && !samples.next_round().is_empty() {
            for (at_ms, number) in samples.next_round().into_iter().take(budget - done) {
                samples.add(at_ms, outcome(at_ms, number));
                done += 1;
            }
        }
        assert!(done < 200, "the search does not end");
        of(&samples)
            .iter()
            .map(|one| (one.kind, one.from_ms, one.to_ms))
            .collect()
    }

    #[test]
    fn a_decisive_moment_is_found_anywhere() {
        for from_ms in (0..63_000).step_by(1000) {
            let found = explain(
                200,
                |at_ms, _| if at_ms > from_ms + 300 { Same } else { Passed },
            );
            assert_eq!(found, [(Certain, from_ms, from_ms + 1000)]);
        }
    }

    #[test]
    fn two_steps_are_found_although_the_first_branches_hide_one() {
        let found = explain(200, |at_ms, number| match (at_ms, number) {
            (..10_500, _) | (..40_500, 3) => Passed,
            _ => Same,
        });
        assert_eq!(found, [(Likely, 10_000, 11_000), (Certain, 40_000, 41_000)]);
    }

    #[test]
    fn a_constant_share_has_no_rise() {
        assert_eq!(explain(200, |_, _| Same), [(FromStart, 0, 0)]);
        assert_eq!(explain(200, |_, _| Passed), [(NeverAgain, 63_000, 64_000)]);
        assert_eq!(explain(200, |_, _| Other), [(NeverAgain, 63_000, 64_000)]);
        let coin = |_, number: u32| [Same, Passed][number as usize % 2];
        assert_eq!(explain(200, coin), [(Avoidable, 63_000, 64_000)]);
    }

    #[test]
    fn few_or_unknown_branches_prove_nothing() {
        assert_eq!(explain(10, |_, _| Same), [(Inconclusive, 0, 0)]);
        assert_eq!(explain(200, |_, _| Unknown), [(Inconclusive, 0, 0)]);
        let half_unknown = |_, number: u32| [Same, Unknown][number as usize % 2];
        assert_eq!(explain(200, half_unknown), [(Inconclusive, 0, 0)]);
        let step = |at_ms, _| if at_ms > 20_000 { Same } else { Passed };
        assert_eq!(explain(10, step), [(Avoidable, 16_000, 64_000)]);
    }
}
