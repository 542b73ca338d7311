//! A simulated stream with concurrent clients, whose results can be falsified.

use fastrand::Rng;

use super::*;
use crate::operations::{Builder, Event, Kind, Value, push_named};

const CLIENTS: usize = 3;

pub(super) struct System {
    random: Rng,
    at_least_once: bool,
    /// The probability of each wrong step.
    faults: f64,
    /// Offsets and values.
    log: Vec<(i64, i64)>,
    end: i64,
    sent: i64,
    /// Values that may still be appended.
    delayed: Vec<i64>,
}

impl System {
    pub(super) fn new(seed: u64, at_least_once: bool, faults: f64) -> System {
        System {
            random: Rng::with_seed(seed),
            at_least_once,
            faults,
            log: Vec::new(),
            end: 0,
            sent: 0,
            delayed: Vec::new(),
        }
    }

    /// Each step invokes, applies or completes an operation. The last ones stay open.
    pub(super) fn run(mut self, steps: usize) -> History {
        let mut builder = Builder::default();
        let mut open: [Option<Event>; CLIENTS] = Default::default();
        let mut push = |event: Event| {
            let is_poll = event.function == Function::Read;
            push_named(&mut builder, event, if is_poll { "poll" } else { "send" }).unwrap();
        };
        for _ in 0..steps {
            let client = self.random.usize(..CLIENTS);
            match open[client].take() {
                None => push(open[client].insert(self.invoke(client)).clone()),
                Some(event) if event.kind == Kind::Invoke => {
                    let (kind, value) = match event.value.get("from") {
                        Some(from) => (Kind::Ok, self.poll(from.as_int().unwrap())),
                        None => self.send(event.value.as_int().unwrap()),
                    };
                    open[client] = Some(Event {
                        kind,
                        value,
                        ..event
                    });
                }
                Some(completion) => push(completion),
            }
            if self.random.u8(..6) == 0
                && let Some(value) = self.delayed.pop()
            {
                self.append(value);
            }
        }
        builder.finish()
    }

    fn invoke(&mut self, client: usize) -> Event {
        let (function, value) = if self.random.bool() {
            self.sent += 1;
            (Function::Append, Value::Int(self.sent))
        } else {
            (
                Function::Read,
                field("from", self.random.i64(-2..=self.end + 1).max(0)),
            )
        };
        Event {
            index: 0,
            time: 0,
            process: client as u64,
            kind: Kind::Invoke,
            function,
            key: Some(Value::text("k")),
            value,
            node: None,
            error: None,
        }
    }

    fn send(&mut self, value: i64) -> (Kind, Value) {
        let kind = match self.random.u8(..8) {
            0 => Kind::Fail,
            1 => Kind::Info,
            _ => Kind::Ok,
        };
        let repeats = kind == Kind::Ok && self.at_least_once && self.random.bool();
        if kind == Kind::Info || repeats || self.errs() {
            self.delayed.push(value);
        }
        if kind != Kind::Ok || self.errs() {
            return (kind, Value::Int(value));
        }
        let offset = self.append(value);
        match self.random.u8(..4) {
            0 => (kind, Value::Int(value)),
            _ => (kind, self.event(offset, value)),
        }
    }

    fn append(&mut self, value: i64) -> i64 {
        self.end += self.random.i64(1..=2);
        self.log.push((self.end - 1, value));
        self.end - 1
    }

    fn poll(&mut self, mut next: i64) -> Value {
        let mut items = Vec::new();
        for _ in 0..self.random.u8(..6) {
            next = self.falsified(next);
            let place = self.log.partition_point(|(offset, _)| *offset < next);
            match (self.random.u8(..8), self.log.get(place).copied()) {
                (0, _) => {
                    let gap = self.random.i64(0..=self.end);
                    next = next.max(gap);
                    items.push(field("gap", self.falsified(gap)));
                }
                (1 | 2, event) => {
                    let end = event.map_or(self.end, |(offset, _)| offset);
                    items.extend((end > 0).then(|| field("progress", self.falsified(end - 1))));
                }
                (3, _) if self.at_least_once => next = self.random.i64(0..=next),
                (_, Some((offset, value))) => {
                    items.push(self.event(offset, value));
                    next = offset + 1;
                }
                (_, None) => {}
            }
        }
        Value::list(items)
    }

    fn event(&mut self, offset: i64, value: i64) -> Value {
        Value::list([self.falsified(offset), value].map(Value::Int))
    }

    fn falsified(&mut self, offset: i64) -> i64 {
        match self.errs() {
            true => (offset + self.random.i64(-3..=3)).max(0),
            false => offset,
        }
    }

    fn errs(&mut self) -> bool {
        self.random.f64() < self.faults
    }
}

fn field(name: &str, number: i64) -> Value {
    Value::Map([(Value::text(name), Value::Int(number))].into())
}

#[test]
fn a_long_history_is_valid_unless_it_has_faults() {
    for (at_least_once, faults, expected) in [
        (false, 0.0, Validity::Valid),
        (true, 0.0, Validity::Valid),
        (false, 0.01, Validity::Invalid),
    ] {
        let history = System::new(1, at_least_once, faults).run(30_000);
        let analysis = checked(&history, &settings(Level::Linearizable, at_least_once)).unwrap();
        assert_eq!(analysis.validity(), expected, "{analysis}");
    }
}
