//! Checks the history of a run, and counts the operations that overlap its faults.

use std::time::Duration;

use mvm_check::{
    checkers::{Options, Validity, Verdict},
    operations::{Event, Kind},
};
use mvm_lab::topology::{FaultKind, WorkloadPlan};
use mvm_text::counted;
use mvm_workload_core::{
    exercised,
    judge::{self as inner, is_change},
};
use serde::{Deserialize, Serialize};

/// Defines the conversions between two structs with the same fields.
macro_rules! same_fields {
    ($released:ident, $core:path, $($field:ident),*) => {
        impl $released {
            pub(crate) fn from_core(value: $core) -> $released {
                $released { $($field: value.$field),* }
            }

            fn into_core(self) -> $core {
                $core { $($field: self.$field),* }
            }
        }
    };
}

same_fields! { Judged, inner::Judged, validity, reason, operations, explanation }
same_fields! {
    Exercised, exercised::Exercised,
    done, unknown, faults, during_faults, reads_in_partitions, leader_changes
}

/// Hears every event.
pub struct Judge(inner::Judge);

impl Judge {
    /// A judge that has heard nothing.
    pub fn new(options: Options) -> Judge {
        Judge(inner::Judge::new(options.into()))
    }

    /// Takes the next event.
    ///
    /// # Errors
    ///
    /// If a client answered what no such system answers, with its words.
    pub fn push(&mut self, event: Event) -> Result<(), String> {
        self.0.push(event)
    }

    /// How many events there were.
    pub const fn count(&self) -> u64 {
        self.0.count()
    }

    /// Whether a much larger history could not be judged.
    pub const fn is_full(&self) -> bool {
        self.0.is_full()
    }

    /// The events so far.
    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.0.events()
    }

    /// Whether a broken promise is known already.
    pub const fn has_convicted(&self) -> bool {
        self.0.has_convicted()
    }

    /// What the next round judges, apart from this judge; nothing if it could find nothing new.
    pub fn round(&mut self) -> Option<Case> {
        self.0.round().map(Case)
    }

    /// Takes what a round found. Only a conviction counts, since it stands whatever follows.
    pub fn learn(&mut self, judged: Judged) {
        self.0.learn(judged.into_core());
    }

    /// What to judge when all was read once more, if an element may be missing only because it is late. Nothing if none may be.
    pub fn late_case(&mut self) -> Option<Case> {
        self.0.late_case().map(Case)
    }

    /// What to judge when the last event is there. This judge keeps no event: a long history takes much memory.
    pub fn last_case(&mut self) -> Case {
        Case(self.0.last_case())
    }

    /// The same for a run that ended before its last reads: an element that is missing may only be late.
    pub fn cut_short(&mut self) -> Case {
        Case(self.0.cut_short())
    }
}

/// A history up to some moment.
pub struct Case(inner::Case);

impl Case {
    /// Judges it as a whole, within a time limit.
    pub fn judge(self, allowed: Duration) -> Judged {
        Judged::from_core(self.0.judge(allowed))
    }
}

/// How a workload is checked.
pub fn options(plan: &WorkloadPlan) -> Options {
    Options {
        consistency: plan.consistency.into(),
        at_least_once: plan.at_least_once,
        ..Options::new(plan.kind.into())
    }
}

/// What is known of a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Judged {
    /// Whether a correct system may have answered so.
    pub validity: Validity,
    /// Why not, in one line.
    pub reason: String,
    /// The numbers of the events that show it.
    pub operations: Vec<u64>,
    /// All of it, line by line.
    pub explanation: Vec<String>,
}

impl Judged {
    /// Nothing is known, for this reason.
    pub fn unknown(reason: String) -> Judged {
        Judged::from_core(inner::Judged::unknown(reason))
    }
}

/// A verdict has no event numbers, so [`Judged::operations`] is empty; [`Case::judge`] fills it.
impl From<&Verdict> for Judged {
    fn from(verdict: &Verdict) -> Judged {
        let of = |key: &Option<String>| match key {
            Some(key) => format!(" of key {key}"),
            None => String::new(),
        };
        let reason = match (verdict.findings.first(), verdict.doubts.first()) {
            (Some(finding), _) => {
                let conclusion = finding.sentences.last().map_or("", String::as_str);
                format!("{}{}: {conclusion}", finding.name, of(&finding.key))
            }
            (None, Some(doubt)) => {
                format!("the check{} is undecided: {}", of(&doubt.key), doubt.reason)
            }
            (None, None) => format!(
                "no anomaly in {}",
                counted(verdict.operations, "operation", "operations")
            ),
        };
        let explanation = match verdict.validity() {
            Validity::Valid => Vec::new(),
            Validity::Unknown | Validity::Invalid => verdict.explanation(),
        };
        Judged {
            validity: verdict.validity(),
            reason,
            operations: Vec::new(),
            explanation,
        }
    }
}

/// A fault that happened, on the clock of the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// What.
    pub kind: FaultKind,
    /// From when, in nanoseconds.
    pub from: u64,
    /// Until when.
    pub to: u64,
}

/// What a run exercised.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exercised {
    /// Operations that were done.
    pub done: u64,
    /// Operations of which nobody knows whether they were done.
    pub unknown: u64,
    /// Faults that happened.
    pub faults: u64,
    /// Operations that were open or asked during a fault.
    pub during_faults: u64,
    /// Reads that were answered and overlap a partition.
    pub reads_in_partitions: u64,
    /// How often another machine led.
    pub leader_changes: u64,
}

impl Exercised {
    /// Counts what clients did, and what was done to the machines meanwhile.
    pub fn of<'e>(
        events: impl IntoIterator<Item = &'e Event>,
        faults: &[Span],
        leader_changes: u64,
    ) -> Exercised {
        let span = |&Span { kind, from, to }| exercised::Span {
            kind: kind.into(),
            from,
            to,
        };
        let faults = Vec::from_iter(faults.iter().map(span));
        Exercised::from_core(exercised::Exercised::of(events, &faults, leader_changes))
    }

    /// Why the run proves nothing, if it does not. `asked` tells whether faults were asked for.
    pub fn lacks(&self, asked: bool) -> Option<&'static str> {
        self.into_core().lacks(asked)
    }

    /// One line for people.
    pub fn words(&self) -> String {
        self.into_core().words()
    }
}

/// Whether a change was acknowledged. If the system refused all of them, it had nothing to lose.
pub fn has_changes<'e>(events: impl IntoIterator<Item = &'e Event>) -> bool {
    let mut events = events.into_iter();
    events.any(|event| event.kind == Kind::Ok && is_change(event))
}
