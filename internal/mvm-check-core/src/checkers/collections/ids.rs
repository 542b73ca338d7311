//! Unique ids: no two successful operations on a key return the same id.

use super::{Object, doubt_unchecked, group_by};
use crate::{
    checkers::{Analysis, CheckError, Settings, anomalies::CollectionAnomaly, text::short},
    operations::{Outcome, Value},
};

/// A broken generator may return one id for ever.
const SHOWN_MAX: usize = 4;

pub(super) fn check(
    objects: &[Object<'_>],
    settings: &Settings,
    analysis: &mut Analysis,
) -> Result<(), CheckError> {
    let mut ids = 0;
    for object in objects {
        let generated = (object.operations.iter().copied())
            .filter(|operation| operation.outcome == Outcome::Ok);
        for (id, operations) in group_by(generated, |operation| &operation.answer) {
            // More likely the client did not record the id than the system returned none.
            if *id == Value::Nil {
                return Err(CheckError::Value {
                    function: "generate",
                    event: operations[0].called,
                    value: short(id),
                });
            }
            ids += operations.len();
            if operations.len() > 1 {
                let detail = CollectionAnomaly::DuplicateId {
                    id: id.clone(),
                    count: operations.len(),
                };
                analysis.report(detail, object.key, operations.into_iter().take(SHOWN_MAX));
            }
        }
    }
    if ids < 2 {
        doubt_unchecked("fewer than two ids were generated", settings, analysis);
    }
    Ok(())
}
