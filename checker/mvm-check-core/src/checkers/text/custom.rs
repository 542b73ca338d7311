//! The words for the anomalies that a user's model or program finds.

use super::{Description, Name, process, short};
use crate::{
    checkers::{
        anomalies::{Anomaly, CustomAnomaly},
        vocabulary,
    },
    operations::{Outcome, Value},
};

pub(super) const fn name(detail: &CustomAnomaly) -> Name {
    let (one, several) = match detail {
        CustomAnomaly::NotLinearizable { .. } => {
            ("not linearizable", "keys that are not linearizable")
        }
        CustomAnomaly::Rejected { .. } => ("rejected by the checker", "rejections by the checker"),
    };
    Name { one, several }
}

pub(super) fn describe(detail: &CustomAnomaly, anomaly: &Anomaly) -> Description {
    let (rule, expected, states, is_complete, culprit) = match detail {
        CustomAnomaly::Rejected { reason } => {
            return Description {
                conclusion: vec![reason.clone()],
                ..Description::default()
            };
        }
        CustomAnomaly::NotLinearizable {
            rule,
            expected,
            states,
            is_complete,
            culprit,
        } => (rule, expected, states, *is_complete, *culprit),
    };
    let witness = &anomaly.operations[culprit];
    let (name, process) = (
        vocabulary::name(&witness.operation, &witness.source),
        process(witness),
    );
    let result = match witness.operation.outcome {
        Outcome::Ok => format!("return {}", short(&witness.operation.answer)),
        Outcome::Fail | Outcome::Info => "fail".to_owned(),
    };
    let example = if is_complete { "" } else { ", for example" };
    let expected = match expected.is_empty() {
        true => "has no result".to_owned(),
        false => format!("returns {}{example}", expected.join(" or ")),
    };
    let subject = match &anomaly.key {
        Value::Nil => "the history".to_owned(),
        key => format!("key {}", short(key)),
    };
    Description {
        heading: Some(format!("{subject} is not linearizable")),
        culprit: Some(culprit),
        conclusion: vec![
            format!(
                "no order of the operations lets the {name} of process {process} {result}: the \
                 model {expected} ({rule})"
            ),
            format!("its state is then {}{example}", states.join(" or ")),
        ],
        ..Description::default()
    }
}
