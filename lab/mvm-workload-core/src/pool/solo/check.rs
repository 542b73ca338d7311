//! Checks the history of the lone client, and the model against falsifications of it.

use std::time::{Duration, Instant};

use mvm_check_core::checkers::{
    Limits, Validity, analyze,
    custom::{Falsified, falsify},
};
use mvm_verdict::{Code, Evidence};

use crate::checker::HistorySnapshot;

/// Requires the history to be valid, and one with a false result not to be.
pub(super) fn examine(
    snapshot: HistorySnapshot,
    is_complete: bool,
    limit: Duration,
) -> Result<(), Evidence> {
    let began = Instant::now();
    let left = || limit.saturating_sub(began.elapsed());
    let limits = Limits::new(&left);
    let unchecked = |why: String| Evidence::new(Code::Unchecked, why);
    let (history, settings) = (snapshot.into_parts()).map_err(|it| unchecked(it.to_string()))?;
    let analysis = analyze(&history, &settings, &limits).map_err(|it| unchecked(it.to_string()))?;
    match analysis.validity() {
        Validity::Invalid => {
            let summary = analysis.summary();
            let why = format!(
                "either the model or the system and its client are wrong: with one client and no \
                 fault, {summary}"
            );
            return Err(Evidence {
                details: analysis.explanation(),
                ..Evidence::new(Code::ModelDisagrees, why)
            });
        }
        _ if !is_complete => return Ok(()),
        Validity::Unknown => return Err(unchecked(analysis.summary())),
        Validity::Valid => {}
    }
    let why = match falsify(&history, &settings, &limits) {
        Falsified::Rejected => return Ok(()),
        Falsified::Accepted(count) => format!("it accepts each of {count} false results"),
        Falsified::Constant => {
            "each operation always had the same result; also draw some that are refused".to_owned()
        }
    };
    let why = format!("the model or checker tests nothing: {why}");
    Err(Evidence::new(Code::NothingTested, why))
}
