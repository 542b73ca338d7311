//! An analysis as JSON: the output of `--json`, and the input of the pictures that `mvm-report` draws.

use serde_json::{Value as Json, json};

use super::{
    Analysis,
    analysis::KEPT_MAX,
    anomalies::{Anomaly, Witness},
    text::{self, Paragraph},
    verdict::name_of,
};
use crate::operations::{Outcome, Position, Value};

/// A larger value is left out: each of twenty findings may name the same read of a million elements.
const VALUE_BYTES_MAX: usize = 64 << 10;

impl Analysis {
    /// The analysis as a JSON object; `docs/checking.md` lists its keys.
    pub fn to_json(&self) -> Json {
        let total = |(name, found): &(text::Name, usize)| json!({ "name": name.one, "plural": name.several, "shown": KEPT_MAX.min(*found), "found": found });
        let doubts = (self.doubts.iter()).map(|doubt| json!({ "key": doubt.key, "operations": doubt.operations, "reason": doubt.reason }));
        json!({
            "validity": self.validity().to_string(),
            "model": self.question.map(|(model, _)| model),
            "consistency": self.question.map(|(_, level)| level),
            "operations": self.operations,
            "findings": Json::from_iter(self.anomalies.iter().map(finding)),
            "totals": Json::from_iter(self.totals.iter().map(total)),
            "levels": self.levels,
            "doubts": Json::from_iter(doubts),
            "warnings": self.warnings,
            "notes": self.notes,
        })
    }
}

fn finding(anomaly: &Anomaly) -> Json {
    let (description, paragraph) = (text::describe(anomaly), Paragraph::of(anomaly));
    let labelled = anomaly.operations.iter().zip(1..).map(|(witness, number)| {
        operation(
            witness,
            description.has_labels.then(|| format!("T{number}")),
        )
    });
    let mut finding = json!({
        "name": text::name(&anomaly.detail).one,
        "key": name_of(&anomaly.key),
        "key_value": anomaly.key,
        "heading": paragraph.heading,
        "conclusion": paragraph.conclusion,
        "sentences": paragraph.into_sentences(),
        "culprit": description.culprit,
        "operations": Json::from_iter(labelled),
        "context": Json::from_iter(anomaly.context.iter().map(|witness| operation(witness, None))),
        "cycle": description.cycle,
    });
    if let (Json::Object(finding), Json::Object(detail)) = (&mut finding, json!(anomaly.detail)) {
        finding.extend(detail);
    }
    finding
}

fn operation(witness: &Witness, label: Option<String>) -> Json {
    let Witness {
        operation, source, ..
    } = witness;
    let event = |order: u32, position: &Position| json!({ "order": order, "index": position.index, "line": position.line, "time": position.time });
    let mut object = json!({
        "process": source.process.as_deref().map_or(json!(operation.process), |name| json!(name)),
        "f": super::vocabulary::name(operation, source),
        "outcome": match operation.outcome {
            Outcome::Ok => "ok",
            Outcome::Fail => "fail",
            Outcome::Info => "info",
        },
        "key": operation.key,
        "node": source.node.as_deref(),
        "node_uncertain": source.node.is_some() && source.is_node_uncertain,
        "error": source.error.as_deref(),
        "label": label,
        "text": text::action(witness),
        "steps": text::steps(operation),
        "reference": text::reference(source),
        "invocation": event(operation.called, &source.invocation),
        "completion": source.completion.as_ref().map(|position| event(operation.returned, position)),
    });
    let values: [(&str, &Value); 2] = [("value", &operation.given), ("result", &operation.answer)];
    for (name, value) in values
        .into_iter()
        .filter(|(_, value)| value.heap_bytes() <= VALUE_BYTES_MAX)
    {
        object[name] = json!(value);
    }
    object
}
