//! Follows one process of Jepsen's Kafka workload, whose polls do not say where they begin.

use super::{Item, Poll};
use crate::{
    checkers::hashing::{QuickMap, QuickSet},
    operations::{Operation, Outcome, Source, Value},
};

/// The name of a key. In JSON, the key 3 of a send is `"3"` in the map that a poll returns.
pub(super) fn partition(key: &Value) -> String {
    key.as_text().map_or_else(|| key.to_string(), str::to_owned)
}

fn partitions(keys: &Value) -> QuickSet<String> {
    let keys = keys.as_list().unwrap_or_default();
    keys.iter().map(partition).collect()
}

/// The properties of a whole history that limit what its polls prove.
#[derive(Clone, Copy, Default)]
pub(super) struct Context {
    /// In a test that subscribes, Jepsen lets every consumer move between operations.
    pub(super) has_subscriptions: bool,
    /// Logs leave out seeks and rebalances.
    pub(super) is_log: bool,
}

/// The offset at which Jepsen's checker expects a consumer to continue.
#[derive(Clone, Copy)]
struct Position {
    next: u64,
    /// Whether the history rules out that a correct client has moved.
    is_certain: bool,
}

/// The state of one process, by partition.
#[derive(Default)]
pub(super) struct Client {
    context: Context,
    is_assigned: bool,
    /// The next offsets after the polls since the last `assign` or error.
    undisturbed: QuickMap<String, u64>,
    /// The positions after successful operations.
    committed: QuickMap<String, Position>,
    /// The positions within the current operation; `None` if it polled only empty lists.
    pending: QuickMap<String, Option<u64>>,
    /// The partitions that have delivered nothing since a seek to their beginning.
    at_beginning: QuickSet<String>,
    /// The place of the last send among those of its stream.
    last_sends: QuickMap<String, usize>,
}

impl Client {
    pub(super) fn new(context: Context) -> Client {
        Client {
            context,
            ..Client::default()
        }
    }

    /// Applies an `assign`, a `subscribe` or a `crash`.
    pub(super) fn reassign(&mut self, name: &str, operation: &Operation, source: &Source) {
        self.is_assigned = name == "assign" && operation.outcome == Outcome::Ok;
        self.undisturbed.clear();
        if name != "crash" && operation.outcome != Outcome::Fail {
            let kept = partitions(&operation.answer);
            self.committed.retain(|key, _| kept.contains(key));
            self.at_beginning.retain(|key| kept.contains(key));
            self.last_sends.retain(|key, _| kept.contains(key));
        }
        if !self.is_assigned || source.seeks_to_beginning || self.context.is_log {
            self.doubt_positions();
        }
        if self.is_assigned && source.seeks_to_beginning {
            self.at_beginning = partitions(&operation.given);
        }
    }

    /// Records that the consumer may have moved.
    pub(super) fn doubt_positions(&mut self) {
        self.undisturbed.clear();
        self.at_beginning.clear();
        for position in self.committed.values_mut() {
            position.is_certain = false;
        }
    }

    /// Records the place of a send that did not fail, and returns that of the one before it.
    pub(super) fn send(&mut self, key: &Value, place: usize) -> Option<usize> {
        self.last_sends.insert(partition(key), place)
    }

    /// Returns the polls that stand for the items of one key in one step. If the key was
    /// rebalanced, the consumer may have moved before any item, so each is a poll of its own.
    pub(super) fn poll<'a>(
        &mut self,
        operation: &'a Operation,
        source: &Source,
        key: &Value,
        items: &[Item<'a>],
    ) -> Vec<Poll<'a>> {
        let key = partition(key);
        let rebalances = source.rebalances.as_deref().and_then(Value::as_list);
        let is_rebalanced = (rebalances.unwrap_or_default().iter())
            .filter_map(|rebalance| rebalance.get("keys"))
            .any(|keys| partitions(keys).contains(&key));
        let pending = self.pending.entry(key.clone()).or_default();
        let length = if is_rebalanced { 1 } else { usize::MAX };
        let poll = |items: &[Item<'a>]| {
            let expected = match *pending {
                Some(next) => (!is_rebalanced).then_some(Position {
                    next,
                    is_certain: !self.context.is_log,
                }),
                None => self.committed.get(&key).copied(),
            };
            let certain = expected.filter(|position| position.is_certain);
            let from = (self.undisturbed.get(&key).copied())
                .or(certain.map(|position| position.next))
                .filter(|_| !is_rebalanced);
            let end = (items.iter().map(|item| item.end())).fold(from.unwrap_or(0), u64::max);
            *pending = Some(end);
            if self.is_assigned {
                self.undisturbed.insert(key.clone(), end);
            }
            Poll {
                operation,
                subscription: None,
                from,
                expected: expected.map(|position| position.next),
                follows_seek: self.at_beginning.remove(&key) && !is_rebalanced,
                items: items.to_vec(),
            }
        };
        items.chunks(length).map(poll).collect()
    }

    /// Ends an operation.
    pub(super) fn complete(&mut self, outcome: Outcome) {
        let pending = std::mem::take(&mut self.pending);
        if outcome != Outcome::Ok {
            // After an error, a consumer may have advanced, or returned to its committed offsets.
            return self.doubt_positions();
        }
        let is_certain = self.is_assigned;
        for (key, next) in pending {
            // Jepsen also forgets a position at an empty list.
            match next.filter(|_| !self.context.has_subscriptions) {
                Some(next) => self.committed.insert(key, Position { next, is_certain }),
                None => self.committed.remove(&key),
            };
        }
    }
}
