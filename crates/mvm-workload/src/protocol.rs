//! What the engine and a client say to each other: one JSON object a line, both ways.

use std::collections::BTreeMap;

use mvm_check::operations::Value;
use mvm_lab::topology::{Promise, Reads, WorkloadKind};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// Asked first of every client, with a [`Place`].
pub(crate) const OPEN: &str = "open";
/// Asked of one client before all others work: tables, accounts.
pub(crate) const SETUP: &str = "setup";
/// Asked of one client at any time: which machine leads.
pub(crate) const LEADER: &str = "leader";
/// The error of a client that does not know an operation.
pub(crate) const UNSUPPORTED: &str = "unsupported";

/// An operation, as a client reads it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Call {
    pub(crate) f: String,
    #[serde(default)]
    pub(crate) key: Json,
    #[serde(default)]
    pub(crate) value: Json,
}

/// How an operation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum End {
    Ok,
    Fail,
    Info,
}

/// A client's answer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Answer {
    #[serde(rename = "type")]
    pub(crate) end: End,
    #[serde(default)]
    pub(crate) value: Json,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
}

impl Answer {
    pub(crate) fn ok(value: Json) -> Answer {
        Answer {
            end: End::Ok,
            value,
            error: None,
        }
    }

    /// It was surely not done, because the system said no: another value was there, or another holder.
    pub(crate) fn no() -> Answer {
        Answer {
            end: End::Fail,
            value: Json::Null,
            error: None,
        }
    }

    /// It was surely not done, because of trouble.
    pub(crate) fn fail(why: impl Into<String>) -> Answer {
        Answer {
            end: End::Fail,
            value: Json::Null,
            error: Some(why.into()),
        }
    }

    /// Nobody knows whether it was done.
    pub(crate) fn info(why: impl Into<String>) -> Answer {
        Answer {
            end: End::Info,
            value: Json::Null,
            error: Some(why.into()),
        }
    }

    /// Whether the system served it, if only by a no.
    pub(crate) fn is_served(&self) -> bool {
        match self.end {
            End::Ok => true,
            End::Fail => self.error.is_none(),
            End::Info => false,
        }
    }

    pub(crate) fn why(&self) -> String {
        match (&self.error, self.end) {
            (Some(error), _) => error.clone(),
            (None, End::Ok) => "done".to_owned(),
            (None, _) => "no reason given".to_owned(),
        }
    }
}

/// Where a client is to work, and for what.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Place {
    /// The client's number.
    pub(crate) client: usize,
    /// The machine that it uses, unless it must use another.
    pub(crate) node: String,
    /// The machine's port, as it is reached from the host.
    pub(crate) address: String,
    /// The same of all machines by name.
    pub(crate) nodes: BTreeMap<String, String>,
    /// From the addresses that machines know of each other, with ports, to those that the host reaches.
    pub(crate) addresses: BTreeMap<String, String>,
    pub(crate) kind: WorkloadKind,
    pub(crate) consistency: Promise,
    pub(crate) reads: Reads,
    /// The names of all accounts, which each have [`crate::generator::BALANCE`] at first. Of other kinds than a bank there are none.
    pub(crate) accounts: Vec<String>,
}

/// A value of a history from JSON.
pub(crate) fn value_of(json: &Json) -> Value {
    match json {
        Json::Null => Value::Nil,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) => match number.as_i64() {
            Some(whole) => Value::Int(whole),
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
