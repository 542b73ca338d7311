//! Writes a workload's record, and adds its keys to `verdict.json`. Both follow the conclusion.

use mvm_check_core::checkers::Validity;
use mvm_lab_core::{
    event::milliseconds,
    scenario::{Failure, Run},
};
use mvm_verdict::{Code, Conclusion, Effect, Evidence, Verdict};
use serde_json::{Value as Json, json};

use super::{inputs, watch::has_harm};
use crate::{
    checker::HistoryVerdict,
    coverage::Coverage,
    faults::Activity,
    nemesis::Nemesis,
    record::{Record, ViolationKind},
    spec::{Source, Spec},
};

/// A replay of a run that ended early lets clients work for so much longer.
const AFTERWARDS_MS: u64 = 3000;
/// Clients may notice harm only some faults after its cause.
const AIMED_HITS_SHOWN: usize = 3;

/// The results of the clients or the test commands.
pub(super) struct Summary {
    /// The object that the caller of a workload gets if it passes.
    pub(super) counts: Json,
    /// The checker's result and its findings.
    pub(super) history: Option<(HistoryVerdict, Json)>,
}

pub(super) fn complete_times(run: &Run, nemesis: &mut Nemesis<'_>) {
    let record = &mut nemesis.record;
    record.time_ms = record.time_ms.min(nemesis.now_ms + AFTERWARDS_MS);
    let now_ms = milliseconds(run.recorder.elapsed());
    let spans = nemesis.spans.iter().map(|span| [span.from, span.to]);
    record.spans_ms = spans
        .map(|span| span.map(|ns| now_ms.min(ns / 1_000_000)))
        .collect();
}

/// Returns the counts of `summary`.
pub(super) fn save(
    run: &Run,
    spec: &Spec,
    nemesis: Nemesis<'_>,
    coverage: Coverage,
    summary: Summary,
) -> Json {
    if let Source::Hunt(hunt) = &spec.request.source {
        hunt.add_costs(&nemesis.record.faults, &nemesis.cost_marks);
        hunt.add(run.folder.path(), &coverage, nemesis.failovers);
    }
    let mut record = nemesis.record;
    record.coverage = Some(coverage);
    if summary.history.is_none() || !record.exits.is_empty() {
        run.attach("exits", json!(record.exits));
    }
    name_aimed_hits(run, &record);
    write(run, record);
    if let Some((mut history, mut findings)) = summary.history {
        add_conclusion(&mut history, &mut findings, &run.conclusion());
        run.attach("validity", json!(history.validity.to_string()));
        run.attach("reason", json!(history.reason));
        run.attach("operations", json!(history.operations));
        run.attach("explanation", json!(history.explanation));
        if !findings.is_null() {
            run.attach("findings", findings);
        }
    }
    summary.counts
}

/// Adds the last aimed faults before the harm to the verdict.
fn name_aimed_hits(run: &Run, record: &Record) {
    let conclusion = run.conclusion();
    let Some(harm) = conclusion.decisive().filter(|_| has_harm(run)) else {
        return;
    };
    let spans = record.spans_ms.iter().enumerate();
    let earlier = spans.filter(|(_, span)| harm.evidence.at_ms.is_none_or(|ms| span[0] <= ms));
    let hits = earlier.filter_map(|(place, span)| {
        let fault = record.faults.get(place)?;
        // The machine of an operation is traced, whichever others the fault hits.
        let follows = matches!(fault.aims_during()?, Activity::Operation(_));
        let traced = &record.faults[place.checked_sub(follows.into())?];
        let (machine, hit) = (traced.traced_machine(), fault.aimed_hit()?);
        let text = format!("{machine} at {:.1} s: {hit}", span[0] as f64 / 1000.0);
        Some(Evidence::new(Code::Note, text).about(hit).at(span[0]))
    });
    hits.rev()
        .take(AIMED_HITS_SHOWN)
        .for_each(|hit| run.report(hit));
}

/// Saves a property that was violated during the set-up, for `replay`.
pub(super) fn save_early_violation(run: &Run, spec: &Spec) {
    // Each run from the checkpoint would repeat a violation that happened once.
    run.forget_formed(&inputs::of(spec));
    let mut record = Record::new(spec, run.network().seed().0);
    record.time_ms = AFTERWARDS_MS;
    write(run, record);
}

fn write(run: &Run, mut record: Record) {
    record.conclude(&run.conclusion());
    if let Err(error) = record.write(run.folder.path()) {
        run.report(Failure::trouble(&error));
    }
}

/// The released keys describe the whole workload: `reason` is why it did not pass, and `validity`
/// is unknown if the workload is.
fn add_conclusion(history: &mut HistoryVerdict, findings: &mut Json, conclusion: &Conclusion) {
    let Some(message) = conclusion.message() else {
        return;
    };
    let failures = conclusion
        .findings()
        .iter()
        .filter(|it| it.effect == Effect::Failed);
    let (of_history, others): (Vec<_>, Vec<_>) =
        failures.map(|it| &it.evidence).partition(|harm| {
            history.validity == Validity::Invalid
                && ViolationKind::of(harm) == Some(ViolationKind::Safety)
        });
    if history.validity == Validity::Invalid && of_history.is_empty() {
        (history.validity, *findings) = (Validity::Unknown, Json::Null);
        history.explanation.clear();
    } else if conclusion.verdict() != Verdict::Failed {
        history.validity = Validity::Unknown;
    }
    history.reason = message;
    for harm in others {
        history
            .explanation
            .extend(harm.message.lines().map(str::to_owned));
        history
            .explanation
            .extend(harm.details.iter().map(|line| format!("  {line}")));
    }
}
