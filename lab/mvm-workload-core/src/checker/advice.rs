//! Adds to the verdict of a history: likely mistakes behind a violation, and what a weak level
//! lets pass.

use mvm_check_core::{
    checkers::{
        Analysis, Limits, Settings, Validity, analyze, weakest_violated_level, wrong_fail_hint,
    },
    operations::History,
};
use mvm_text::counted;
use mvm_verdict::{Code, Evidence};

use super::{CheckResult, HistoryVerdict};
use crate::{
    lost_writes::{self, are_all_reads_empty},
    models::Contents,
};

const EMPTY_READS: &str = "no read ever returned a value; check that the client reads where it \
                           writes, and responds with the result in \"value\"";
const REPEATS: &str = "the history is valid with at_least_once = true; set that if the system may";

/// Returns the mistakes of a client that would explain a violation.
pub(super) fn hints(
    contents: Contents,
    analysis: &Analysis,
    history: &History,
    settings: &Settings,
    limits: &Limits<'_>,
) -> Vec<String> {
    let empty = are_all_reads_empty(history.operations()).then(|| EMPTY_READS.to_owned());
    empty
        .into_iter()
        .chain(wrong_fail_hint(analysis, history, settings, limits))
        .chain(repeats_hint(contents, history, settings, limits))
        .collect()
}

fn repeats_hint(
    contents: Contents,
    history: &History,
    settings: &Settings,
    limits: &Limits<'_>,
) -> Option<String> {
    let repeats = match contents {
        _ if settings.at_least_once => return None,
        Contents::Queue => "deliver an element twice",
        Contents::Stream => {
            "repeat events, and check that the client subscribes exactly at \"from\""
        }
        _ => return None,
    };
    let mut lenient = settings.clone();
    lenient.at_least_once = true;
    let validity = analyze(history, &lenient, limits).ok()?.validity();
    (validity == Validity::Valid).then(|| format!("{REPEATS} {repeats}"))
}

/// Adds remarks to a result without an anomaly, or makes it unknown. A level without real time
/// allows every read to come before all writes.
pub(super) fn qualify_pass(
    checked: &mut CheckResult,
    contents: Contents,
    history: &History,
    settings: &Settings,
    finals_from: u64,
    limits: &Limits<'_>,
) {
    let Settings { model, level, .. } = *settings;
    let missed = lost_writes::count(contents, history.operations(), finals_from);
    if checked.durability.absent > 0 && are_all_reads_empty(history.operations()) {
        checked.verdict = HistoryVerdict::unknown(format!("the run proves nothing: {EMPTY_READS}"));
        checked.durability.example = None;
        checked.durability.example_of_member = None;
        return;
    }
    if checked.verdict.validity != Validity::Valid || !checked.durability.is_complete() {
        return;
    }
    if let Some(violated) = weakest_violated_level(history, settings, limits) {
        let text = format!("the history satisfies {level}, but violates {violated}");
        checked
            .remarks
            .push(Evidence::new(Code::Note, text).about(violated.to_string()));
        checked.notes.push(format!(
            "to see what {level} allows in this history: \
             mvm-ci check RUN_DIRECTORY --model {model} --consistency {violated}"
        ));
    }
    if missed > 0 {
        let writes = counted(missed, "acknowledged write", "acknowledged writes");
        let text = format!("the final reads miss {writes}, which {level} allows");
        checked
            .remarks
            .push(Evidence::new(Code::Note, text).about("replaced writes"));
    }
}
