//! The runs of one schedule on fresh seeds: their number, and their common conclusion.

use mvm_lab_core::runner::Report;
use mvm_property::Status;
use mvm_verdict::{
    Code, Conclusion, Context, Effect, Evidence, Policy, Scope, Verdict, decide_hunt,
};
use mvm_workload_core::{record::Record, shrink::Tally};
use serde_json::json;

use crate::failure::{FailureSignature, Recurrence};

/// The normal quantile of a one-sided confidence of 95%.
const Z: f64 = 1.645;
/// The accepted probability that the unfixed program passes.
const MISS: f64 = 0.01;
/// Another host may have a lower rate.
const RUNS_MIN: u32 = 3;
const RUNS_MAX: u32 = 50;
/// So many runs that the lab spoiled, or that lacked their faults, are replaced.
const SPARE_RUNS: usize = 2;
/// Each run that counts shows that the faults can happen, and adds so many.
const SPARES_EARNED: usize = 3;

/// Returns how many runs must pass to confirm a fix, unless the rate is too low to tell. It assumes
/// the lower end of Wilson's interval, which is too high for a single failure.
pub fn runs_needed(before: Tally) -> Option<u32> {
    let (failed, runs) = (f64::from(before.failed), f64::from(before.runs));
    let spread = Z * (failed * (runs - failed) / runs + Z * Z / 4.0).sqrt();
    let rate = (failed + Z * Z / 2.0 - spread) / (runs + Z * Z);
    (RUNS_MIN..=RUNS_MAX)
        .find(|runs| before.failed > 1 && (1.0 - rate).powf(f64::from(*runs)) <= MISS)
}

/// The runs of one schedule.
pub struct Series<'a> {
    planned: &'a Record,
    /// The failure that is counted, by default the workload's.
    pub failure: FailureSignature,
    before: Option<Tally>,
    changed: Option<&'a str>,
    wanted: u32,
    now: Tally,
    counted: Vec<Report>,
    /// The runs that do not count, each with the reason.
    void: Vec<(Report, Evidence)>,
}

impl<'a> Series<'a> {
    /// Begins a series of `wanted` runs, which counts their failures.
    pub fn new(planned: &'a Record, wanted: u32) -> Series<'a> {
        Series {
            planned,
            failure: FailureSignature::of_workload(planned),
            before: None,
            changed: None,
            wanted,
            now: Tally::default(),
            counted: Vec::new(),
            void: Vec::new(),
        }
    }

    /// Begins a regression test, which ends at the first run that does not pass.
    pub fn confirming(planned: &'a Record, before: Tally, changed: Option<&'a str>) -> Series<'a> {
        Series {
            before: Some(before),
            changed,
            ..Series::new(planned, runs_needed(before).unwrap_or(RUNS_MIN))
        }
    }

    /// Returns the number of runs that it still needs.
    pub fn remaining(&self) -> u32 {
        let is_over = match mvm_verdict::worst(self.counted.iter().map(Report::verdict)) {
            Verdict::Passed => self.before.is_some() && self.now.failed > 0,
            Verdict::Failed | Verdict::Unknown => self.before.is_some(),
            Verdict::Unfit | Verdict::Interrupted => true,
        };
        if is_over || self.is_futile() {
            0
        } else {
            self.wanted.saturating_sub(self.now.runs)
        }
    }

    fn is_futile(&self) -> bool {
        self.void.len() > SPARE_RUNS + SPARES_EARNED * self.counted.len()
    }

    /// Drops the gaps that only other schedules could close. The failed property must be reached.
    fn narrowed(&self, run: &Report) -> Conclusion {
        let mut unreached = run.properties.with_status(Status::Unreached);
        let lacks_own = unreached.any(|it| Some(&it.name) == self.planned.property.as_ref());
        let mut findings = run.conclusion.findings().to_vec();
        findings.retain(|it| match (it.effect, it.evidence.code) {
            (Effect::Deferred, Code::UnreachedProperty) => lacks_own,
            (Effect::Deferred, Code::HiddenLoss) => false,
            _ => true,
        });
        findings.into()
    }

    /// Returns the runs that count, and those with the original failure.
    pub const fn tally(&self) -> Tally {
        self.now
    }

    /// Adds a run, and returns its outcome in words.
    pub fn add(&mut self, run: Report) -> String {
        let recurrence = self.failure.classify(&run);
        let missed = match Record::read(&run.folder) {
            _ if run.conclusion.is_spoiled() => {
                run.conclusion.decisive().map(|it| it.evidence.clone())
            }
            _ if recurrence != Recurrence::Passed => None,
            Err(error) => Some(Evidence::trouble(&error)),
            Ok(record) => record.missed_fault(self.planned).map(|fault| {
                Evidence::new(
                    Code::MissingFault,
                    format!("a fault could not happen: {fault}"),
                )
            }),
        };
        if let Some(why) = missed {
            let words = format!("does not count: {why}");
            self.void.push((run, why));
            return words;
        }
        self.now.runs += u32::from(run.verdict() != Verdict::Interrupted);
        self.now.failed += u32::from(recurrence == Recurrence::Same);
        let words = recurrence.words(&run).to_owned();
        self.counted.push(run);
        words
    }

    /// Returns the report of the worst run, with the conclusion of all. Only a signal may end a
    /// series while runs remain.
    pub fn conclude(mut self, policy: &Policy) -> Report {
        let Tally { runs, failed } = self.now;
        let counts = match self.before {
            Some(before) => format!(
                "failed {} of {} times before, {failed} of {runs} now",
                before.failed, before.runs
            ),
            None => format!("the failure recurred in {failed} of {runs} runs"),
        };
        let mut own = vec![Evidence::new(Code::Note, counts)];
        let mut add = |gap: Evidence| own.push(gap.within(Context::Fatal));
        if self.remaining() > 0 {
            add(Evidence::new(Code::Interrupted, "stopped by a signal"));
        } else if self.is_futile()
            && let Some((run, why)) = self.void.pop()
        {
            add(why);
            self.counted.push(run);
        } else if let (0, Some(what)) = (failed, self.changed) {
            let why = format!("{what} has changed; measure the rate again with `mvm-ci regress`");
            add(Evidence::new(Code::NothingTested, why));
        } else if failed == 0 && self.before.is_some_and(|it| runs_needed(it).is_none()) {
            let why = "the measured rate is too low to tell whether the failure is fixed";
            add(Evidence::new(Code::NothingTested, why));
        }
        let conclusions = Vec::from_iter(self.counted.iter().map(|run| self.narrowed(run)));
        let conclusion = decide_hunt(&conclusions, &own, policy, Scope::Whole);
        let worst = mvm_verdict::worst(self.counted.iter().map(Report::verdict));
        let duration_ms = self.counted.iter().map(|run| run.duration_ms).sum();
        let shown = self.counted.into_iter().rfind(|run| run.verdict() == worst);
        let mut report = Report {
            conclusion,
            duration_ms,
            properties: Default::default(),
            ..shown.or(self.void.pop().map(|it| it.0)).unwrap_or_default()
        };
        let before = self
            .before
            .map(|it| json!({"failed": it.failed, "runs": it.runs}));
        let counts = json!({"failed": failed, "runs": runs, "before": before});
        report.attachments.insert("regression".to_owned(), counts);
        report
    }
}
