//! The subscriptions of a stream workload: where they start, and how polls advance them.
//!
//! The checker takes each poll's `from` at its word, and a client keeps its connection while the
//! number of a subscription stays. So `from` changes only by deliveries, or with a new number.

use std::collections::{HashMap, VecDeque};

use fastrand::Rng;
use mvm_check_core::operations::{Kind, Value};

/// The number of a stream's latest offsets at which a subscription may start.
const RECENT_MAX: usize = 64;
/// A subscription is replaced after this many polls on average.
const LIFETIME_POLLS: u32 = 16;
/// The same while polls fail, so that most subscriptions resume after an outage.
const INTERRUPTED_LIFETIME_POLLS: u32 = 128;
/// The numbers of successes after an outage at which the oldest events are read again.
const REREADS_AT: [u32; 6] = [0, 40, 80, 160, 320, 640];

/// An item of a poll's result.
#[derive(Clone, Copy)]
pub(crate) enum Item {
    Event { offset: i64, value: i64 },
    Gap(i64),
    Progress(i64),
}

impl Item {
    pub(crate) fn parse(item: &Value) -> Option<Item> {
        match (item.as_list(), item.get("gap"), item.get("progress")) {
            (Some([offset, value]), ..) => Some(Item::Event {
                offset: parse_offset(offset)?,
                value: value.as_int()?,
            }),
            (_, Some(offset), None) => parse_offset(offset).map(Item::Gap),
            (_, None, Some(offset)) => parse_offset(offset).map(Item::Progress),
            _ => None,
        }
    }

    pub(crate) fn all(result: &Value) -> impl Iterator<Item = Item> {
        result
            .as_list()
            .unwrap_or_default()
            .iter()
            .filter_map(Item::parse)
    }

    /// Returns the first offset that may follow.
    pub(crate) const fn end(self) -> i64 {
        match self {
            Item::Event { offset, .. } | Item::Progress(offset) => offset.saturating_add(1),
            Item::Gap(offset) => offset,
        }
    }
}

pub(crate) fn parse_offset(offset: &Value) -> Option<i64> {
    offset.as_int().filter(|offset| *offset >= 0)
}

/// Returns the argument of a poll.
pub(crate) fn poll_argument(subscription: i64, from: i64) -> Value {
    let fields = [("from", from), ("subscription", subscription)];
    Value::Map(
        fields
            .map(|(name, number)| (Value::text(name), Value::Int(number)))
            .into(),
    )
}

/// Returns the `from` of a poll's argument.
pub(crate) fn poll_start(argument: &Value) -> i64 {
    argument.get("from").and_then(Value::as_int).unwrap_or(0)
}

struct Subscription {
    number: i64,
    from: i64,
    is_interrupted: bool,
}

/// The offsets of one stream that any client has seen.
#[derive(Default)]
struct KnownOffsets {
    /// Of events and progress marks, in ascending order.
    recent: VecDeque<i64>,
    gap: Option<i64>,
}

impl KnownOffsets {
    fn add(&mut self, offset: i64) {
        if self.recent.back() < Some(&offset) {
            self.recent.push_back(offset);
        }
        if self.recent.len() > RECENT_MAX {
            self.recent.pop_front();
        }
    }

    fn draw_start(&self, random: &mut Rng) -> i64 {
        match (random.u32(0..6), self.gap, self.recent.back()) {
            (0, ..) | (.., None) => 0,
            (1, Some(gap), _) => gap,
            // To a server that lags, this is in the future.
            (2 | 3, _, Some(newest)) => newest.saturating_add(1),
            _ => self.recent[random.usize(..self.recent.len())],
        }
    }
}

/// The subscriptions of all clients.
#[derive(Default)]
pub(crate) struct Subscriptions {
    /// By client and key.
    open: HashMap<(usize, Value), Subscription>,
    known: HashMap<Value, KnownOffsets>,
    numbers: i64,
    /// The client with the latest error, until it has a success.
    last_failed: Option<usize>,
    /// The number of successes since the end of the last outage.
    successes: Option<u32>,
    /// The client that checks the oldest events after an outage, and the keys that it has left.
    rereader: Option<usize>,
    rereads: Vec<Value>,
    /// Whether any poll has delivered an event.
    pub(crate) has_delivered: bool,
}

impl Subscriptions {
    /// Returns the argument of a client's next poll, which mostly continues its subscription.
    pub(crate) fn draw(&mut self, client: usize, key: &Value, random: &mut Rng) -> Value {
        let Some(open) = self.open.get(&(client, key.clone())) else {
            return self.subscribe(client, key, 0);
        };
        let lifetime = if open.is_interrupted {
            INTERRUPTED_LIFETIME_POLLS
        } else {
            LIFETIME_POLLS
        };
        if random.u32(0..lifetime) > 0 {
            return poll_argument(open.number, open.from);
        }
        let from = self
            .known
            .get(key)
            .map_or(0, |known| known.draw_start(random));
        self.subscribe(client, key, from)
    }

    /// Returns the argument of a poll from this offset. A subscription that is there continues,
    /// since a slow server may need several polls for its first delivery.
    pub(crate) fn seek(&mut self, client: usize, key: &Value, from: i64) -> Value {
        match self.open.get(&(client, key.clone())) {
            Some(open) if open.from == from => poll_argument(open.number, from),
            _ => self.subscribe(client, key, from),
        }
    }

    fn subscribe(&mut self, client: usize, key: &Value, from: i64) -> Value {
        self.numbers += 1;
        let subscription = Subscription {
            number: self.numbers,
            from,
            is_interrupted: false,
        };
        self.open.insert((client, key.clone()), subscription);
        poll_argument(self.numbers, from)
    }

    /// A restart may have interrupted the removal of old events. So at the end of an outage, one
    /// client subscribes at the latest gaps, before the next removal hides the damage. That is
    /// repeated, because the server may resume the removal in the background.
    pub(crate) fn record_end(
        &mut self,
        client: usize,
        end: Kind,
        keys: impl Iterator<Item = Value>,
    ) {
        if end != Kind::Ok {
            self.last_failed = Some(client);
            return;
        }
        self.successes = match self.last_failed.take_if(|it| *it == client) {
            Some(_) => Some(0),
            None => self.successes.map(|it| it.saturating_add(1)),
        };
        if self.successes.is_some_and(|it| REREADS_AT.contains(&it)) {
            (self.rereader, self.rereads) = (Some(client), keys.collect());
        }
    }

    /// Returns the key and the argument of such a poll, if one is due.
    pub(crate) fn reread(&mut self, client: usize) -> Option<(Value, Value)> {
        let key = self.rereads.pop_if(|_| self.rereader == Some(client))?;
        let gap = self.known.get(&key).and_then(|known| known.gap);
        let argument = self.subscribe(client, &key, gap.unwrap_or(0));
        Some((key, argument))
    }

    pub(crate) fn record_send(&mut self, key: &Value, completion: &Value) {
        if let Some(Item::Event { offset, .. }) = Item::parse(completion) {
            self.known.entry(key.clone()).or_default().add(offset);
        }
    }

    /// Advances a subscription by the result of its poll, which is `None` after an error.
    pub(crate) fn record_poll(&mut self, client: usize, key: &Value, result: Option<&Value>) {
        let Some(open) = self.open.get_mut(&(client, key.clone())) else {
            return;
        };
        open.is_interrupted = result.is_none();
        let known = self.known.entry(key.clone()).or_default();
        for item in result.into_iter().flat_map(Item::all) {
            open.from = open.from.max(item.end());
            self.has_delivered |= matches!(item, Item::Event { .. });
            match item {
                Item::Event { offset, .. } | Item::Progress(offset) => known.add(offset),
                Item::Gap(offset) if known.gap < Some(offset) => {
                    known.gap = Some(offset);
                    if self.rereader == Some(client) {
                        self.rereads.push(key.clone());
                    }
                }
                Item::Gap(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::json;

    use super::*;
    use crate::protocol::value_of;

    #[test]
    fn after_an_outage_one_client_follows_the_gaps_to_the_oldest_event() {
        let (mut all, key) = (Subscriptions::default(), Value::text("k1"));
        for (client, end) in [
            (0, Kind::Fail),
            (1, Kind::Info),
            (0, Kind::Ok),
            (1, Kind::Ok),
        ] {
            assert_eq!(all.reread(client), None);
            all.record_end(client, end, [key.clone()].into_iter());
        }
        assert_eq!(all.reread(0), None);
        for from in [0, 5] {
            assert_eq!(poll_start(&all.reread(1).unwrap().1), from);
            all.record_poll(1, &key, Some(&value_of(&json!([{ "gap": 5 }]))));
        }
        for _ in 0..REREADS_AT[1] {
            assert_eq!(all.reread(1), None);
            all.record_end(1, Kind::Ok, [key.clone()].into_iter());
        }
        assert_eq!(poll_start(&all.reread(1).unwrap().1), 5);
    }

    #[test]
    fn a_subscription_resumes_where_it_was_and_new_ones_start_at_known_offsets() {
        let (mut all, key) = (Subscriptions::default(), Value::text("k1"));
        all.seek(0, &key, 0);
        let result = value_of(&json!([{ "gap": 5 }, [7, 1], { "progress": 9 }]));
        all.record_poll(0, &key, Some(&result));
        all.record_poll(0, &key, None);
        all.record_poll(0, &key, Some(&value_of(&json!([{ "progress": 2 }]))));
        assert_eq!(all.seek(0, &key, 10), poll_argument(1, 10));
        assert_eq!(all.seek(0, &key, 7), poll_argument(2, 7));

        all.record_send(&key, &value_of(&json!([20, 2])));
        let mut random = Rng::with_seed(1);
        let starts = (0..5000).map(|_| poll_start(&all.draw(0, &key, &mut random)));
        assert_eq!(BTreeSet::from_iter(starts), [0, 5, 7, 9, 20, 21].into());
    }
}
