//! The sends and polls of a stream workload. [`crate::stream`] has its subscriptions.
//!
//! At the end, each stream gets a last value, and is polled from 0 until that arrives.

use std::collections::HashMap;

use mvm_check_core::{
    checkers::DataModel,
    operations::{Event, Function, Kind, Value},
};

use super::{Contents, Keys, Model, Unexpected, Verb};
use crate::{
    generator::{Generator, Invocation},
    stream::{Item, Subscriptions, parse_offset, poll_argument, poll_start},
};

const SEND: Verb = Verb {
    function: Function::Append,
    name: "send",
};
pub(crate) const POLL: Verb = Verb {
    function: Function::Read,
    name: "poll",
};

pub(super) fn model() -> Model {
    let draw = |generator: &mut Generator, client| Some(generator.send_or_poll(client));
    Model {
        keys: Keys {
            fewest: 1,
            // A send hides nothing, and subscriptions must last through faults.
            are_sealed: false,
            // A client that goes round up to four sorts of change then meets the same sort again.
            age: |random| 12 << random.u32(0..=4),
            // Only sends count. This bounds the cost of a subscription from 0.
            ..Keys::of(2, 1000)
        },
        draw_read: Some(|generator, client| Some(generator.poll(client))),
        read: Some(|key| Invocation::new(POLL, Some(key), poll_argument(0, 0))),
        observe: Generator::record_stream_result,
        finals: |generator| match generator.supports(SEND) {
            true => generator.reads_of_all_keys(),
            false => Vec::new(),
        },
        contents: Contents::Stream,
        unexpected,
        has_sessions: true,
        ..Model::new(DataModel::Stream, &[(POLL, 1), (SEND, 3)], draw)
    }
}

fn unexpected(event: &Event) -> Unexpected<'_> {
    if event.function == SEND.function {
        let offset = event.value.as_list()?.first()?;
        return (*offset != Value::Nil && parse_offset(offset).is_none())
            .then_some((offset, "an offset must be an integer from 0, or null"));
    }
    let item = match &event.value {
        Value::Nil => return None,
        Value::List(items) => items.iter().find(|item| Item::parse(item).is_none())?,
        other => other,
    };
    let rule = r#"it must list [OFFSET, VALUE], {"gap": N} or {"progress": N}, with integers"#;
    Some((item, rule))
}

#[derive(Default)]
pub(crate) struct StreamState {
    subscriptions: Subscriptions,
    /// For each client, the place of the key that it polls, and the number of polls left there.
    focus: HashMap<usize, (usize, u32)>,
    /// The place of the key that gets a value, by the value modulo the age of the mix.
    places: HashMap<i64, usize>,
    /// Greater values were sent after all ordinary operations had completed.
    last_ordinary_value: Option<i64>,
}

impl Generator {
    pub(crate) fn is_stream(&self) -> bool {
        self.model.contents == Contents::Stream
    }

    /// Returns whether any poll has delivered an event.
    pub(crate) const fn has_delivered(&self) -> bool {
        self.streams.subscriptions.has_delivered
    }

    /// Returns a poll from the latest gap, if one is due after an outage.
    pub(crate) fn reread(&mut self, client: usize) -> Option<Invocation> {
        let (key, argument) = self.streams.subscriptions.reread(client)?;
        Some(Invocation::new(POLL, Some(key), argument))
    }

    fn send_or_poll(&mut self, client: usize) -> Invocation {
        if self.choose() == POLL.function {
            return self.poll(client);
        }
        let mut place = self.place();
        // A send can only overwrite or delete the aged data of its own stream.
        if let Some(turn) = self.values.checked_rem(self.mix.age.into()) {
            place = *self.streams.places.entry(turn).or_insert(place) % self.keys.len();
        }
        Invocation::new(SEND, Some(self.use_key_at(place)), self.new_value())
    }

    /// A client sometimes stays with one stream, so that its other subscription falls behind.
    fn poll(&mut self, client: usize) -> Invocation {
        let (place, left) = match self.streams.focus.get(&client).copied() {
            Some((place, left @ 1..)) if place < self.keys.len() => (place, left - 1),
            _ if self.random.u32(0..100) == 0 => (self.place(), self.random.u32(10..100)),
            _ => (self.place(), 0),
        };
        self.streams.focus.insert(client, (place, left));
        let key = self.keys[place].name.clone();
        let argument = self
            .streams
            .subscriptions
            .draw(client, &key, &mut self.random);
        Invocation::new(POLL, Some(key), argument)
    }

    fn record_stream_result(
        &mut self,
        client: usize,
        invocation: &Invocation,
        end: Kind,
        result: &Value,
    ) {
        let subscriptions = &mut self.streams.subscriptions;
        subscriptions.record_end(client, end, self.keys.iter().map(|key| key.name.clone()));
        let key = invocation.key.as_ref().unwrap_or(&Value::Nil);
        if invocation.verb() == POLL {
            subscriptions.record_poll(client, key, (end == Kind::Ok).then_some(result));
        } else {
            subscriptions.record_send(key, result);
        }
    }

    /// Returns the sends that precede the final operations; none for other workloads.
    pub(crate) fn final_sends(&self) -> Vec<Invocation> {
        let polls = if self.is_stream() {
            self.final_operations()
        } else {
            Vec::new()
        };
        polls.iter().map(last_send).collect()
    }

    /// Gives an attempt at a final operation of a stream its value or its subscription.
    pub(crate) fn assign_final(&mut self, client: usize, invocation: &mut Invocation) {
        let (true, Some(key)) = (self.is_stream(), &invocation.key) else {
            return;
        };
        self.streams.last_ordinary_value.get_or_insert(self.values);
        invocation.value = if invocation.verb() == POLL {
            self.streams
                .subscriptions
                .seek(client, key, poll_start(&invocation.value))
        } else {
            self.new_value()
        };
    }

    /// Returns the operations that must follow a successful final poll.
    pub(crate) fn after_final_poll(&self, poll: &Invocation, result: &Value) -> Vec<Invocation> {
        let ordinary = self.streams.last_ordinary_value.unwrap_or(i64::MAX);
        if Item::all(result)
            .any(|item| matches!(item, Item::Event { value, .. } if value > ordinary))
        {
            return Vec::new();
        }
        let from = Item::all(result)
            .map(Item::end)
            .fold(poll_start(&poll.value), i64::max);
        let mut next = vec![Invocation::new(
            POLL,
            poll.key.clone(),
            poll_argument(0, from),
        )];
        // The gap may cover the last value.
        if Item::all(result).any(|item| matches!(item, Item::Gap(_))) {
            next.push(last_send(poll));
        }
        next
    }
}

fn last_send(poll: &Invocation) -> Invocation {
    Invocation::new(SEND, poll.key.clone(), Value::Nil)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_send_goes_to_the_stream_with_its_aged_data() {
        let mut generator = Generator::new(DataModel::Stream, 1);
        generator.mix.age = 24;
        let sends = (0..200).map(|_| generator.draw(0).unwrap());
        let keys = Vec::from_iter(sends.filter(|it| !it.is_read()).map(|it| it.key));
        assert!(keys.starts_with(&keys[24..]) && !keys.starts_with(&keys[1..]));
    }
}
