//! Payloads, results and messages as raw JSON, inside the types of [`mvm_queue_core`].
//!
//! A parsed [`Value`] takes up to 128 times the memory of its text, so a node does not parse what it only passes on. The fields of
//! [`mvm_queue_core`] are of type [`Value`], and hold raw JSON in its *quoted* form: a [`Value::String`] with the JSON text. Null stays
//! null.
//!
//! ```text
//!   rows of the database ─┐                                                   ┌─▶ to_json ──▶ clients
//!                         ├─▶ quote ──▶ Reading, Proposal ────────────────────┼─▶ OnWire ───▶ followers
//!   OnWire, from a leader ┘      {"payload":[1]} becomes {"payload":"[1]"}    └─▶ parse ────▶ a worker, one job at a time
//! ```
//!
//! Only answers are quoted, never commands, and only in memory: clients and other nodes see plain JSON.

use std::borrow::Cow;

use mvm_queue_core::{Answer, Effect, JobSpec, KeeperFact, Query, sql};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, de::DeserializeOwned, ser};
use serde_json::{Value, value::RawValue};

use crate::consensus::{Proposal, Reading};

/// The keys of the fields that are quoted. No other field of an answer may have one of these names.
const KEYS: [&str; 3] = [r#""payload":"#, r#""result":"#, r#""data":"#];

/// The JSON text of a quoted value.
pub(crate) fn text(quoted: &Value) -> &str {
    quoted.as_str().unwrap_or("null")
}

/// A quoted spec with its payload parsed.
pub(crate) fn parse(mut spec: JobSpec) -> JobSpec {
    unquote_value(&mut spec.payload);
    spec
}

/// Writes something whose payloads, results and messages are all quoted, as plain JSON.
pub(crate) fn to_json(quoted: &impl Serialize) -> serde_json::Result<String> {
    let json = serde_json::to_string(quoted)?;
    let plain = rewrite(&json, |value, plain| {
        plain.push_str(&serde_json::from_str::<String>(value)?);
        Ok(())
    })?;
    Ok(plain.unwrap_or(json))
}

/// An answer between nodes: quoted in memory, plain on the wire.
#[derive(Debug)]
pub(crate) struct OnWire<T>(pub(crate) T);

impl<T: Serialize> Serialize for OnWire<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let plain = to_json(&self.0).and_then(RawValue::from_string);
        plain.map_err(ser::Error::custom)?.serialize(serializer)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for OnWire<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let plain = <&RawValue>::deserialize(deserializer)?;
        let quoted = serde_json::from_str(&quote(plain.get().into()));
        quoted.map(Self).map_err(de::Error::custom)
    }
}

/// Quotes rows of the database.
pub(super) fn rows(rows: Vec<String>) -> impl Iterator<Item = String> {
    rows.into_iter().map(|row| quote(row.into()).into_owned())
}

/// The quoted answer that rows of the database give to a query; an error is a defect.
pub(super) fn answer(query: &Query, found: Vec<String>) -> Result<Answer, String> {
    sql::answer(query, rows(found)).map_err(|error| error.to_string())
}

/// JSON that is not valid stays as it is, for its reader to report.
fn quote(plain: Cow<'_, str>) -> Cow<'_, str> {
    let quoted = rewrite(&plain, |value, quoted| {
        quoted.push_str(&serde_json::to_string(value)?);
        Ok(())
    });
    quoted.ok().flatten().map_or(plain, Cow::Owned)
}

/// Copies compact JSON, and has `write` replace each value of one of [`KEYS`] that is not null. Does not look into these values.
/// Returns nothing if there is none.
fn rewrite(
    json: &str,
    write: impl Fn(&str, &mut String) -> serde_json::Result<()>,
) -> serde_json::Result<Option<String>> {
    let mut rewritten = None;
    let (mut copied, mut at) = (0, 0);
    while let Some(offset) = json[at..].find(':') {
        at += offset + 1;
        // No string has one of these in it, because its quotes are escaped.
        if !KEYS.iter().any(|key| json[..at].ends_with(key)) {
            continue;
        }
        at = json.len() - json[at..].trim_start().len();
        let value = first_value(&json[at..])?;
        if value != "null" {
            let rewritten = rewritten.get_or_insert_with(|| String::with_capacity(json.len()));
            rewritten.push_str(&json[copied..at]);
            write(value, rewritten)?;
            copied = at + value.len();
        }
        at += value.len();
    }
    Ok(rewritten.map(|rewritten| rewritten + &json[copied..]))
}

/// The text of the JSON value at the beginning.
fn first_value(json: &str) -> serde_json::Result<&str> {
    <&RawValue>::deserialize(&mut serde_json::Deserializer::from_str(json)).map(RawValue::get)
}

/// An answer of a store that can change between the plain and the quoted form.
pub(crate) trait Quotable: Sized {
    /// Changes each payload, result and message.
    fn change(&mut self, change: fn(&mut Value));

    /// The quoted form of a plain answer.
    fn quoted(mut self) -> Self {
        self.change(quote_value);
        self
    }

    /// The plain form of a quoted answer.
    fn unquoted(mut self) -> Self {
        self.change(unquote_value);
        self
    }
}

fn quote_value(value: &mut Value) {
    if !value.is_null() {
        *value = Value::String(value.to_string());
    }
}

fn unquote_value(value: &mut Value) {
    if let Some(Ok(parsed)) = value.as_str().map(serde_json::from_str) {
        *value = parsed;
    }
}

impl Quotable for Reading {
    fn change(&mut self, change: fn(&mut Value)) {
        match self {
            Self::Done { answer, .. } => answer.change(change),
            Self::Unavailable { .. } | Self::Broken { .. } => {}
        }
    }
}

impl Quotable for Answer {
    fn change(&mut self, change: fn(&mut Value)) {
        let of_job = |job: &mut mvm_queue_core::Job| {
            change(&mut job.spec.payload);
            job.result.iter_mut().for_each(change);
        };
        match self {
            Self::Job { job } => job.as_deref_mut().into_iter().for_each(of_job),
            Self::Jobs { jobs, .. } => jobs.iter_mut().for_each(of_job),
            Self::Schedules { schedules } => {
                for schedule in schedules {
                    change(&mut schedule.spec.payload);
                }
            }
            Self::Keeper { facts } => {
                for fact in facts {
                    if let KeeperFact::Schedule { schedule } = fact {
                        change(&mut schedule.spec.payload);
                    }
                }
            }
            Self::Inbox { messages } => {
                for message in messages {
                    change(&mut message.data);
                }
            }
            Self::Stats { .. }
            | Self::Ready { .. }
            | Self::Attempts { .. }
            | Self::Log { .. }
            | Self::Execution { .. }
            | Self::Frames { .. }
            | Self::Modules { .. }
            | Self::Module { .. }
            | Self::Chunk { .. } => {}
        }
    }
}

impl Quotable for Proposal {
    fn change(&mut self, change: fn(&mut Value)) {
        if let Self::Committed { effect } = self {
            effect.change(change);
        }
    }
}

impl Quotable for Effect {
    fn change(&mut self, change: fn(&mut Value)) {
        if let Self::Claimed { claims } = self {
            for claim in claims {
                change(&mut claim.spec.payload);
            }
        } else if let Self::All { outcomes } = self {
            for effect in outcomes.iter_mut().flatten() {
                effect.change(change);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use mvm_queue_core::{
        Change, Command, FLOW_KIND, FencingToken, Filter, JobId, Missed, Order, Report, RequestId,
        UnixMillis,
    };
    use serde_json::json;

    use super::*;
    use crate::store::MemoryStore;

    /// The quoted form is on the wire what the plain form is, byte for byte, so nodes of earlier releases see no difference.
    #[track_caller]
    fn check<T>(plain: T)
    where
        T: Quotable + Clone + Debug + DeserializeOwned + PartialEq + Serialize,
    {
        let wire = serde_json::to_string(&plain).unwrap();
        let OnWire(quoted) = serde_json::from_str::<OnWire<T>>(&wire).unwrap();
        assert_eq!(quoted, plain.clone().quoted());
        assert_eq!(serde_json::to_string(&OnWire(&quoted)).unwrap(), wire);
        assert_eq!(quoted.unquoted(), plain);
    }

    #[test]
    fn quoted_answers_are_plain_on_the_wire() {
        // Also outside of payloads, where it must not be taken for a key.
        let tricky = r#"\"payload":[1],"data":"é\"#;
        for value in [
            json!(null),
            json!("null"),
            json!(-1.5e300),
            json!(tricky),
            json!({ "payload": { "result": "[1]", "data": [tricky, "\n\0"] } }),
        ] {
            let store = MemoryStore::new();
            let (job, token) = (JobId("job".into()), FencingToken(1));
            let spec = Box::new(JobSpec::new(FLOW_KIND, value.clone()));
            let changes = vec![
                Change::Submit {
                    job: job.clone(),
                    submitted_on: 1,
                    spec: spec.clone(),
                    tick: None,
                },
                Change::SetSchedule {
                    name: "payload".into(),
                    cron: "0 5 * * *".into(),
                    missed: Missed::default(),
                    spec,
                    next_ms: UnixMillis(1),
                },
                Change::Claim {
                    node: 1,
                    worker: tricky.into(),
                    slots: 1,
                    labels: [].into(),
                    kinds: [].into(),
                    start: true,
                },
                Change::Send {
                    job: job.clone(),
                    kind: "data".into(),
                    data: value.clone(),
                },
            ];
            let finish = Change::Finish {
                job: job.clone(),
                token,
                report: Report::Succeeded { result: value },
            };
            for change in [Change::All { changes }, finish] {
                let proposal = store.apply(&Command {
                    request: RequestId(change.digest()),
                    at: UnixMillis(0),
                    change,
                });
                assert!(!format!("{proposal:?}").contains("Err("), "{proposal:?}");
                check(proposal);
                for query in [
                    Query::Job { job: job.clone() },
                    Query::List {
                        after: None,
                        limit: 1,
                        order: Order::OldestFirst,
                        filter: Filter::default(),
                    },
                    Query::Inbox {
                        job: job.clone(),
                        beyond: 0,
                        limit: 1,
                    },
                    Query::Attempts { job: job.clone() },
                    Query::Schedules,
                    Query::Keeper,
                ] {
                    check(store.answer(&query));
                }
            }
        }
    }

    #[test]
    fn json_that_is_not_valid_stays_as_it_is() {
        for damaged in [r#"{"payload":"#, r#"{"payload":[1"#, r#"{"é"#, r#""\"#] {
            assert_eq!(quote(damaged.into()), damaged);
        }
    }
}
