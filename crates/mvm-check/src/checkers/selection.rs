//! Selects the operations that a model can check. The others are skipped and counted, unless they may have changed the state.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashMap, HashSet},
};

use mvm_text::quoted;

use super::{
    Analysis, Settings,
    text::{self, operations},
    vocabulary::name,
};
use crate::operations::{History, Operation, Outcome, Source, Value};

/// An operation whose name has only these words leaves the data as it is.
const HARMLESS: [&str; 28] = [
    "all", "check", "close", "compact", "connect", "count", "debug", "final", "flush", "get",
    "info", "list", "log", "noop", "open", "peek", "ping", "query", "read", "refresh", "scan",
    "size", "sleep", "stats", "status", "sync", "topology", "watch",
];

/// These are harmless until the first other operation on their key has succeeded.
const SETUP: [&str; 3] = ["init", "setup", "create"];

/// The operations of a history that a model can check.
pub(super) struct Selection<'a> {
    pub(super) history: Cow<'a, History>,
    /// How many operations of each name were skipped.
    skipped: BTreeMap<&'a str, usize>,
    /// The operations that may have changed the state: how many of each name, and the first. Their keys are not checked.
    pub(super) obscure: BTreeMap<&'a str, (usize, &'a Source)>,
}

impl<'a> Selection<'a> {
    pub(super) fn of(history: &'a History, settings: &Settings) -> Selection<'a> {
        let function = |operation: &Operation, source: &Source| {
            let is_skipped = settings
                .skipped
                .iter()
                .any(|skipped| skipped == name(operation, source));
            settings
                .model
                .function(operation, source)
                .filter(|_| !is_skipped)
        };
        let all = || history.operations.iter().zip(&history.sources);
        let mut selection = Selection {
            history: Cow::Borrowed(history),
            skipped: BTreeMap::new(),
            obscure: BTreeMap::new(),
        };
        if all().all(|(operation, source)| function(operation, source) == Some(operation.function))
        {
            return selection;
        }
        // By key, and under nil for any key: when the first operation succeeded.
        let mut in_use: HashMap<&Value, u32> = HashMap::new();
        let mut unchecked: HashSet<&Value> = HashSet::new();
        for (operation, source) in all() {
            if function(operation, source).is_some() {
                for key in [&operation.key, &Value::Nil]
                    .into_iter()
                    .filter(|_| operation.outcome == Outcome::Ok)
                {
                    let since = in_use.entry(key).or_insert(u32::MAX);
                    *since = operation.returned.min(*since);
                }
                continue;
            }
            let name = name(operation, source);
            let is_early = in_use
                .get(&operation.key)
                .is_none_or(|since| operation.called < *since);
            if operation.outcome == Outcome::Fail
                || settings.skipped.iter().any(|skipped| skipped == name)
                || name.split(['-', '_']).all(|word| HARMLESS.contains(&word))
                || (is_early && SETUP.contains(&name))
            {
                *selection.skipped.entry(name).or_default() += 1;
            } else {
                selection.obscure.entry(name).or_insert((0, source)).0 += 1;
                unchecked.insert(&operation.key);
            }
        }
        // An operation without a key may touch any key, and a transaction may touch the key of any operation.
        let is_checked = |key: &Value| {
            unchecked.is_empty()
                || !(*key == Value::Nil
                    || unchecked.contains(&Value::Nil)
                    || unchecked.contains(key))
        };
        let known = all()
            .filter(|(operation, _)| is_checked(&operation.key))
            .filter_map(|(operation, source)| {
                let function = function(operation, source)?;
                Some((
                    Operation {
                        function,
                        ..operation.clone()
                    },
                    source.clone(),
                ))
            });
        selection.history = Cow::Owned(history.with_operations(known));
        selection
    }

    /// Adds what was left out to an analysis of the rest.
    pub(super) fn explain(&self, settings: &Settings, analysis: &mut Analysis) {
        let model = settings.model;
        for (name, count) in &self.skipped {
            analysis.note(format!(
                "skipped {} named {}",
                operations(*count),
                quoted(name)
            ));
        }
        for (name, (count, first)) in &self.obscure {
            let (name, first) = (quoted(name), text::reference(first));
            let reason = format!(
                "the {model} model does not know {name} (first at {first}), which may change the state; if it does not, pass --skip {name}"
            );
            analysis.doubt(&Value::Nil, *count, reason);
        }
    }
}
