//! Pairs the crashes of one machine with the lines that match `workload.expected_crashes`.
//!
//! A line excuses one crash, in the same life of its service. That crash may be seen twice: in the
//! kernel's report, and in the end of the service.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use super::{
    boot::{ENTRIES_MAX, PendingExit, SETTLING_TIME, is_named_like},
    incident::Incident,
    output::{shortened, signal_of},
};

/// The length of the last output. A server may log its whole shutdown after the reason.
const LAST_LINES: usize = 50;
/// A lagging journal or a core dump may separate the signs of one crash by this time.
const LAG: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct ExpectedCrashes {
    /// When the kernel last reported a crash.
    pub(super) last_report: Option<Duration>,
    booted: Option<Duration>,
    /// The latest end of each service and unit.
    ends: BTreeMap<String, Duration>,
    lines: VecDeque<MatchedLine>,
    waiting: VecDeque<WaitingCrash>,
    /// The excused crashes that may be seen a second time.
    excused: Vec<PendingExit>,
}

struct MatchedLine {
    /// A service, or a process in the journal.
    source: String,
    /// For a process in the journal, when its output began.
    began: Option<Duration>,
    text: String,
    at: Duration,
    later_lines: usize,
    /// When it ceased to be among the last lines.
    displaced: Option<Duration>,
    /// When its service or machine ended.
    ended: Option<Duration>,
}

struct WaitingCrash {
    exit: PendingExit,
    incident: Incident,
    has_namesake: bool,
    last_report: Option<Duration>,
}

impl ExpectedCrashes {
    /// Notes a line of a service, or of a process whose output in the journal `began` at some time.
    /// `matched` is the line if a pattern matches it.
    pub(super) fn note_line(
        &mut self,
        now: Duration,
        source: &str,
        began: Option<Duration>,
        matched: Option<&str>,
    ) {
        for line in self.live_lines(source) {
            line.later_lines += 1;
            if line.later_lines == LAST_LINES {
                line.displaced = Some(now);
            }
        }
        self.lines.extend(matched.map(|text| MatchedLine {
            source: source.to_owned(),
            began,
            text: shortened(text),
            at: now,
            later_lines: 0,
            displaced: None,
            ended: None,
        }));
        if self.lines.len() > ENTRIES_MAX {
            self.lines.pop_front();
        }
    }

    pub(super) fn note_end(&mut self, now: Duration, service: &str) {
        for line in self.live_lines(service) {
            line.ended = Some(now);
        }
        if self.ends.len() < ENTRIES_MAX || self.ends.contains_key(service) {
            self.ends.insert(service.to_owned(), now);
        }
    }

    pub(super) fn note_boot(&mut self, now: Duration) {
        self.booted = Some(now);
        for line in &mut self.lines {
            line.ended = line.ended.or(Some(now));
        }
    }

    pub(super) fn previous_end(&self, service: Option<&str>) -> Option<Duration> {
        let end = service.and_then(|service| self.ends.get(service));
        end.copied().max(self.booted)
    }

    /// Keeps a crash until [`ExpectedCrashes::settle`] returns it.
    pub(super) fn hold(&mut self, exit: PendingExit, incident: Incident, has_namesake: bool) {
        self.waiting.push_back(WaitingCrash {
            exit,
            incident,
            has_namesake,
            last_report: self.last_report,
        });
    }

    /// Returns the crashes that are old enough at the time `now`. Expected ones no longer fail.
    pub(super) fn settle(&mut self, now: Duration) -> Vec<Incident> {
        let mut incidents = Vec::new();
        // Only the lines of units pass through the journal, and may be late.
        let is_due = |exit: &PendingExit| exit.unit().is_none() || exit.at + LAG <= now;
        while let Some(mut crash) = self.waiting.pop_front_if(|crash| is_due(&crash.exit)) {
            self.excused.retain(|first| crash.exit.at <= first.at + LAG);
            if let Some(index) = self.excused.iter().position(|first| crash.repeats(first)) {
                self.excused.remove(index);
                continue;
            }
            if self.take_lines(&crash) {
                crash.incident.is_excused = true;
                crash.incident.status += ", excused by expected_crashes";
                if crash.may_be_seen_again() {
                    self.excused.push(crash.exit);
                }
            }
            incidents.push(crash.incident);
        }
        incidents
    }

    fn live_lines(&mut self, source: &str) -> impl Iterator<Item = &mut MatchedLine> {
        self.lines
            .iter_mut()
            .filter(move |line| line.source == source && line.ended.is_none())
    }

    /// Removes the lines that excuse a crash, and returns whether there were any.
    fn take_lines(&mut self, crash: &WaitingCrash) -> bool {
        let (exit, ends) = (&crash.exit, &self.ends);
        let Some(first) = self.lines.iter().find(|line| line.excuses(crash, ends)) else {
            return false;
        };
        let (source, until) = (first.source.clone(), first.at.max(exit.at));
        self.lines.retain(|line| {
            // The workers of a service share its output, so a later line may be of the next one.
            let is_of_next = line.began.is_none() && until < line.at;
            line.source != source || is_of_next || !line.excuses(crash, ends)
        });
        true
    }
}

impl MatchedLine {
    fn excuses(&self, crash: &WaitingCrash, ends: &BTreeMap<String, Duration>) -> bool {
        let exit = &crash.exit;
        let is_recent = exit.at <= self.at + LAG;
        let is_of_this_life =
            |at: Duration| exit.previous_end < Some(at) && at <= exit.at + SETTLING_TIME;
        let is_own = match (exit.unit(), self.began) {
            // The journal's lines name their process, but not its unit.
            (Some(unit), Some(began)) => {
                let is_foreign = crash.has_namesake
                    || ends.keys().any(|other| is_named_like(&self.source, other));
                is_of_this_life(began)
                    && (is_named_like(&self.source, unit) || is_recent && !is_foreign)
            }
            // The kernel does not know the topology's services.
            (None, None) if exit.is_report() => {
                is_recent
                    && is_of_this_life(self.at)
                    && self.ended.is_none_or(|end| exit.at <= end + SETTLING_TIME)
            }
            (None, None) => self.source == exit.service && self.ended == Some(exit.at),
            _ => false,
        };
        // The excerpt has the beginning of a panic, however long its stack traces are.
        let mut excerpt = crash.incident.lines.iter();
        is_own
            && (self.displaced.is_none_or(|at| exit.at < at)
                || excerpt.any(|line| line.ends_with(&self.text)))
    }
}

impl WaitingCrash {
    /// Returns whether this is the end of a crash that the kernel has reported, or the reverse.
    fn repeats(&self, first: &PendingExit) -> bool {
        let exit = &self.exit;
        let is_other_sign = if first.is_report() {
            !exit.is_report() && self.last_report == Some(first.at)
        } else {
            exit.is_report()
        };
        // A wrapper may exit with a code of its own.
        let is_same_end = match (signal_of(first.status), signal_of(exit.status)) {
            (Some(one), Some(other)) => one == other,
            _ => exit.at <= first.at + SETTLING_TIME,
        };
        is_other_sign
            && is_same_end
            && first.unit() == exit.unit()
            && exit.previous_end < Some(first.at)
    }

    /// The detector drops a report that comes together with an end by the same signal.
    fn may_be_seen_again(&self) -> bool {
        self.exit.is_report()
            || signal_of(self.exit.status).is_none()
            || self
                .last_report
                .is_none_or(|at| at + SETTLING_TIME < self.exit.began)
    }
}
