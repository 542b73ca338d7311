//! The part of the run that the time line shows at first: the violation and the faults that led to it.

use std::collections::HashSet;

use mvm_property::Properties;
use serde::Serialize;

use crate::{
    bands::Band,
    exits::Exit,
    findings::{Finding, Role},
    history::{End, History, Operation},
};

/// Faults that began up to this long before the violation are in view: enough for an election or a restart.
const LEAD_MS: f64 = 10_000.0;
/// At least this much time before a crash or a violated property is in view.
const EXIT_SPAN_MS: f64 = 1000.0;
/// The share of the span that is added on each side.
const MARGIN: f64 = 0.08;

/// Times are milliseconds on the run's clock.
#[derive(Debug, PartialEq, Serialize)]
pub(crate) struct Focus {
    /// The row of the operation that shows the violation. A crash has none.
    row: Option<usize>,
    /// The name and the start of the outage that probably led to it.
    pub(crate) cause: Option<(String, f64)>,
    pub(crate) at: f64,
    from: f64,
    to: f64,
}

impl Focus {
    /// Focuses on the first finding, or on all marked operations in a run without findings.
    pub(crate) fn of(history: &History, first: Option<&Finding>, bands: &[Band]) -> Option<Focus> {
        let operations = operations(history, first);
        let culprit = first.and_then(|finding| {
            let (index, _) = finding.roles().find(|(_, role)| *role == Role::Culprit)?;
            (operations.iter()).position(|(_, operation)| operation.index() == Some(index))
        });
        // Without a culprit, the last operation completes the violation.
        let place = culprit.or(operations.len().checked_sub(1))?;
        let (row, operation) = operations[place];
        // The first witness may be as old as the run, so the view goes back only to the last one that completed earlier.
        let is_earlier =
            |other: &Operation| other.to_ms.unwrap_or(other.from_ms) < operation.from_ms;
        let witness = operations.iter().rfind(|(_, other)| is_earlier(other));
        // A write that outlasted an outage says nothing about the time of its loss.
        let witness = witness.filter(|(_, it)| !outlasted_outage(it, operation, history, bands));
        let from = witness.map_or(operation.from_ms, |(_, witness)| witness.from_ms);
        let to = operation.to_ms.unwrap_or(operation.from_ms);
        Some(Focus::new(Some(row), operation.from_ms, (from, to), bands))
    }

    /// Focuses on the first exit that fails the run.
    pub(crate) fn of_exit(exits: &[Exit], bands: &[Band]) -> Option<Focus> {
        let at = exits.iter().find(|exit| exit.fails)?.at_ms;
        Some(Focus::of_moment(at, bands))
    }

    /// Focuses on the first violated property.
    pub(crate) fn of_property(properties: &Properties, bands: &[Band]) -> Option<Focus> {
        let at = properties.first_violated()?.violation()?.at_ms as f64;
        Some(Focus::of_moment(at, bands))
    }

    pub(crate) fn of_moment(at: f64, bands: &[Band]) -> Focus {
        Focus::new(None, at, (at - EXIT_SPAN_MS, at), bands)
    }

    /// Widens the span of the evidence by the faults that led to it.
    fn new(row: Option<usize>, at: f64, (from, to): (f64, f64), bands: &[Band]) -> Focus {
        let cause = likely_cause(bands, from, to);
        let from = cause
            .map_or(from, |band| from.min(band.from_ms))
            .min(faults_from(bands, at));
        let margin = ((to - from) * MARGIN).max(1.0);
        Focus {
            row,
            cause: cause.map(|band| (band.name.clone(), band.from_ms)),
            at,
            from: from - margin,
            to: to + margin,
        }
    }
}

/// Returns the first outage that overlaps the evidence, or else the last one before it. Writes are
/// lost from the start of a cut, however late the failover shows it.
fn likely_cause(bands: &[Band], from_ms: f64, to_ms: f64) -> Option<&Band> {
    let outages = || {
        bands
            .iter()
            .filter(|band| band.is_outage() && band.from_ms <= to_ms)
    };
    let end = |band: &Band| band.to_ms.unwrap_or(f64::INFINITY);
    let overlapping = outages().find(|band| end(band) >= from_ms);
    overlapping.or_else(|| outages().max_by(|one, other| end(one).total_cmp(&end(other))))
}

/// Returns whether a read between a later outage and the culprit still showed the value of `write`.
fn outlasted_outage(
    write: &Operation,
    culprit: &Operation,
    history: &History,
    bands: &[Band],
) -> bool {
    let shows = |read: &&Operation| {
        (read.end, read.f.as_str(), &read.key) == (End::Ok, "read", &write.key)
            && read.to_ms < Some(culprit.from_ms)
            && (read.value.split(|it: char| !it.is_alphanumeric())).any(|it| it == write.value)
    };
    let last = history.operations.iter().rfind(shows);
    let mut later = bands
        .iter()
        .filter(|it| it.is_outage() && it.from_ms >= write.from_ms);
    !write.value.is_empty()
        && last.is_some_and(|read| later.any(|it| it.to_ms.is_some_and(|ms| ms <= read.from_ms)))
}

/// The rows and operations of the finding, in the order of their invocations.
fn operations<'a>(history: &'a History, finding: Option<&Finding>) -> Vec<(usize, &'a Operation)> {
    let roles = finding.into_iter().flat_map(Finding::roles);
    let indexes: HashSet<u64> = roles.map(|(index, _)| index).collect();
    let belongs = |index: u64| indexes.is_empty() || indexes.contains(&index);
    let rows = history.operations.iter().enumerate();
    rows.filter(|(_, operation)| operation.role.is_some() && operation.index().is_some_and(belongs))
        .collect()
}

/// The time from which the faults just before `at_ms` are in view: those that began recently, and the last one that ended.
/// A system may serve nothing for long after a fault, so that one counts however old it is.
fn faults_from(bands: &[Band], at_ms: f64) -> f64 {
    let starts = bands.iter().map(|band| band.from_ms);
    let recent = starts.filter(|from_ms| at_ms - from_ms <= LEAD_MS);
    let spans = bands
        .iter()
        .filter_map(|band| Some((band.from_ms, band.to_ms?)));
    let ended = spans.filter(|(_, to_ms)| *to_ms <= at_ms);
    let last = ended.max_by(|one, other| one.1.total_cmp(&other.1));
    let last = last.map(|(from_ms, to_ms)| from_ms.max(to_ms - LEAD_MS));
    recent.chain(last).fold(at_ms, f64::min)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bands::Kind;

    #[test]
    fn a_kill_that_a_lost_write_survived_is_not_its_cause() {
        let kills = [2.0, 5.0, 8.0].map(|seconds| Band {
            name: String::new(),
            kind: Kind::Machine,
            row: String::new(),
            from_ms: seconds * 1000.0,
            to_ms: Some(seconds * 1000.0 + 500.0),
        });
        for (seen, cause_ms) in [("[7,8]", 8000.0), ("[78]", 2000.0)] {
            let mut text = String::new();
            for (second, f, value) in [(1, "add", "7"), (3, "read", seen), (9, "read", "[]")] {
                for kind in ["invoke", "ok"] {
                    let time = format!(r#""time":{second}e9,"process":0,"key":"k""#);
                    text += &format!(
                        "{{{time},\"type\":\"{kind}\",\"f\":\"{f}\",\"value\":{value}}}\n"
                    );
                }
            }
            let history = History::read(&text, 0.0, &[(0, Role::Witness), (4, Role::Culprit)]);
            let focus = Focus::of(&history, None, &kills).unwrap();
            assert_eq!(
                focus.cause.unwrap().1.total_cmp(&cause_ms),
                std::cmp::Ordering::Equal
            );
        }
    }

    #[test]
    fn the_faults_just_before_a_violation_are_in_view() {
        let band = |&(from, to): &(f64, Option<f64>)| Band {
            name: String::new(),
            kind: Kind::Impaired,
            row: String::new(),
            from_ms: from * 1000.0,
            to_ms: to.map(|to| to * 1000.0),
        };
        for (seconds, expected) in [
            (&[][..], 60.0),
            (&[(61.0, None)], 60.0),
            (&[(5.0, None), (52.0, Some(53.0)), (58.0, None)], 52.0),
            (&[(5.0, Some(8.0)), (20.0, Some(23.0))], 20.0),
            (&[(5.0, Some(40.0)), (20.0, Some(23.0))], 30.0),
            (&[(20.0, Some(23.0)), (59.0, None)], 20.0),
        ] {
            let bands: Vec<Band> = seconds.iter().map(band).collect();
            assert_eq!(faults_from(&bands, 60_000.0), expected * 1000.0);
        }
    }
}
