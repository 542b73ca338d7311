//! The kind `stream`: a stream is the changes of the keys with a prefix, an offset is a revision,
//! and a subscription is a watch.

use std::{collections::VecDeque, time::Duration};

use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use super::{
    connection::Connection,
    grpc::{Channel, Rpc},
    messages::{Condition, below, field, local, one, put, revision, then_put},
    protobuf::{Message, bytes, integer},
};
use crate::{
    clients::{ClientError, deadline::Deadline, text},
    protocol::{Call, ClientConfig},
};

const POLL_WAIT: Duration = Duration::from_millis(500);
/// A paused server looks like a stream without events, so after this time it must answer a read.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// Workloads move on to new keys without notice, so the watch with the oldest poll is closed.
const WATCHES_MAX: usize = 16;
/// The value of a key that is written only to be deleted.
const MARKER: &str = "marker";
/// The number of sends between the creation and the deletion of a key, unless an episode draws it.
const USUAL_AGE: u32 = 48;

/// Causes one event, whose sort depends on the value, and returns its revision.
pub(super) async fn send(
    server: &mut Connection,
    call: &Call,
    deadline: Deadline,
) -> Result<Value, ClientError> {
    let (key, value) = (text(&call.key), &call.value);
    let age = u64::from(if call.age == 0 { USUAL_AGE } else { call.age });
    let (own_key, number) = (format!("{key}/{value}"), value.as_u64().unwrap_or(0));
    let (method, request) = match number % 3 {
        0 => ("KV/Put", put(&format!("{key}/latest"), value)),
        1 => {
            // Keys that stayed for good would make each compaction slower than the last.
            let aged = then_put(&format!("{key}/aged-{}", number % age), value);
            ("KV/Txn", [then_put("unwatched", value), aged].concat())
        }
        _ => {
            // The event of a deletion has only its key to name the value. Values count up, so this
            // creates the key of a later deletion, and its own key unless an earlier send has.
            let mut create = Condition::Created(0).on(&own_key);
            create.extend(then_put(&own_key, MARKER));
            if age >= 3 {
                let later = format!("{key}/{}", number.saturating_add(age - age % 3));
                let later = bytes(field::OPERATION_PUT, put(&later, MARKER));
                create.extend(bytes(field::TXN_SUCCESS, &later));
                create.extend(bytes(field::TXN_FAILURE, &later));
            }
            let created = server.ask("KV/Txn", &create, deadline).await;
            created.map_err(ClientError::of_read)?;
            ("KV/DeleteRange", one(&own_key))
        }
    };
    let response = server.ask(method, &request, deadline).await?;
    if method == "KV/DeleteRange" && response.integer(field::DELETE_COUNT) == 0 {
        // The key was acknowledged and is gone, so its deletion is due at some revision. If
        // watches lack it, the server has lost the write.
        return Ok(Value::Null);
    }
    Ok(revision(&response)?.into())
}

/// A connection and its watches.
pub(super) struct Streams {
    channel: Channel,
    /// In the order of their last polls.
    watches: VecDeque<Watch>,
    last_response: Instant,
    requests_progress: bool,
}

struct Watch {
    key: String,
    subscription: Value,
    rpc: Rpc,
}

impl Streams {
    pub(super) async fn open(
        config: &ClientConfig,
        token: Option<String>,
    ) -> Result<Streams, ClientError> {
        let mut streams = Streams {
            channel: Channel::open(&config.address, token).await?,
            watches: VecDeque::new(),
            last_response: Instant::now(),
            requests_progress: config.request_progress.unwrap_or(true),
        };
        streams.probe().await?;
        Ok(streams)
    }

    pub(super) fn is_closed(&mut self) -> bool {
        self.channel.is_closed()
    }

    /// Returns what the watch of a subscription has received since its last poll.
    pub(super) async fn poll(
        &mut self,
        key: &str,
        request: &Value,
        deadline: Deadline,
    ) -> Result<Value, ClientError> {
        let mut watch = deadline.request(self.take_watch(key, request)).await?;
        if self.requests_progress && fastrand::u8(..4) == 0 {
            // If the call has ended, receiving reports that after the remaining events.
            let _ = watch.rpc.send(&bytes(field::REQUEST_PROGRESS, ""));
        }
        let mut items = Vec::new();
        match watch.receive(&mut items).await {
            Ok(()) => self.watches.push_back(watch),
            Err(error) if items.is_empty() => return Err(error),
            // The next poll opens another watch.
            Err(_) => {}
        }
        if !items.is_empty() {
            self.last_response = Instant::now();
        } else if self.last_response.elapsed() > SILENCE_MAX {
            deadline.request(self.probe()).await?;
        }
        Ok(items.into())
    }

    async fn take_watch(&mut self, key: &str, request: &Value) -> Result<Watch, ClientError> {
        let subscription = request["subscription"].clone();
        let index = self.watches.iter().position(|watch| watch.key == key);
        if let Some(watch) = index.and_then(|index| self.watches.remove(index))
            && watch.subscription == subscription
        {
            return Ok(watch);
        }
        if self.watches.len() >= WATCHES_MAX {
            self.watches.pop_front();
        }
        // To etcd, revision 0 means the present.
        let from = request["from"].as_u64().unwrap_or(0).max(1);
        let create = [
            below(key),
            integer(field::CREATE_START_REVISION, from),
            integer(field::CREATE_PROGRESS_NOTIFY, 1),
        ];
        let create = bytes(field::REQUEST_CREATE, create.concat());
        let rpc = self.channel.streaming("Watch/Watch", &create).await?;
        Ok(Watch {
            key: key.to_owned(),
            subscription,
            rpc,
        })
    }

    /// Sends a read that needs no other server.
    async fn probe(&mut self) -> Result<(), ClientError> {
        self.channel.unary("KV/Range", &local(one("k0"))).await?;
        self.last_response = Instant::now();
        Ok(())
    }
}

impl Watch {
    /// Waits for an item, and adds all that have arrived. After an error, the watch has ended.
    async fn receive(&mut self, items: &mut Vec<Value>) -> Result<(), ClientError> {
        let mut end = Instant::now() + POLL_WAIT;
        while let Ok(response) = timeout_at(end, self.rpc.receive()).await {
            add_items(&response?, items)?;
            if !items.is_empty() {
                end = end.min(Instant::now());
            }
        }
        Ok(())
    }
}

/// Adds the items of a watch's response, and fails if that is the last response.
fn add_items(response: &[u8], items: &mut Vec<Value>) -> Result<(), ClientError> {
    let response = Message::parse(response)?;
    let events = response.repeated(field::WATCH_EVENTS);
    for event in &events {
        items.extend(item(&Message::parse(event)?)?);
    }
    let compacted = response.integer(field::WATCH_COMPACT_REVISION);
    if compacted != 0 {
        items.push(json!({ "gap": compacted }));
    }
    if compacted != 0 || response.integer(field::WATCH_CANCELED) != 0 {
        let reason = response.text(field::WATCH_CANCEL_REASON);
        return Err(ClientError::NotDone(format!("the watch ended: {reason}")));
    }
    // In any other response, the header's revision may be ahead of the watch.
    if events.is_empty() && response.integer(field::WATCH_CREATED) == 0 {
        let progress = revision(&response)?;
        items.push(json!({ "progress": progress }));
    }
    Ok(())
}

/// The offset and value of an event; `None` for a marker.
fn item(event: &Message) -> Result<Option<Value>, ClientError> {
    let pair = event.message(field::EVENT_PAIR)?;
    let (key, value) = (pair.text(field::KEY), pair.text(field::PAIR_VALUE));
    let text = match event.integer(field::EVENT_IS_DELETE) {
        0 if value == MARKER => return Ok(None),
        0 => value.as_str(),
        _ => key.rsplit('/').next().unwrap_or_default(),
    };
    let value = serde_json::from_str(text).unwrap_or_else(|_| Value::from(text));
    Ok(Some(json!([pair.integer(field::PAIR_MOD_REVISION), value])))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The responses are those of etcd 3.4.23, with shorter headers.
    #[test]
    fn items_keep_the_order_and_the_repeats_of_the_server() {
        let created = b"\x0a\x02\x18\x04\x18\x01";
        let progress = b"\x0a\x02\x18\x04\x10\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01";
        let events = b"\x0a\x02\x18\x04\
            \x5a\x10\x12\x0e\x0a\x03k/7\x10\x02\x18\x02\x20\x01\x2a\x017\
            \x5a\x15\x12\x13\x0a\x03k/8\x10\x03\x18\x03\x20\x01\x2a\x06marker\
            \x5a\x0b\x08\x01\x12\x07\x0a\x03k/8\x18\x04";
        let (cancelled, compacted) = (b"\x0a\x00\x20\x01", b"\x0a\x00\x20\x01\x28\x04");
        let mut items = Vec::new();
        let responses: [&[u8]; 4] = [created, progress, events, events];
        for response in responses {
            add_items(response, &mut items).unwrap();
        }
        add_items(cancelled, &mut items).unwrap_err();
        add_items(compacted, &mut items).unwrap_err();
        let expected = json!([{ "progress": 4 }, [2, 7], [4, 8], [2, 7], [4, 8], { "gap": 4 }]);
        assert_eq!(Value::from(items), expected);
    }
}
