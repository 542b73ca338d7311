//! The partial index of each [`Lookup`]. Other jobs than those of pushes have no entries in them.

use super::Value;
use crate::{
    job::JobState,
    push::{EVENTS, GROUP_LENGTH, Lookup, PUSH_KIND},
};

/// An index, and the values to find in it. Equal entries are in the order of their jobs.
pub(super) struct Search {
    pub(super) index: String,
    pub(super) columns: String,
    pub(super) condition: String,
    pub(super) values: Vec<Value>,
}

impl Search {
    pub(super) fn of(lookup: &Lookup) -> Self {
        let group = &*format!("substr(idempotency_key, 1, {GROUP_LENGTH})");
        let longer = &*format!("length(idempotency_key) > {GROUP_LENGTH}");
        let (key, keyed) = ("concurrency_key", "concurrency_key IS NOT NULL");
        let (branch, before) = ("spec ->> '$.payload.branch'", "spec ->> '$.payload.before'");
        let tasks = EVENTS.join("', '");
        let event = &*format!("kind = '{PUSH_KIND}' AND spec ->> '$.payload.task' IN ('{tasks}')");
        let (open, ready) = ("finished_at_ms IS NULL", "waits_for = 'worker'");
        let (name, columns, conditions, text): (_, _, &[&str], &str) = match lookup {
            Lookup::Group(text) => ("group", group, &[longer], text),
            Lookup::UnfinishedOfGroup(text) => ("open_group", group, &[open, longer], text),
            Lookup::Concurrency(text) => ("key", key, &[keyed], text),
            Lookup::UnfinishedOfConcurrency(text) => ("open_key", key, &[open, keyed], text),
            Lookup::Events(text) => ("branch", branch, &[event], text),
            Lookup::UnfinishedEvents(text) => ("open_branch", branch, &[open, event], text),
            Lookup::Left(text) => ("before", before, &[event], text),
            Lookup::State(state) => ("state", "state", &[], state.as_str()),
            Lookup::Ready { kind, .. } => ("lane", "kind, labels", &[ready], kind),
        };
        let mut values = vec![Value::from(text)];
        if let Lookup::Ready { labels, .. } = lookup {
            values.push(Value::json(labels));
        }
        Self {
            index: format!("pushes_by_{name}"),
            columns: columns.to_owned(),
            condition: [&[&*is_reserved()], conditions].concat().join(" AND "),
            values,
        }
    }
}

/// Whether a job has a reserved key. `;` is the character after `:`.
pub(super) fn is_reserved() -> String {
    format!("idempotency_key >= '{PUSH_KIND}:' AND idempotency_key < '{PUSH_KIND};'")
}

/// The statements that create the indexes.
pub(super) fn indexes() -> [String; 9] {
    let lookups: [fn(String) -> Lookup; 9] = [
        Lookup::Group,
        Lookup::UnfinishedOfGroup,
        Lookup::Concurrency,
        Lookup::UnfinishedOfConcurrency,
        Lookup::Events,
        Lookup::UnfinishedEvents,
        Lookup::Left,
        |_| Lookup::State(JobState::Pending),
        |kind| Lookup::Ready {
            kind,
            labels: [].into(),
        },
    ];
    lookups.map(|lookup| {
        let search = Search::of(&lookup(String::new()));
        let (index, columns, condition) = (search.index, search.columns, search.condition);
        format!("CREATE INDEX {index} ON jobs ({columns}) WHERE {condition}")
    })
}
