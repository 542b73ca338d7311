//! The etcd client. It uses the JSON gateway on each server's client port, and gRPC for streams.
//!
//! Transactions read all their keys at one moment, and write if none of them was written meanwhile.

pub(super) mod faults;
mod gateway;
mod grpc;
mod protobuf;
mod stream;
#[cfg(test)]
mod tests;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use mvm_check_core::checkers::DataModel;
use mvm_topology::Reads;
use serde_json::{Map, Value, json};

use self::{gateway::Gateway, stream::Streams};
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

const STATUS_PATH: &str = "/v3/maintenance/status";
/// A part of the error with which a learner refuses all but local reads.
const LEARNER_ERROR: &str = "rpc not supported for learner";
/// The lease of a lock, after which a lost holder no longer blocks others.
const LOCK_SECONDS: u32 = 10;

pub(super) struct Etcd {
    /// The server of the client's machine, which passes requests on to the leader.
    gateway: Gateway,
    leader_finder: LeaderFinder<StatusProbe>,
    /// The deadline of the current operation.
    deadline: Deadline,
    config: ClientConfig,
    /// The revision at which the lock was acquired. The release compares it.
    held: Option<String>,
    streams: Option<Streams>,
}

/// A key as it was read.
struct VersionedKey {
    key: String,
    value: Value,
    /// The revision of the last write; 0 if there was none.
    revision: String,
}

fn encoded(text: &str) -> String {
    STANDARD.encode(text)
}

fn decoded(value: &Value) -> Vec<u8> {
    STANDARD.decode(text(value)).unwrap_or_default()
}

impl Client for Etcd {
    fn new(config: ClientConfig) -> Etcd {
        Etcd {
            gateway: Gateway::new(&config.address, &config),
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
            protocol::OPEN => {
                self.ask(STATUS_PATH, &json!({})).await?;
                Ok(Answer::ok(Value::Null))
            }
            protocol::SETUP => self.set_up().await,
            protocol::READY => self.ready().await,
            protocol::WRITE_MARKER => write_marker(&mut self.gateway, deadline)
                .await
                .map(Answer::ok),
            protocol::FIND_MARKER => Ok(Answer::ok(self.has_committed(key).await?.into())),
            protocol::LEADER => Ok(Answer::ok(json!(self.leader_finder.leader().await))),
            protocol::FAULTS => Ok(Answer::ok(faults::declared())),
            protocol::STEP => self.step(key, &call.value).await,
            protocol::STORE => {
                let body = json!({ "key": encoded(key), "value": encoded(text(&call.value)) });
                self.ask("/v3/kv/put", &body).await?;
                Ok(Answer::ok(Value::Null))
            }
            protocol::FETCH => self.fetch(key).await.map(Answer::ok),
            "send" | "poll" => self.use_stream(call).await.map(Answer::ok),
            "read" | "get" => self.read(key).await,
            "write" | "put" => {
                let body =
                    json!({ "key": encoded(key), "value": encoded(&call.value.to_string()) });
                self.ask("/v3/kv/put", &body).await?;
                Ok(Answer::ok(Value::Null))
            }
            "cas" => {
                let (old, new) = (&call.value[0], &call.value[1]);
                let compare = json!({
                    "key": encoded(key), "target": "VALUE", "value": encoded(&old.to_string()),
                });
                let put = put(key, new);
                self.commit(vec![compare], vec![put]).await
            }
            "add" if self.config.kind == DataModel::Counter => {
                let amount = call.value.as_i64().unwrap_or(0);
                let sum = |old: &Value| json!(old.as_i64().unwrap_or(0).saturating_add(amount));
                self.update(key, sum).await
            }
            "add" => {
                let element = format!("{key}/{}", call.value);
                let body = json!({ "key": encoded(&element), "value": encoded("") });
                self.ask("/v3/kv/put", &body).await?;
                Ok(Answer::ok(Value::Null))
            }
            "append" => {
                let joined = |old: &Value| json!([text(old), text(&call.value)].concat());
                self.update(key, joined).await
            }
            // Each write has a revision of its own.
            "generate" => {
                let written = self
                    .ask("/v3/kv/put", &json!({ "key": encoded("ids") }))
                    .await?;
                Ok(Answer::ok(written["header"]["revision"].clone()))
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
struct StatusProbe(Gateway);

impl LeaderProbe for StatusProbe {
    async fn connect(address: &str, config: &ClientConfig) -> Result<StatusProbe, ClientError> {
        Ok(StatusProbe(Gateway::new(address, config)))
    }

    async fn view(&mut self) -> Result<ClusterView, ClientError> {
        let deadline = Deadline::after(PROBE_TIMEOUT);
        let status = self.0.ask(STATUS_PATH, &json!({}), deadline).await?;
        let leader = status["leader"].as_str().filter(|id| *id != "0");
        Ok(ClusterView {
            id: status["header"]["member_id"].as_str().map(str::to_owned),
            leader: leader.map(|id| Leader::Id(id.to_owned())),
            term: text(&status["raftTerm"]).parse().unwrap_or(0),
        })
    }
}

/// Returns the marker's key, which is outside of all sets and streams.
async fn write_marker(gateway: &mut Gateway, deadline: Deadline) -> Result<Value, ClientError> {
    let key = new_marker().key;
    let body = json!({ "key": encoded(text(&key)) });
    gateway.ask("/v3/kv/put", &body, deadline).await?;
    Ok(key)
}

fn is_missing(key: &str) -> Value {
    json!({ "key": encoded(key), "target": "CREATE", "createRevision": "0" })
}

fn put(key: &str, value: &Value) -> Value {
    json!({ "requestPut": { "key": encoded(key), "value": encoded(&value.to_string()) } })
}

impl Etcd {
    async fn ask(&mut self, path: &str, body: &Value) -> Result<Value, ClientError> {
        self.gateway.ask(path, body, self.deadline).await
    }

    /// Whether a linearizable read finds a key; `None` at a learner.
    async fn has_committed(&mut self, key: &str) -> Result<Option<bool>, ClientError> {
        match self
            .ask("/v3/kv/range", &json!({ "key": encoded(key) }))
            .await
        {
            Err(ClientError::Unknown(why)) if why.contains(LEARNER_ERROR) => Ok(None),
            body => Ok(Some(body?["kvs"].get(0).is_some())),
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
            let compare = keys.iter().map(|key| is_missing(key)).collect();
            let changes = keys.iter().map(|key| put(key, &json!(BALANCE))).collect();
            self.commit(compare, changes).await?;
        }
        // Also without accounts, a refused login must show here.
        self.ready().await
    }

    async fn read(&mut self, key: &str) -> Result<Answer, ClientError> {
        // etcd's word for a read that asks no other server.
        let serializable = self.config.reads == Reads::Local;
        let prefix = match self.config.kind {
            DataModel::Set => format!("{key}/"),
            DataModel::Bank => "accounts/".to_owned(),
            _ => {
                let body = json!({ "key": encoded(key), "serializable": serializable });
                let body = self.ask("/v3/kv/range", &body).await?;
                let value = parsed(&decoded(&body["kvs"][0]["value"]));
                return Ok(Answer::ok(or_initial(value, self.config.kind)));
            }
        };
        // All keys with the prefix: up to the character after the slash.
        let end = prefix.replace('/', "0");
        let body = json!({ "key": encoded(&prefix), "range_end": encoded(&end), "serializable": serializable });
        let body = self.ask("/v3/kv/range", &body).await?;
        let found = body["kvs"].as_array().into_iter().flatten().map(|pair| {
            let key = String::from_utf8_lossy(&decoded(&pair["key"])).into_owned();
            let name = key.strip_prefix(&prefix).unwrap_or_default().to_owned();
            (name, pair)
        });
        Ok(Answer::ok(match self.config.kind {
            DataModel::Bank => {
                let accounts = found.map(|(name, pair)| (name, parsed(&decoded(&pair["value"]))));
                Value::Object(accounts.collect::<Map<_, _>>())
            }
            _ => found.map(|(name, _)| parsed(name.as_bytes())).collect(),
        }))
    }

    /// Reads a string from the copy of the client's own server.
    async fn fetch(&mut self, key: &str) -> Result<Value, ClientError> {
        let body = json!({ "key": encoded(key), "serializable": true });
        let body = self.ask("/v3/kv/range", &body).await?;
        let found = body["kvs"].get(0).map(|pair| decoded(&pair["value"]));
        Ok(json!(found.as_deref().map(String::from_utf8_lossy)))
    }

    async fn use_stream(&mut self, call: &Call) -> Result<Value, ClientError> {
        let (key, deadline) = (text(&call.key), self.deadline);
        let mut streams = deadline.connect(self.take_streams()).await?;
        let is_poll = call.f == "poll";
        let result = if is_poll {
            streams.poll(key, &call.value, deadline).await
        } else {
            streams.send(key, &call.value, deadline).await
        };
        // Watches outlast a pause of their server, as those of etcd's own client do.
        if result.is_ok() || is_poll && deadline.has_passed() {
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
        Streams::open(&self.config, self.gateway.token()).await
    }

    /// Reads keys at one moment.
    async fn find(&mut self, keys: &[String]) -> Result<Vec<VersionedKey>, ClientError> {
        let reads = keys
            .iter()
            .map(|key| json!({ "requestRange": { "key": encoded(key) } }));
        let body = json!({ "success": reads.collect::<Vec<_>>() });
        let body = self.ask("/v3/kv/txn", &body).await?;
        let found = keys.iter().enumerate().map(|(index, key)| {
            let pair = &body["responses"][index]["response_range"]["kvs"][0];
            VersionedKey {
                key: key.clone(),
                value: parsed(&decoded(&pair["value"])),
                revision: pair["mod_revision"].as_str().unwrap_or("0").to_owned(),
            }
        });
        Ok(found.collect())
    }

    /// Applies `changes` if all comparisons hold. Otherwise returns [`Answer::no`].
    async fn commit(
        &mut self,
        compare: Vec<Value>,
        changes: Vec<Value>,
    ) -> Result<Answer, ClientError> {
        let body = json!({ "compare": compare, "success": changes });
        let body = self.ask("/v3/kv/txn", &body).await?;
        Ok(match body["succeeded"].as_bool() {
            Some(true) => Answer::ok(body["header"]["revision"].clone()),
            _ => Answer::no(),
        })
    }

    async fn commit_unless_written(
        &mut self,
        found: &[VersionedKey],
        changes: Vec<Value>,
    ) -> Result<Answer, ClientError> {
        let compare = found.iter().map(|found| {
            json!({ "key": encoded(&found.key), "target": "MOD", "modRevision": found.revision })
        });
        self.commit(compare.collect(), changes).await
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
            let changes = changed.map(|found| put(&found.key, &found.value)).collect();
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
        let change = put(key, &changed(&found[0].value));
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
            put(&keys[0], &json!(from - amount)),
            put(&keys[1], &json!(to + amount)),
        ];
        self.commit_unless_written(&found, changes).await
    }

    async fn acquire(&mut self, key: &str) -> Result<Answer, ClientError> {
        let mut put = json!({ "requestPut": { "key": encoded(key) } });
        if self.config.kind == DataModel::Lock {
            let granted = self
                .ask("/v3/lease/grant", &json!({ "TTL": LOCK_SECONDS }))
                .await;
            put["requestPut"]["lease"] = granted.map_err(ClientError::of_read)?["ID"].clone();
        }
        let answer = self.commit(vec![is_missing(key)], vec![put]).await?;
        if answer.end != protocol::Completion::Ok {
            return Ok(answer);
        }
        let revision = text(&answer.value).to_owned();
        let token = revision.parse::<i64>().map_or(Value::Null, Value::from);
        self.held = Some(revision);
        Ok(Answer::ok(token))
    }

    /// Releases a mutex, whichever client holds it.
    async fn delete(&mut self, key: &str) -> Result<Answer, ClientError> {
        let body = json!({ "key": encoded(key) });
        let is_deleted = self.ask("/v3/kv/deleterange", &body).await?["deleted"] == "1";
        Ok(done_if(is_deleted))
    }

    async fn release(&mut self, key: &str) -> Result<Answer, ClientError> {
        let Some(revision) = &self.held else {
            return Ok(Answer::no());
        };
        let compare =
            json!({ "key": encoded(key), "target": "CREATE", "createRevision": revision });
        let delete = json!({ "requestDeleteRange": { "key": encoded(key) } });
        // After an error, the lock may still be held.
        let answer = self.commit(vec![compare], vec![delete]).await?;
        self.held = None;
        Ok(answer)
    }
}

/// Parses a stored value; null if there is none.
fn parsed(text: &[u8]) -> Value {
    serde_json::from_slice(text).unwrap_or(Value::Null)
}
