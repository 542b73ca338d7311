//! Reads the messages of the Antithesis SDKs, protocol 1.1.0.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::framing::{LineBuffer, shortened};

/// Names and paths are cut to this length.
const NAME_BYTES_MAX: usize = 1000;
/// An error quotes this much of its message.
const EXCERPT_BYTES_MAX: usize = 200;
/// A longer quiet period outlasts any run, and could overflow the clock.
const QUIET_SECONDS_MAX: f64 = 1e8;

/// The claim that an assertion makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// It is reached, and never false.
    Always,
    /// It is never false.
    AlwaysOrUnreachable,
    /// It is true at least once.
    Sometimes,
    /// It is true at least once, if it is reached.
    SometimesOrUnreachable,
    /// It is reached at least once.
    Reachable,
    /// It is never reached.
    Unreachable,
}

/// The place of an assertion in its program's source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// The source file.
    pub file: String,
    /// The line, from 1.
    pub line: Option<u64>,
    /// The enclosing function.
    pub function: Option<String>,
}

/// A result of an assertion, or its entry in a catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assertion {
    /// The assertion's message. Together with the kind, it identifies the property.
    pub name: String,
    /// The kind.
    pub kind: Kind,
    /// The place in the source.
    pub location: Option<Location>,
    /// The result, or `None` for a catalog entry. For [`Kind::Reachable`] and
    /// [`Kind::Unreachable`], either result means that it was reached.
    pub condition: Option<bool>,
    /// The program's own data, or null.
    pub details: Value,
}

impl Assertion {
    /// Returns whether this result violates its property.
    pub fn is_violation(&self) -> bool {
        match self.kind {
            Kind::Always | Kind::AlwaysOrUnreachable => self.condition == Some(false),
            Kind::Unreachable => self.condition.is_some(),
            Kind::Sometimes | Kind::SometimesOrUnreachable | Kind::Reachable => false,
        }
    }
}

/// A message from a program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// A result or a catalog entry.
    Assertion(Assertion),
    /// The system is ready for its test.
    SetupComplete,
    /// A request for a period without faults.
    StopFaults(Duration),
    /// The SDK's version, guidance, an event or a blank line.
    Ignored,
}

/// An unreadable message.
#[derive(Debug, thiserror::Error)]
#[error("{problem}: {excerpt}")]
pub struct MessageError {
    problem: &'static str,
    excerpt: String,
}

impl Message {
    /// Reads one message of any length.
    pub fn parse(bytes: &[u8]) -> Result<Message, MessageError> {
        let mut buffer = LineBuffer::default();
        let mut messages = buffer.push(bytes);
        messages.extend(buffer.finish());
        let message = match messages.as_slice() {
            [] => Ok(Message::Ignored),
            [message] => read(&String::from_utf8_lossy(message)),
            _ => Err("expected one JSON object"),
        };
        message.map_err(|problem| MessageError {
            problem,
            excerpt: printable(&shortened(
                &String::from_utf8_lossy(bytes),
                EXCERPT_BYTES_MAX,
            )),
        })
    }
}

fn read(text: &str) -> Result<Message, &'static str> {
    let Ok(Value::Object(message)) = text.parse::<Value>() else {
        // Events are not used, so it does not matter that one was cut or has a NaN.
        let keys = ["antithesis_assert", "antithesis_setup", "mvm_ci_"];
        let is_event = text.starts_with("{\"") && !keys.iter().any(|key| text.contains(key));
        return is_event
            .then_some(Message::Ignored)
            .ok_or("expected a JSON object");
    };
    if let Some(fields) = message.get("antithesis_assert") {
        assertion(fields, text).map(Message::Assertion)
    } else if let Some(fields) = message.get("antithesis_setup") {
        let is_complete = fields["status"] == "complete" || fields == "complete";
        is_complete
            .then_some(Message::SetupComplete)
            .ok_or("`status` must be \"complete\"")
    } else if let Some(fields) = message.get("mvm_ci_stop_faults") {
        let seconds = fields["seconds"].as_f64();
        seconds
            .and_then(|seconds| Duration::try_from_secs_f64(seconds.min(QUIET_SECONDS_MAX)).ok())
            .map(Message::StopFaults)
            .ok_or("`seconds` must be a number, 0 or more")
    } else {
        Ok(Message::Ignored)
    }
}

fn assertion(fields: &Value, text: &str) -> Result<Assertion, &'static str> {
    let must_hit = fields["must_hit"].as_bool();
    let kind = match (fields["assert_type"].as_str(), must_hit) {
        (Some("always"), Some(false)) => Kind::AlwaysOrUnreachable,
        (Some("always"), _) => Kind::Always,
        (Some("sometimes"), Some(false)) => Kind::SometimesOrUnreachable,
        (Some("sometimes"), _) => Kind::Sometimes,
        (Some("reachability"), Some(true)) => Kind::Reachable,
        (Some("reachability"), Some(false)) => Kind::Unreachable,
        (Some("reachability"), None) => return Err("`must_hit` must be true or false"),
        _ => return Err("`assert_type` must be always, sometimes or reachability"),
    };
    let is_hit = fields["hit"]
        .as_bool()
        .ok_or("`hit` must be true or false")?;
    let condition = match kind {
        _ if !is_hit => None,
        Kind::Reachable | Kind::Unreachable => Some(kind == Kind::Reachable),
        Kind::Always
        | Kind::AlwaysOrUnreachable
        | Kind::Sometimes
        | Kind::SometimesOrUnreachable => {
            let condition = truth(fields.get("condition"), text);
            Some(condition.ok_or("`condition` must be true or false")?)
        }
    };
    let name = fields["message"].as_str().or(fields["id"].as_str());
    let place = &fields["location"];
    let part = |key: &str| {
        place[key]
            .as_str()
            .filter(|text| !text.is_empty())
            .map(label)
    };
    // Without a catalog, the Java SDK sends each key as its own value.
    let file = part("file").filter(|file| file != "file");
    Ok(Assertion {
        name: name.ok_or("`message` must be a string")?.to_owned(),
        kind,
        location: file.map(|file| Location {
            file,
            line: place["begin_line"].as_u64().filter(|line| *line > 0),
            function: part("function"),
        }),
        condition,
        details: fields["details"].clone(),
    })
}

/// The SDKs of Python and JavaScript send any value, and count it as their language's `if` does.
fn truth(condition: Option<&Value>, message: &str) -> Option<bool> {
    // A message names no language, but only JavaScript's SDK has its fields in this order.
    let is_javascript = || {
        let keys = ["id", "message", "location", "assert_type", "hit"];
        let places = keys.map(|key| message.find(&format!("\"{key}\":")));
        places[0].is_some() && places.is_sorted()
    };
    // JSON leaves out what is `undefined`.
    Some(
        match condition.or_else(|| is_javascript().then_some(&Value::Null))? {
            Value::Null => false,
            Value::Bool(is_true) => *is_true,
            Value::Number(number) => number.as_f64() != Some(0.0),
            // True for an SDK, but a shell script that has quoted its result means the opposite.
            Value::String(text) if text.eq_ignore_ascii_case("false") => return None,
            Value::String(text) => !text.is_empty(),
            Value::Array(items) => !items.is_empty() || is_javascript(),
            Value::Object(fields) => !fields.is_empty() || is_javascript(),
        },
    )
}

/// Makes a name or a path short and printable.
pub(crate) fn label(text: &str) -> String {
    shortened(&printable(text), NAME_BYTES_MAX)
}

/// Escapes the characters that would act on a terminal.
pub(crate) fn printable(text: &str) -> String {
    let quoted = mvm_text::quoted(text).to_string();
    quoted[1..quoted.len() - 1].to_owned()
}
