//! Reads sends and polls: in our form, and as the micro-operations of Jepsen's Kafka workload.

use super::{
    Item, Poll, Sent, Stream,
    client::{Client, Context, partition},
};
use crate::{
    checkers::{CheckError, anomalies::ItemKind, hashing::QuickMap, text::short, vocabulary},
    operations::{Function, History, Operation, Outcome, Source, Value},
};

/// The error is the value that has the wrong form.
type Parsed<'a, T> = Result<T, &'a Value>;

pub(super) fn streams(history: &History) -> Result<Vec<Stream<'_>>, CheckError> {
    let mut parser = Parser::default();
    let context = Context {
        has_subscriptions: vocabulary::operation_names(history).contains("subscribe"),
        is_log: history.is_log,
    };
    let mut clients = QuickMap::default();
    for (operation, source) in history.operations.iter().zip(&history.sources) {
        let name = vocabulary::name(operation, source);
        let client = clients
            .entry(operation.process)
            .or_insert_with(|| Client::new(context));
        parser
            .add(operation, source, client)
            .map_err(|value| CheckError::Value {
                function: ["send", "poll"]
                    .into_iter()
                    .find(|known| *known == name)
                    .unwrap_or("txn"),
                event: operation.called,
                value: short(value),
            })?;
    }
    Ok(parser.streams)
}

#[derive(Default)]
struct Parser<'a> {
    streams: Vec<Stream<'a>>,
    places: QuickMap<Value, usize>,
}

impl<'a> Parser<'a> {
    fn add(
        &mut self,
        operation: &'a Operation,
        source: &Source,
        client: &mut Client,
    ) -> Parsed<'a, ()> {
        let Operation {
            key, given, answer, ..
        } = operation;
        let is_ok = operation.outcome == Outcome::Ok;
        match (operation.function, vocabulary::name(operation, source)) {
            (Function::Txn, _) => self.add_steps(operation, source, client)?,
            (_, "send") => {
                let place = self.place(key.clone(), key);
                self.streams[place]
                    .sends
                    .push(sent(operation, given, answer)?);
            }
            (_, "poll") if is_ok => {
                let place = self.place(key.clone(), key);
                self.streams[place].polls.push(Poll {
                    operation,
                    subscription: given.get("subscription"),
                    from: Some(given.get("from").and_then(offset).ok_or(given)?),
                    expected: None,
                    follows_seek: false,
                    items: items(answer)?,
                });
            }
            (_, name @ ("assign" | "subscribe" | "crash")) => {
                client.reassign(name, operation, source)
            }
            _ => {}
        }
        client.complete(operation.outcome);
        Ok(())
    }

    fn add_steps(
        &mut self,
        operation: &'a Operation,
        source: &Source,
        client: &mut Client,
    ) -> Parsed<'a, ()> {
        let is_ok = operation.outcome == Outcome::Ok;
        let steps = operation.given.as_list().unwrap_or_default();
        let results = if is_ok {
            &operation.answer
        } else {
            &operation.given
        };
        let results = results
            .as_list()
            .filter(|list| list.len() == steps.len())
            .ok_or(results)?;
        for (step, result) in steps.iter().zip(results) {
            match (step.as_list().ok_or(step)?, result.as_list().ok_or(result)?) {
                ([_, key, value], [_, same, answer]) if key == same => {
                    self.add_send(key, sent(operation, value, answer)?, client);
                }
                ([_] | [_, _], [_, Value::Map(polled)]) if is_ok => {
                    for (key, events) in polled {
                        let polls = client.poll(operation, source, key, &items(events)?);
                        self.stream(key).polls.extend(polls);
                    }
                }
                // In an old Maelstrom's history.edn, the final polls lack their results.
                ([_] | [_, _], [_]) => client.doubt_positions(),
                ([_] | [_, _], [_, Value::Nil | Value::Map(_)]) => {}
                _ => return Err(result),
            }
        }
        if !is_ok {
            self.add_tentative_results(operation, source, client);
        }
        Ok(())
    }

    /// Adds the results of an unsuccessful operation, whose completion may have any form.
    fn add_tentative_results(
        &mut self,
        operation: &'a Operation,
        source: &Source,
        client: &mut Client,
    ) {
        let results = operation.answer.as_list().unwrap_or_default();
        for result in results.iter().filter_map(Value::as_list) {
            if let [_, Value::Map(polled)] = result {
                for (key, events) in polled {
                    let polls =
                        client.poll(operation, source, key, &items(events).unwrap_or_default());
                    self.stream(key).tentative_polls.extend(polls);
                }
            } else if let [_, key, answer] = result
                && let Some(event) = item(answer)
            {
                let sends = self.stream(key).sends.iter_mut().rev();
                let mut own = sends.take_while(|sent| sent.operation.called == operation.called);
                if let Some(sent) = own.find(|sent| sent.value == event.value) {
                    sent.tentative_offset = Some(event.offset);
                }
            }
        }
    }

    fn add_send(&mut self, key: &'a Value, mut sent: Sent<'a>, client: &mut Client) {
        let sends = &mut self.stream(key).sends;
        sent.previous = match sent.operation.outcome {
            Outcome::Ok | Outcome::Info => client.send(key, sends.len()),
            Outcome::Fail => (sends.len().checked_sub(1))
                .filter(|last| sends[*last].operation.called == sent.operation.called),
        };
        sends.push(sent);
    }

    fn stream(&mut self, key: &'a Value) -> &mut Stream<'a> {
        let place = self.place(Value::text(partition(key)), key);
        &mut self.streams[place]
    }

    fn place(&mut self, identity: Value, key: &'a Value) -> usize {
        *self.places.entry(identity).or_insert_with(|| {
            self.streams.push(Stream {
                key,
                sends: Vec::new(),
                polls: Vec::new(),
                tentative_polls: Vec::new(),
            });
            self.streams.len() - 1
        })
    }
}

fn sent<'a>(operation: &'a Operation, value: &'a Value, answer: &'a Value) -> Parsed<'a, Sent<'a>> {
    let offset = match answer.as_list() {
        // A transaction that got an offset may still have been aborted.
        _ if operation.outcome != Outcome::Ok => None,
        _ if answer == value || *answer == Value::Nil => None,
        Some([Value::Nil, same]) if same == value => None,
        Some([number, same]) if same == value => Some(offset(number).ok_or(answer)?),
        _ => return Err(answer),
    };
    Ok(Sent {
        operation,
        value,
        offset,
        tentative_offset: None,
        previous: None,
    })
}

fn items(list: &Value) -> Parsed<'_, Vec<Item<'_>>> {
    match list {
        Value::Nil => Ok(Vec::new()),
        Value::List(list) => list.iter().map(|one| item(one).ok_or(one)).collect(),
        _ => Err(list),
    }
}

fn item(item: &Value) -> Option<Item<'_>> {
    let (kind, number, value) = match (item.as_list(), item.get("gap"), item.get("progress")) {
        (Some([number, value]), ..) => (ItemKind::Event, number, value),
        (_, Some(number), None) => (ItemKind::Gap, number, &Value::Nil),
        (_, None, Some(number)) => (ItemKind::Progress, number, &Value::Nil),
        _ => return None,
    };
    Some(Item {
        kind,
        offset: offset(number)?,
        value,
    })
}

fn offset(number: &Value) -> Option<u64> {
    number.as_int()?.try_into().ok()
}
