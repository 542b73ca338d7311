//! The etcd client. It uses gRPC, as etcd's own clients do.
//!
//! Transactions read all their keys at one moment, and write if none of them was written meanwhile.

mod connection;
pub(super) mod faults;
mod grpc;
mod messages;
mod protobuf;
mod stream;
#[cfg(test)]
mod tests;

use mvm_check_core::checkers::DataModel;
use mvm_topology::Reads;
use serde_json::{Value, json};

use self::{
    connection::Connection,
    grpc::{DENIED, LEARNER_ERROR},
    messages::{Condition, STATUS, below, field, local, one, put, revision, then, then_put},
    protobuf::{Message, integer},
    stream::Streams,
};
use super::{
    Client, ClientError, MARKER_POLL_INTERVAL,
    deadline::Deadline,
    done_if,
    leader_finder::{ClusterView, Leader, LeaderFinder, LeaderProbe, PROBE_TIMEOUT},
    new_marker, not_replicated, or_initial, text,
};
use crate::{
    generator::BALANCE,
    protocol::{self, Answer, Call, ClientConfig},
};

/// The lease of a lock, after which a lost holder no longer blocks others.
const LOCK_SECONDS: u64 = 10;

pub(super) struct Etcd {
    /// The server of the client's machine, which passes requests on to the leader.
    server: Connection,
    leader_finder: LeaderFinder<StatusProbe>,
    /// The deadline of the current operation.
    deadline: Deadline,
    config: ClientConfig,
    /// The revision at which the lock was acquired. The release compares it.
    held: Option<u64>,
    streams: Option<Streams>,
}

/// A key as it was read.
struct VersionedKey {
    key: String,
    value: Value,
    /// The revision of the last write; 0 if there was none.
    revision: u64,
}

impl Client for Etcd {
    fn new(config: ClientConfig) -> Etcd {
        Etcd {
            server: Connection::new(&config.address, &config),
            leader_finder: LeaderFinder::new(&config),
            deadline: Deadline::after(PROBE_TIMEOUT),
            config,
            held: None,
            streams: None,
        }
    }

    async fn call(&mut self, call: &Call, deadline: Deadline) -> Result<Answer, ClientError> {
        self.deadline = deadline;
        let key = text(&call.key);
        match call.f.as_str() {
            protocol::OPEN => match self.ask(STATUS, &[]).await {
                // Some releases of 3.5 and 3.6 show their status only to root.
                Err(error) if !error.to_string().contains(DENIED) => Err(error),
                _ => Ok(Answer::ok(Value::Null)),
            },
            protocol::SETUP => self.set_up().await,
            protocol::READY => self.ready().await,
            protocol::WRITE_MARKER => write_marker(&mut self.server, deadline)
                .await
                .map(Answer::ok),
            protocol::FIND_MARKER => Ok(Answer::ok(self.has_committed(key).await?.into())),
            protocol::LEADER => Ok(Answer::ok(json!(self.leader_finder.leader().await))),
            protocol::FAULTS => Ok(Answer::ok(faults::declared())),
            protocol::STEP => self.step(key, &call.value).await,
            protocol::STORE => self.write(key, text(&call.value)).await,
            protocol::FETCH => self.fetch(key).await.map(Answer::ok),
            "send" => {
                let sent = stream::send(&mut self.server, call, deadline);
                sent.await.map(Answer::ok)
            }
            "poll" => self.poll(key, &call.value).await.map(Answer::ok),
            "read" | "get" => self.read(key).await,
            "write" | "put" => self.write(key, &call.value).await,
            "cas" => {
                let is_old = Condition::Value(call.value[0].to_string()).on(key);
                self.commit(&[is_old, then_put(key, &call.value[1])]).await
            }
            "add" if self.config.kind == DataModel::Counter => {
                let amount = call.value.as_i64().unwrap_or(0);
                let sum = |old: &Value| json!(old.as_i64().unwrap_or(0).saturating_add(amount));
                self.update(key, sum).await
            }
            "add" => self.write(&format!("{key}/{}", call.value), "").await,
            "append" => {
                let joined = |old: &Value| json!([text(old), text(&call.value)].concat());
                self.update(key, joined).await
            }
            // Each write has a revision of its own.
            "generate" => {
                let written = self.ask("KV/Put", &put("ids", "")).await?;
                Ok(Answer::ok(revision(&written)?.into()))
            }
            "txn" => self.transaction(&call.value).await,
            "transfer" => self.transfer(&call.value).await,
            "acquire" => self.acquire(key).await,
            "release" if self.config.kind == DataModel::Mutex => self.delete(key).await,
            "release" => self.release(key).await,
            _ => Ok(Answer::fail(protocol::UNSUPPORTED)),
        }
    }

    fn node(&self) -> Option<&str> {
        Some(&self.config.node)
    }
}

/// A connection for the status of a server.
struct StatusProbe(Connection);

impl LeaderProbe for StatusProbe {
    async fn connect(address: &str, config: &ClientConfig) -> Result<StatusProbe, ClientError> {
        Ok(StatusProbe(Connection::new(address, config)))
    }

    async fn view(&mut self) -> Result<ClusterView, ClientError> {
        let deadline = Deadline::after(PROBE_TIMEOUT);
        let status = self.0.ask(STATUS, &[], deadline).await?;
        let id = status.message(field::HEADER)?.integer(field::HEADER_MEMBER);
        let leader = status.integer(field::STATUS_LEADER);
        Ok(ClusterView {
            id: Some(id.to_string()),
            leader: (leader != 0).then(|| Leader::Id(leader.to_string())),
            term: status.integer(field::STATUS_TERM),
        })
    }
}

/// Returns the marker's key, which is outside of all sets and streams.
async fn write_marker(server: &mut Connection, deadline: Deadline) -> Result<Value, ClientError> {
    let key = new_marker().key;
    server.ask("KV/Put", &put(text(&key), ""), deadline).await?;
    Ok(key)
}

impl Etcd {
    async fn ask(&mut self, method: &str, request: &[u8]) -> Result<Message, ClientError> {
        self.server.ask(method, request, self.deadline).await
    }

    async fn write(&mut self, key: &str, value: impl ToString) -> Result<Answer, ClientError> {
        self.ask("KV/Put", &put(key, value)).await?;
        Ok(Answer::ok(Value::Null))
    }

    async fn pairs(&mut self, read: &[u8]) -> Result<Vec<Message>, ClientError> {
        let response = self.ask("KV/Range", read).await?;
        response.messages(field::RANGE_PAIRS)
    }

    /// Whether a linearizable read finds a key; `None` at a learner.
    async fn has_committed(&mut self, key: &str) -> Result<Option<bool>, ClientError> {
        match self.pairs(&one(key)).await {
            Err(ClientError::NotDone(why)) if why.contains(LEARNER_ERROR) => Ok(None),
            pairs => Ok(Some(!pairs?.is_empty())),
        }
    }

    /// A voter serves a linearizable read when it has applied all that was committed. A learner
    /// must get a new write of the leader.
    async fn ready(&mut self) -> Result<Answer, ClientError> {
        if self.has_committed("k0").await?.is_none() {
            let (_, mut leader) = self.leader_finder.connect_to_leader().await?;
            let marker = write_marker(&mut leader.0, self.deadline).await?;
            while self.fetch(text(&marker)).await?.is_null() {
                self.deadline.sleep(MARKER_POLL_INTERVAL).await;
                if self.deadline.has_passed() {
                    return Ok(not_replicated(&self.config));
                }
            }
        }
        Ok(Answer::ok(Value::Null))
    }

    async fn set_up(&mut self) -> Result<Answer, ClientError> {
        let accounts = self.config.accounts.iter();
        let keys: Vec<String> = accounts.map(|name| format!("accounts/{name}")).collect();
        if !keys.is_empty() {
            // An earlier attempt with an unknown outcome may take effect after transfers began.
            let fill = |key: &String| [Condition::Created(0).on(key), then_put(key, BALANCE)];
            let parts = Vec::from_iter(keys.iter().flat_map(fill));
            self.commit(&parts).await?;
        }
        // Also without accounts, a refused login must show here.
        self.ready().await
    }

    async fn read(&mut self, key: &str) -> Result<Answer, ClientError> {
        let mut read = match self.config.kind {
            DataModel::Set => below(key),
            DataModel::Bank => below("accounts"),
            _ => one(key),
        };
        if self.config.reads == Reads::Local {
            read = local(read);
        }
        let pairs = self.pairs(&read).await?;
        let mut found = pairs.iter().map(|pair| {
            let key = pair.text(field::KEY);
            let (_, name) = key.split_once('/').unwrap_or_default();
            (name.to_owned(), parsed(&pair.text(field::PAIR_VALUE)))
        });
        Ok(Answer::ok(match self.config.kind {
            DataModel::Set => found.map(|(name, _)| parsed(&name)).collect(),
            DataModel::Bank => Value::Object(found.collect()),
            kind => or_initial(found.next().unwrap_or_default().1, kind),
        }))
    }

    /// Reads a string from the copy of the client's own server.
    async fn fetch(&mut self, key: &str) -> Result<Value, ClientError> {
        let pair = self.pairs(&local(one(key))).await?.pop();
        Ok(pair.map(|pair| pair.text(field::PAIR_VALUE)).into())
    }

    async fn poll(&mut self, key: &str, request: &Value) -> Result<Value, ClientError> {
        let deadline = self.deadline;
        let mut streams = deadline.connect(self.take_streams()).await?;
        let result = streams.poll(key, request, deadline).await;
        // Watches outlast a pause of their server, as those of etcd's own client do.
        if result.is_ok() || deadline.has_passed() {
            self.streams = Some(streams);
        }
        result
    }

    async fn take_streams(&mut self) -> Result<Streams, ClientError> {
        if let Some(mut streams) = self.streams.take()
            && !streams.is_closed()
        {
            return Ok(streams);
        }
        if self.config.password.is_some() {
            // This renews the token if needed.
            self.fetch("k0").await?;
        }
        Streams::open(&self.config, self.server.token.clone()).await
    }

    /// Reads keys at one moment.
    async fn find(&mut self, keys: &[String]) -> Result<Vec<VersionedKey>, ClientError> {
        let read = |key: &String| then(field::OPERATION_RANGE, one(key));
        let reads = Vec::from_iter(keys.iter().flat_map(read));
        let response = self.ask("KV/Txn", &reads).await?;
        let responses = response.messages(field::TXN_RESPONSES)?;
        if responses.len() != keys.len() {
            return Err(ClientError::unknown("the response is incomplete"));
        }
        let found = keys.iter().zip(responses).map(|(key, response)| {
            let range = response.message(field::OPERATION_RANGE)?;
            let pair = range.message(field::RANGE_PAIRS)?;
            Ok(VersionedKey {
                key: key.clone(),
                value: parsed(&pair.text(field::PAIR_VALUE)),
                revision: pair.integer(field::PAIR_MOD_REVISION),
            })
        });
        found.collect()
    }

    /// Returns the revision of a transaction, or [`Answer::no`] if a condition does not hold.
    async fn commit(&mut self, parts: &[Vec<u8>]) -> Result<Answer, ClientError> {
        let response = self.ask("KV/Txn", &parts.concat()).await?;
        Ok(match response.integer(field::TXN_SUCCEEDED) {
            0 => Answer::no(),
            _ => Answer::ok(revision(&response)?.into()),
        })
    }

    async fn commit_unless_written(
        &mut self,
        found: &[VersionedKey],
        mut parts: Vec<Vec<u8>>,
    ) -> Result<Answer, ClientError> {
        let is_unchanged = |it: &VersionedKey| Condition::Modified(it.revision).on(&it.key);
        parts.extend(found.iter().map(is_unchanged));
        self.commit(&parts).await
    }

    async fn transaction(&mut self, parts: &Value) -> Result<Answer, ClientError> {
        let mut parts = parts.as_array().cloned().unwrap_or_default();
        let mut keys: Vec<String> = parts.iter().map(|part| text(&part[1]).to_owned()).collect();
        keys.sort();
        keys.dedup();
        let mut found = self.find(&keys).await.map_err(ClientError::of_read)?;
        let mut written = Vec::new();
        for part in &mut parts {
            let key = text(&part[1]).to_owned();
            let Some(found) = found.iter_mut().find(|found| found.key == key) else {
                continue;
            };
            if found.value.is_null() && self.config.kind == DataModel::Append {
                found.value = json!([]);
            }
            match (text(&part[0]), &mut found.value) {
                ("r", value) => {
                    part[2] = value.clone();
                    continue;
                }
                ("w", value) => *value = part[2].clone(),
                ("append", Value::Array(list)) => list.push(part[2].clone()),
                _ => return Ok(Answer::fail(format!("cannot apply {part}"))),
            }
            written.push(key);
        }
        if !written.is_empty() {
            let changed = found.iter().filter(|found| written.contains(&found.key));
            let changes = changed.map(|it| then_put(&it.key, &it.value)).collect();
            let committed = self.commit_unless_written(&found, changes).await?;
            if committed.end != protocol::Completion::Ok {
                return Ok(committed);
            }
        }
        Ok(Answer::ok(parts.into()))
    }

    /// Changes a value. etcd has no such request, so this is a transaction, and may be in conflict.
    async fn update(
        &mut self,
        key: &str,
        changed: impl FnOnce(&Value) -> Value,
    ) -> Result<Answer, ClientError> {
        let found = self
            .find(&[key.to_owned()])
            .await
            .map_err(ClientError::of_read)?;
        let change = then_put(key, changed(&found[0].value));
        let answer = self.commit_unless_written(&found, vec![change]).await?;
        Ok(Answer {
            value: Value::Null,
            ..answer
        })
    }

    async fn transfer(&mut self, transfer: &Value) -> Result<Answer, ClientError> {
        let keys = ["from", "to"].map(|side| format!("accounts/{}", text(&transfer[side])));
        let found = self.find(&keys).await.map_err(ClientError::of_read)?;
        let [Some(from), Some(to), Some(amount)] =
            [&found[0].value, &found[1].value, &transfer["amount"]].map(Value::as_i64)
        else {
            return Err(ClientError::Missing("an account".to_owned()));
        };
        if from < amount {
            return Ok(Answer::no());
        }
        let changes = vec![
            then_put(&keys[0], from - amount),
            then_put(&keys[1], to + amount),
        ];
        self.commit_unless_written(&found, changes).await
    }

    async fn acquire(&mut self, key: &str) -> Result<Answer, ClientError> {
        let mut put = put(key, "");
        if self.config.kind == DataModel::Lock {
            let lease = integer(field::LEASE_SECONDS, LOCK_SECONDS);
            let granted = self.ask("Lease/LeaseGrant", &lease).await;
            let granted = granted.map_err(ClientError::of_read)?;
            put.extend(integer(field::PUT_LEASE, granted.integer(field::LEASE_ID)));
        }
        let put = then(field::OPERATION_PUT, put);
        let answer = self.commit(&[Condition::Created(0).on(key), put]).await?;
        self.held = answer.value.as_u64().or(self.held);
        Ok(answer)
    }

    /// Releases a mutex, whichever client holds it.
    async fn delete(&mut self, key: &str) -> Result<Answer, ClientError> {
        let response = self.ask("KV/DeleteRange", &one(key)).await?;
        Ok(done_if(response.integer(field::DELETE_COUNT) == 1))
    }

    async fn release(&mut self, key: &str) -> Result<Answer, ClientError> {
        let Some(revision) = self.held else {
            return Ok(Answer::no());
        };
        let is_held = Condition::Created(revision).on(key);
        let delete = then(field::OPERATION_DELETE, one(key));
        // After an error, the lock may still be held.
        let answer = self.commit(&[is_held, delete]).await?;
        self.held = None;
        Ok(answer)
    }
}

/// Parses a stored value; null if there is none.
fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or(Value::Null)
}
