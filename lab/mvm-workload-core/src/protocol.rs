//! The protocol between the engine and a client: one JSON object per line, in both directions.

use std::collections::BTreeMap;

use mvm_check_core::{
    checkers::{DataModel, Level},
    operations::Value,
};
use mvm_text::quoted;
use mvm_topology::{Reads, WorkloadKind, WorkloadSection};
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use serde_json::{Map, Value as Json};

/// The first request to every client, with a [`ClientConfig`].
pub(crate) const OPEN: &str = "open";
/// Creates tables and accounts. One client gets it before the others begin.
pub(crate) const SETUP: &str = "setup";
/// Succeeds once the server of the client's machine has what `setup` created, and replicates.
pub(crate) const READY: &str = "ready";
/// Has a built-in client write something that no workload sees, and return its key; null if its
/// user may not.
pub(crate) const WRITE_MARKER: &str = "write-marker";
/// Returns whether the server of a built-in client's machine has that marker; null if clients would
/// send no write there.
pub(crate) const FIND_MARKER: &str = "find-marker";
/// Requests the current leader. One client may get it at any time.
pub(crate) const LEADER: &str = "leader";
/// Requests the operations and member steps that a client declares.
pub(crate) const FAULTS: &str = "faults";
/// Runs one of those steps.
pub(crate) const STEP: &str = "step";
/// Writes a record of `preload`.
pub(crate) const STORE: &str = "store";
/// Reads a record, if possible from the copy of the client's own server.
pub(crate) const FETCH: &str = "fetch";
/// The names that the operations of a user's model cannot have.
pub(crate) const CONTROL_OPERATIONS: [&str; 8] =
    [OPEN, SETUP, READY, LEADER, FAULTS, STEP, STORE, FETCH];
/// The error of a client that does not know an operation.
pub(crate) const UNSUPPORTED: &str = "unsupported";
/// The beginning of the error of a client whose credentials were refused.
pub(crate) const UNAUTHORIZED: &str = "unauthorized";
/// The beginning of the error of a client that does not find what `setup` created.
pub(crate) const MISSING: &str = "missing";
/// Marks a server that may have been promoted, in the error of a client that finds no primary.
pub(crate) const UNCLEAR_ROLE: &str = "unclear-role";

/// An operation, as a client reads it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Call {
    pub(crate) f: String,
    #[serde(default)]
    pub(crate) key: Json,
    #[serde(default)]
    pub(crate) value: Json,
    /// For built-in clients: the age of the data to delete or overwrite, in changes; 0 for any.
    #[serde(default)]
    pub(crate) age: u32,
}

/// The outcome of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Completion {
    Ok,
    Fail,
    Info,
}

/// A client's answer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "AnswerFields")]
pub(crate) struct Answer {
    #[serde(rename = "type")]
    pub(crate) end: Completion,
    pub(crate) value: Json,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
    /// The name or an address of the machine that got the operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) node: Option<String>,
    /// Whether the key `value` was left out, rather than null.
    #[serde(skip)]
    pub(crate) omits_value: bool,
    /// The keys that are not part of the protocol.
    #[serde(skip)]
    pub(crate) unknown: Map<String, Json>,
}

/// An answer as a client writes it.
#[derive(Deserialize)]
#[serde(expecting = "a JSON object")]
struct AnswerFields {
    #[serde(rename = "type")]
    end: Completion,
    #[serde(flatten)]
    others: Map<String, Json>,
}

impl From<AnswerFields> for Answer {
    fn from(AnswerFields { end, mut others }: AnswerFields) -> Answer {
        let value = others.remove("value");
        // Any JSON value will do, since clients pass on the codes and objects of their libraries.
        let mut text = |key: &str| match others.remove(key)? {
            Json::Null => None,
            Json::String(text) => Some(text),
            other => Some(other.to_string()),
        };
        Answer {
            end,
            omits_value: value.is_none(),
            value: value.unwrap_or_default(),
            error: text("error"),
            node: text("node"),
            unknown: others,
        }
    }
}

impl Answer {
    fn new(end: Completion, value: Json, error: Option<String>) -> Answer {
        Answer {
            end,
            value,
            error,
            node: None,
            omits_value: false,
            unknown: Map::new(),
        }
    }

    pub(crate) fn ok(value: Json) -> Answer {
        Answer::new(Completion::Ok, value, None)
    }

    /// A definite failure without an error, such as a failed comparison or a lock that is taken.
    pub(crate) fn no() -> Answer {
        Answer::new(Completion::Fail, Json::Null, None)
    }

    /// A definite failure with an error.
    pub(crate) fn fail(why: impl Into<String>) -> Answer {
        Answer::new(Completion::Fail, Json::Null, Some(why.into()))
    }

    /// An unknown outcome.
    pub(crate) fn info(why: impl Into<String>) -> Answer {
        Answer::new(Completion::Info, Json::Null, Some(why.into()))
    }

    /// Returns whether the system processed the operation, even if it refused it.
    pub(crate) fn is_served(&self) -> bool {
        match self.end {
            Completion::Ok => true,
            Completion::Fail => self.error.is_none(),
            Completion::Info => false,
        }
    }

    pub(crate) fn why(&self) -> String {
        match (&self.error, self.end) {
            (Some(error), _) => error.clone(),
            (None, Completion::Ok) => "done".to_owned(),
            (None, _) => "no reason given".to_owned(),
        }
    }
}

/// The argument of `open`: a client's addresses and workload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ClientConfig {
    /// The client's number.
    pub(crate) client: usize,
    /// The machine that it uses, unless it must use another.
    pub(crate) node: String,
    /// The machine's port, as it is reached from the host.
    pub(crate) address: String,
    /// The addresses of all machines, by name.
    pub(crate) nodes: BTreeMap<String, String>,
    /// From the addresses that machines know of each other, with ports, to those that the host
    /// reaches.
    pub(crate) addresses: BTreeMap<String, String>,
    #[serde(deserialize_with = "kind")]
    pub(crate) kind: DataModel,
    #[serde(deserialize_with = "level")]
    pub(crate) consistency: Level,
    pub(crate) reads: Reads,
    /// Whether polls may ask the server for progress marks. Only streams have this key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) request_progress: Option<bool>,
    /// The names of all accounts, which each have [`crate::generator::BALANCE`] at first. Empty for
    /// other workloads than a bank.
    pub(crate) accounts: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) password: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) database: Option<String>,
}

/// Parses the name of a workload kind.
fn kind<'de, D: Deserializer<'de>>(deserializer: D) -> Result<DataModel, D::Error> {
    let name = String::deserialize(deserializer)?;
    WorkloadSection::kind_named(&name)
        .and_then(WorkloadKind::model)
        .ok_or_else(|| D::Error::custom(format!("unknown workload kind {}", quoted(&name))))
}

fn level<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Level, D::Error> {
    Level::named(&String::deserialize(deserializer)?).map_err(D::Error::custom)
}

#[cfg(test)]
impl ClientConfig {
    /// The configuration of a client on `n1`, with machines `n1`, `n2` and so on at these
    /// addresses.
    pub(crate) fn at(kind: DataModel, addresses: &[&str]) -> ClientConfig {
        let names = (1..).map(|number| format!("n{number}"));
        let accounts = ["a1", "a2"].map(str::to_owned);
        ClientConfig {
            client: 0,
            node: "n1".to_owned(),
            address: addresses[0].to_owned(),
            nodes: names
                .zip(addresses.iter().map(|&address| address.to_owned()))
                .collect(),
            addresses: BTreeMap::new(),
            kind,
            consistency: Level::Linearizable,
            reads: Reads::Primary,
            request_progress: None,
            user: None,
            password: None,
            database: None,
            accounts: accounts
                .into_iter()
                .filter(|_| kind == DataModel::Bank)
                .collect(),
        }
    }
}

/// A value of a history from JSON.
pub(crate) fn value_of(json: &Json) -> Value {
    match json {
        Json::Null => Value::Nil,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) => match number.as_i64() {
            Some(whole) => Value::Int(whole),
            // As in the readers of histories: a float would equal its neighbours.
            None if number.is_u64() => Value::text(number.to_string()),
            None => Value::real(number.as_f64().unwrap_or(f64::NAN)),
        },
        Json::String(text) => Value::text(text.as_str()),
        Json::Array(items) => Value::list(items.iter().map(value_of)),
        Json::Object(fields) => Value::Map(
            fields
                .iter()
                .map(|(name, value)| (Value::text(name.as_str()), value_of(value)))
                .collect(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_error_is_any_json_value() {
        for (error, expected) in [
            (json!("busy"), Some("busy")),
            (json!(503), Some("503")),
            (json!({ "code": 14 }), Some(r#"{"code":14}"#)),
            (json!(null), None),
        ] {
            let answer = Answer::deserialize(json!({ "type": "fail", "error": error })).unwrap();
            assert_eq!(answer.error.as_deref(), expected);
        }
    }

    #[test]
    fn the_kinds_of_all_clients_survive_json() {
        for name in crate::clients::NAMES {
            for kind in crate::clients::models(name).unwrap() {
                let config = ClientConfig::at(*kind, &["127.0.0.1:1"]);
                assert_eq!(ClientConfig::deserialize(json!(config)).unwrap(), config);
            }
        }
    }
}
