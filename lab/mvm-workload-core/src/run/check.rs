//! Checks the whole history of a run, and reports its anomalies, losses and gaps as evidence.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use mvm_check_core::checkers::Validity;
use mvm_lab_core::scenario::Run;
use mvm_text::counted;
use mvm_topology::Reads;
use mvm_verdict::{Code, Evidence, Level, Verdict};
use serde_json::Value as Json;

use super::{gaps::GapSummary, volatile_data};
use crate::{
    checker::{CheckResult, HistoryVerdict},
    models::Contents,
    pool::{self, ClientPool, PoolState},
    record::{self, Record},
    spec::{ClientSpec, Source},
};

/// The time limit for checking the whole history.
const CHECK_TIMEOUT: Duration = Duration::from_secs(120);
const LINES_SHOWN: usize = 12;

/// The way in which the steps before the check ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// The system recovered, and served all final reads.
    Complete,
    /// It did not recover, by its own fault.
    NotRecovered,
    /// The lab or the host ended the steps, so what the final reads miss may only be late.
    Aborted,
}

/// Runs the step, which consumes the history. Returns the checker's verdict and its findings.
#[boxed]
pub(super) async fn check(
    run: &Run,
    spec: &ClientSpec,
    pool: &ClientPool<'_>,
    record: &mut Record,
    ending: Ending,
) -> (HistoryVerdict, Json) {
    let unchecked = HistoryVerdict::unknown("the history was not checked".to_owned());
    let mut result = (unchecked, Json::Null);
    let step = async {
        let (checked, evidence) = examine(spec, pool, record, ending).await;
        evidence.iter().for_each(|one| run.report(one.clone()));
        for note in &checked.notes {
            run.note(format!("note: {note}"));
        }
        let failure = evidence.into_iter().find(|one| {
            one.code == Code::Unchecked || one.code.is_harm() && run.level(one) != Level::Allow
        });
        if failure
            .iter()
            .any(|one| run.verdict_of(one) == Verdict::Failed)
        {
            record.lost = Some(checked.lost).filter(|lost| *lost > 0);
            let volatile = volatile_data::hint(run, spec.client.port, &record.faults).await;
            for hint in checked.hints.iter().chain(&volatile) {
                run.remark(format!("hint: {hint}"));
            }
        }
        result = (checked.verdict, checked.findings);
        failure.map_or(Ok(()), Err)
    };
    let _ = run.step("check the history", step).await;
    result
}

async fn examine(
    spec: &ClientSpec,
    pool: &ClientPool<'_>,
    record: &Record,
    ending: Ending,
) -> (CheckResult, Vec<Evidence>) {
    let removable_before = pool.state().removable_before();
    let mut gaps = GapSummary::default();
    if spec.model.contents == Contents::Stream {
        let state = pool.state();
        gaps = GapSummary::of(
            state.checker.events(),
            state.finals_from(),
            removable_before,
        );
    }
    let mut checked = check_history(pool, ending).await;
    checked
        .hints
        .extend(gaps.hint(&checked.findings, !removable_before.is_zero()));

    let state = &mut *pool.state();
    let is_complete = ending == Ending::Complete && state.has_read_all();
    let is_local = spec.client.reads == Reads::Local;
    // One replica may be behind without having lost anything.
    if is_local && checked.lost > 0 && state.reads_each_member {
        checked.lost = checked.durability.absent;
    }
    if is_complete {
        let unread = state.unread_member(&spec.machines).filter(|_| is_local);
        let unread = unread.map(|member| format!("no final read came from {member}"));
        let late = "missing writes were still arriving, so raise recovery in [faults]";
        let late = state.is_catching_up.then(|| late.to_owned());
        checked.require_durability(spec.client.reads, unread.or(late));
    }
    if checked.verdict.validity == Validity::Invalid {
        state.doubt_violation();
    }
    if let Some(bypass) = &mut state.broken
        && bypass.code == Code::NothingTested
        && checked.verdict.validity == Validity::Invalid
    {
        let anomaly = &checked.verdict.reason;
        (bypass.details).push(format!("so this does not count as a failure: {anomaly}"));
    }
    let mut evidence = Vec::from_iter(state.broken.iter().chain(&state.died).cloned());
    if let Some(broken) = &state.broken {
        checked = HistoryVerdict::unknown(broken.message.clone()).into();
    } else if checked.verdict.validity == Validity::Invalid {
        let contents = spec.model.contents;
        evidence.push(violation(&mut checked, contents, state.violation_at_ms));
    } else if is_complete {
        evidence.extend(gaps.evidence());
        // The run has ended early, so advice to run for longer would mislead.
        if !state.is_decided() {
            evidence.extend(shortcomings(spec, state, record, &checked));
        }
    } else if ending == Ending::Complete {
        evidence.push(Evidence::new(
            Code::Unchecked,
            "the final reads are incomplete",
        ));
    }
    if checked.verdict.validity == Validity::Valid && !state.has_read_all() {
        checked.verdict.validity = Validity::Unknown;
        let why = "the final reads failed, so data may have been lost";
        checked.verdict.explanation.push(why.to_owned());
    }
    (checked, evidence)
}

async fn check_history(pool: &ClientPool<'_>, ending: Ending) -> CheckResult {
    let (snapshot, finals_from) = {
        let mut state = pool.state();
        let is_final = state.has_read_all() && ending != Ending::Aborted;
        if is_final
            && state.checker.allows_late_reads()
            && let Err(error) = state.mark_final_reads()
        {
            state.fail_to_write(&error);
        }
        let snapshot = if is_final {
            state.checker.final_snapshot()
        } else {
            state.checker.partial_snapshot()
        };
        (snapshot, state.finals_from())
    };
    let allowed = pool::check_timeout(CHECK_TIMEOUT);
    let checked = mvm_clock::blocking(move || snapshot.conclude(allowed, finals_from)).await;
    checked.unwrap_or_else(|error| {
        HistoryVerdict::unknown(format!("the checker failed: {error}")).into()
    })
}

/// Returns the evidence of an invalid history, whose verdict gets the number of lost writes.
fn violation(checked: &mut CheckResult, contents: Contents, at_ms: Option<u64>) -> Evidence {
    let (verdict, mut code) = (&mut checked.verdict, Code::Anomaly);
    let mut details = record::excerpt(&verdict.explanation, &checked.findings, LINES_SHOWN);
    details.retain(|line| *line != verdict.reason);
    if checked.lost > 0 {
        let mut writes = counted(
            checked.lost,
            "acknowledged write was",
            "acknowledged writes were",
        );
        // A sum does not show which writes it lacks.
        if matches!(contents, Contents::Balances | Contents::Sum) {
            writes.insert_str(0, "at least ");
        }
        verdict.reason = format!("{writes} lost; {}", verdict.reason);
        verdict.explanation.insert(0, format!("{writes} lost"));
        code = Code::LostData;
    }
    Evidence {
        at_ms,
        details,
        ..Evidence::new(code, &verdict.reason)
    }
}

/// Returns the gaps and remarks of a complete run without an anomaly.
fn shortcomings(
    spec: &ClientSpec,
    state: &mut PoolState,
    record: &Record,
    checked: &CheckResult,
) -> Vec<Evidence> {
    let (mut evidence, missing) = (Vec::new(), state.backlog.missing());
    let is_behind_drain = missing > 0 && state.backlog.has_unknown_drain;
    if checked.verdict.validity == Validity::Valid || is_behind_drain {
        let has_kept = state.backlog.has_kept_additions();
        state.coverage.count_missing_elements(missing, has_kept);
    } else {
        evidence.push(Evidence::new(Code::Unchecked, &checked.verdict.reason));
    }
    let totals = record.exercised.as_ref();
    let lack = totals.and_then(|totals| totals.missing_coverage(totals.faults > 0));
    if let Some(why) = lack.or(state.missing_traffic()) {
        evidence.push(Evidence::new(
            Code::NothingTested,
            format!("the run proves nothing: {why}"),
        ));
    }
    // A hunt reports these for all of its episodes together.
    if !matches!(spec.request.source, Source::Hunt(_)) {
        evidence.extend(state.coverage.operation_gaps(&state.errors));
    }
    if checked.durability.is_blind {
        let why = "so many transfers had unknown outcomes that they could hide the loss of others";
        evidence.push(Evidence::new(Code::PartialCoverage, why).about("transfer"));
    }
    if checked.durability.may_hide_loss {
        let why = "the balances jumped between two reads, and the transfers of unknown outcome \
                   are too many to tell whether others were lost";
        evidence.push(Evidence::new(Code::HiddenLoss, why).about("transfer"));
    }
    evidence.extend_from_slice(&checked.remarks);
    evidence
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_writes_that_a_sum_lacks_are_a_lower_bound() {
        for (contents, expected) in [
            (Contents::Balances, "at least 4 acknowledged"),
            (Contents::Sum, "at least 4 acknowledged"),
            (Contents::Elements, "4 acknowledged"),
        ] {
            let mut checked = CheckResult::from(HistoryVerdict::unknown(String::new()));
            checked.lost = 4;
            let message = violation(&mut checked, contents, None).message;
            assert!(message.starts_with(expected), "{message}");
        }
    }
}
