//! Finds responses that may not mean what the protocol takes them for. [`crate::checker`] refuses
//! results of the wrong type.
//!
//! A client may leave out a null `value`, and may add keys of its own. So such a response is a
//! protocol error only in a history that has a violation, which it may have caused.

use std::collections::{BTreeMap, BTreeSet};

use mvm_check_core::operations::Function;
use mvm_text::quoted;
use serde_json::Value as Json;

use crate::{
    generator::Invocation,
    models::Verb,
    process::shortened,
    protocol::{Answer, Completion},
};

/// The number of a client's own keys that are remembered.
const KEYS_MAX: usize = 256;
/// Errors that stand for none, as languages without null write them.
const NO_ERROR: [&str; 7] = ["", "0", "false", "None", "<nil>", "[]", "{}"];
/// Parts of the keys that clients use by mistake for `error`.
const ERROR_KEYS: [&str; 6] = ["err", "exception", "message", "msg", "reason", "why"];

#[derive(Default)]
pub(super) struct Ambiguities {
    has_seen_value: bool,
    /// Unknown keys that came beside a result, and so are none.
    beside_value: BTreeSet<String>,
    /// Unknown keys that came where a result was left out, and whether they had only strings, such
    /// as "not found".
    instead_of_value: BTreeMap<String, bool>,
    /// The message about the first `ok` that also reported a failure.
    contradiction: Option<String>,
}

impl Ambiguities {
    pub(super) fn observe(&mut self, invocation: &Invocation, answer: &Answer) {
        if answer.end != Completion::Ok {
            return;
        }
        let function = invocation.function;
        if self.contradiction.is_none() {
            self.contradiction = contradiction(invocation.verb(), answer);
        }
        if !invocation.is_read() && !matches!(function, Function::Dequeue | Function::Drain) {
            return;
        }
        self.has_seen_value |= !answer.omits_value;
        for (key, value) in &answer.unknown {
            if self.beside_value.len() + self.instead_of_value.len() >= KEYS_MAX {
                break;
            }
            let key = shortened(key.as_bytes());
            if !answer.omits_value {
                self.beside_value.insert(key);
            } else if !matches!(value, Json::Null | Json::Bool(_)) {
                *self.instead_of_value.entry(key).or_insert(true) &= value.is_string();
            }
        }
    }

    /// Returns the protocol error that makes a violation doubtful, if there is one.
    pub(super) fn protocol_error(&self) -> Option<String> {
        let keys = self.instead_of_value.iter().filter(|(key, is_text)| {
            !(self.beside_value.contains(*key) || **is_text && self.has_seen_value)
        });
        let keys = Vec::from_iter(keys.take(5).map(|(key, _)| quoted(key).to_string()));
        if keys.is_empty() {
            return self.contradiction.clone();
        }
        Some(format!(
            "a client responded to a read with {}, and without \"value\"; put the result into \"value\", also if it is null",
            keys.join(", ")
        ))
    }
}

fn contradiction(Verb { function, name }: Verb, answer: &Answer) -> Option<String> {
    use Function::{Acquire, Cas, Release, Transfer};
    let failure = match answer.error.as_deref() {
        Some(error) if !NO_ERROR.contains(&error) => {
            format!("the error {}", quoted(&shortened(error.as_bytes())))
        }
        _ if answer.value == false && matches!(function, Acquire | Cas | Release | Transfer) => {
            "the value false".to_owned()
        }
        _ => return None,
    };
    Some(format!(
        "a client responded to {name} with \"ok\" and {failure}; an operation that did not succeed is \"fail\" or \"info\""
    ))
}

/// Returns the error of a response, also if it has another key. Without its error, a `cas` that
/// failed would count as a comparison.
pub(super) fn error_of(answer: &Answer) -> Option<&str> {
    let misnamed = answer.unknown.iter().filter(|(key, _)| {
        let key = key.to_lowercase();
        answer.end != Completion::Ok && ERROR_KEYS.iter().any(|part| key.contains(part))
    });
    let mut misnamed = misnamed.filter_map(|(_, value)| value.as_str());
    answer
        .error
        .as_deref()
        .or_else(|| misnamed.find(|error| !NO_ERROR.contains(error)))
}

#[cfg(test)]
mod tests {
    use mvm_check_core::operations::Value;

    use super::*;

    #[test]
    fn only_ambiguous_responses_are_protocol_errors() {
        use Function::{Cas, Dequeue, Read, Write};
        for (function, responses, expected) in [
            (Read, r#""result":5"#, Some("\"result\"")),
            (Read, r#""body":"5""#, Some("\"body\"")),
            (Dequeue, r#""value":null | "Value":5"#, Some("\"Value\"")),
            (Write, r#""error":"timeout""#, Some("\"timeout\"")),
            (Cas, r#""value":false"#, Some("false")),
            (Read, r#""ms":3 | "value":5,"ms":4"#, None),
            (Read, r#""note":"not found" | "value":5"#, None),
            (Read, r#""found":false | "node":3"#, None),
            (Read, r#""value":null,"revision":5"#, None),
            (Write, r#""revision":5,"error":"""#, None),
        ] {
            let invocation = Invocation::new(function, None, Value::Nil);
            let mut ambiguities = Ambiguities::default();
            for fields in responses.split('|') {
                let answer = serde_json::from_str(&format!(r#"{{"type":"ok",{fields}}}"#));
                ambiguities.observe(&invocation, &answer.unwrap());
            }
            match (ambiguities.protocol_error(), expected) {
                (Some(error), Some(part)) => assert!(error.contains(part), "{error}"),
                (error, _) => assert_eq!(error.as_deref(), expected, "{responses}"),
            }
        }
    }

    #[test]
    fn an_error_may_have_another_key() {
        for (line, expected) in [
            (r#"{"type":"fail","Err":"refused"}"#, Some("refused")),
            (r#"{"type":"fail","f":"cas","err":""}"#, None),
            (r#"{"type":"ok","message":"done"}"#, None),
        ] {
            assert_eq!(error_of(&serde_json::from_str(line).unwrap()), expected);
        }
    }
}
