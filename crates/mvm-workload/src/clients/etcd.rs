//! etcd by the JSON gateway that each server has on its usual port.
//!
//! Transactions read all their keys at one moment, and write if none of them was written meanwhile.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use mvm_lab::topology::{Reads, WorkloadKind};
use serde_json::{Map, Value, json};

use super::{Client, Trouble, http::Http, text};
use crate::{
    generator::BALANCE,
    protocol::{self, Answer, Call, Place},
};

pub(super) const KINDS: &[WorkloadKind] = &[
    WorkloadKind::Register,
    WorkloadKind::Set,
    WorkloadKind::Append,
    WorkloadKind::Bank,
    WorkloadKind::Lock,
];
/// A lock whose holder is gone is free after this.
const LOCK_SECONDS: u32 = 10;

pub(super) struct Etcd {
    http: Http,
    place: Place,
    /// The revision at which a lock was taken, by which it is given back.
    held: Option<String>,
}

/// A key as it was read.
struct Found {
    key: String,
    value: Value,
    /// When it was written; 0 if never.
    revision: String,
}

fn encoded(text: &str) -> String {
    STANDARD.encode(text)
}

fn decoded(value: &Value) -> Vec<u8> {
    STANDARD.decode(text(value)).unwrap_or_default()
}

impl Client for Etcd {
    async fn open(place: Place) -> Result<Etcd, Trouble> {
        let mut http = Http::new(&place.address);
        status(&mut http).await?;
        Ok(Etcd {
            http,
            place,
            held: None,
        })
    }

    async fn call(&mut self, call: &Call) -> Result<Answer, Trouble> {
        let key = text(&call.key);
        match call.f.as_str() {
            protocol::SETUP => self.set_up().await,
            protocol::LEADER => Ok(Answer::ok(self.leader().await)),
            "read" => self.read(key).await.map_err(Trouble::of_read),
            "write" => {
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
            "add" => {
                let element = format!("{key}/{}", call.value);
                let body = json!({ "key": encoded(&element), "value": encoded("") });
                self.ask("/v3/kv/put", &body).await?;
                Ok(Answer::ok(Value::Null))
            }
            "txn" => self.transaction(&call.value).await,
            "transfer" => self.transfer(&call.value).await,
            "acquire" => self.acquire(key).await,
            "release" => {
                let Some(revision) = self.held.take() else {
                    return Ok(Answer::no());
                };
                let compare = json!({
                    "key": encoded(key), "target": "CREATE", "createRevision": revision,
                });
                let delete = json!({ "requestDeleteRange": { "key": encoded(key) } });
                self.commit(vec![compare], vec![delete]).await
            }
            _ => Ok(Answer::fail(protocol::UNSUPPORTED)),
        }
    }
}

async fn status(http: &mut Http) -> Result<Value, Trouble> {
    match http
        .send("/v3/maintenance/status", Some(&json!({})))
        .await?
    {
        (200, body) => Ok(body),
        (status, body) => Err(Trouble::NotDone(format!("{status}: {body}"))),
    }
}

fn is_missing(key: &str) -> Value {
    json!({ "key": encoded(key), "target": "CREATE", "createRevision": "0" })
}

fn put(key: &str, value: &Value) -> Value {
    json!({ "requestPut": { "key": encoded(key), "value": encoded(&value.to_string()) } })
}

impl Etcd {
    async fn ask(&mut self, path: &str, body: &Value) -> Result<Value, Trouble> {
        match self.http.send(path, Some(body)).await? {
            (200, body) => Ok(body),
            // It may have proposed the change before it lost its leader, or its patience.
            (status, body) => {
                let said = body["message"].as_str().or(body["error"].as_str());
                let said = said.unwrap_or("no reason given");
                Err(Trouble::Unknown(format!("{status}: {said}")))
            }
        }
    }

    async fn set_up(&mut self) -> Result<Answer, Trouble> {
        let accounts = self.place.accounts.iter();
        let keys: Vec<String> = accounts.map(|name| format!("accounts/{name}")).collect();
        if !keys.is_empty() {
            // An attempt that nobody heard of may be carried out when money has moved already.
            let compare = keys.iter().map(|key| is_missing(key)).collect();
            let changes = keys.iter().map(|key| put(key, &json!(BALANCE))).collect();
            self.commit(compare, changes).await?;
        }
        Ok(Answer::ok(Value::Null))
    }

    /// The server that calls itself the leader.
    async fn leader(&mut self) -> Value {
        for (name, address) in &self.place.nodes {
            let asked = async {
                let body = status(&mut Http::new(address)).await.ok()?;
                let leader = body["leader"].as_str()?;
                (leader == body["header"]["member_id"].as_str()?).then_some(())
            };
            if let Ok(Some(())) = tokio::time::timeout(super::CONNECT_ALLOWED / 4, asked).await {
                return json!(name);
            }
        }
        Value::Null
    }

    async fn read(&mut self, key: &str) -> Result<Answer, Trouble> {
        // etcd's word for a read that asks no other server.
        let serializable = self.place.reads == Reads::Local;
        let prefix = match self.place.kind {
            WorkloadKind::Set => format!("{key}/"),
            WorkloadKind::Bank => "accounts/".to_owned(),
            _ => {
                let body = json!({ "key": encoded(key), "serializable": serializable });
                let body = self.ask("/v3/kv/range", &body).await?;
                return Ok(Answer::ok(parsed(&decoded(&body["kvs"][0]["value"]))));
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
        Ok(Answer::ok(match self.place.kind {
            WorkloadKind::Bank => {
                let accounts = found.map(|(name, pair)| (name, parsed(&decoded(&pair["value"]))));
                Value::Object(accounts.collect::<Map<_, _>>())
            }
            _ => found.map(|(name, _)| parsed(name.as_bytes())).collect(),
        }))
    }

    /// Reads keys at one moment.
    async fn find(&mut self, keys: &[String]) -> Result<Vec<Found>, Trouble> {
        let reads = keys
            .iter()
            .map(|key| json!({ "requestRange": { "key": encoded(key) } }));
        let body = json!({ "success": reads.collect::<Vec<_>>() });
        let body = self.ask("/v3/kv/txn", &body).await?;
        let found = keys.iter().enumerate().map(|(place, key)| {
            let pair = &body["responses"][place]["response_range"]["kvs"][0];
            Found {
                key: key.clone(),
                value: parsed(&decoded(&pair["value"])),
                revision: pair["mod_revision"].as_str().unwrap_or("0").to_owned(),
            }
        });
        Ok(found.collect())
    }

    /// Carries out changes if all comparisons hold; a no otherwise.
    async fn commit(
        &mut self,
        compare: Vec<Value>,
        changes: Vec<Value>,
    ) -> Result<Answer, Trouble> {
        let body = json!({ "compare": compare, "success": changes });
        let body = self.ask("/v3/kv/txn", &body).await?;
        Ok(match body["succeeded"].as_bool() {
            Some(true) => Answer::ok(body["header"]["revision"].clone()),
            _ => Answer::no(),
        })
    }

    async fn commit_unless_written(
        &mut self,
        found: &[Found],
        changes: Vec<Value>,
    ) -> Result<Answer, Trouble> {
        let compare = found.iter().map(|found| {
            json!({ "key": encoded(&found.key), "target": "MOD", "modRevision": found.revision })
        });
        self.commit(compare.collect(), changes).await
    }

    async fn transaction(&mut self, parts: &Value) -> Result<Answer, Trouble> {
        let mut parts = parts.as_array().cloned().unwrap_or_default();
        let mut keys: Vec<String> = parts.iter().map(|part| text(&part[1]).to_owned()).collect();
        keys.sort();
        keys.dedup();
        let mut found = self.find(&keys).await.map_err(Trouble::of_read)?;
        let mut written = Vec::new();
        for part in &mut parts {
            let key = text(&part[1]).to_owned();
            let Some(found) = found.iter_mut().find(|found| found.key == key) else {
                continue;
            };
            if found.value.is_null() {
                found.value = json!([]);
            }
            if part[0] == "r" {
                part[2] = found.value.clone();
            } else if let Some(list) = found.value.as_array_mut() {
                list.push(part[2].clone());
                written.push(key);
            }
        }
        if !written.is_empty() {
            let changed = found.iter().filter(|found| written.contains(&found.key));
            let changes = changed.map(|found| put(&found.key, &found.value)).collect();
            let committed = self.commit_unless_written(&found, changes).await?;
            if committed.end != protocol::End::Ok {
                return Ok(committed);
            }
        }
        Ok(Answer::ok(parts.into()))
    }

    async fn transfer(&mut self, transfer: &Value) -> Result<Answer, Trouble> {
        let keys = ["from", "to"].map(|side| format!("accounts/{}", text(&transfer[side])));
        let found = self.find(&keys).await.map_err(Trouble::of_read)?;
        let [Some(from), Some(to), Some(amount)] =
            [&found[0].value, &found[1].value, &transfer["amount"]].map(Value::as_i64)
        else {
            return Ok(Answer::fail("an account is missing"));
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

    async fn acquire(&mut self, key: &str) -> Result<Answer, Trouble> {
        let granted = self
            .ask("/v3/lease/grant", &json!({ "TTL": LOCK_SECONDS }))
            .await;
        let lease = granted.map_err(Trouble::of_read)?["ID"].clone();
        let put = json!({ "requestPut": { "key": encoded(key), "lease": lease } });
        let answer = self.commit(vec![is_missing(key)], vec![put]).await?;
        if answer.end != protocol::End::Ok {
            return Ok(answer);
        }
        let revision = text(&answer.value).to_owned();
        let token = revision.parse::<i64>().map_or(Value::Null, Value::from);
        self.held = Some(revision);
        Ok(Answer::ok(token))
    }
}

/// A value as it was written; nothing if there is none.
fn parsed(text: &[u8]) -> Value {
    serde_json::from_slice(text).unwrap_or(Value::Null)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::{
        super::{http::tests::answer, nowhere},
        *,
    };

    #[tokio::test]
    async fn accounts_are_filled_only_if_there_are_none() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut etcd = Etcd {
            http: Http::new(listener.local_addr().unwrap().to_string()),
            place: nowhere(WorkloadKind::Bank),
            held: None,
        };
        // etcd leaves `succeeded` out if it is false.
        let there_already = answer(&listener, r#"{"header":{"revision":"7"}}"#);
        let (asked, told) = tokio::join!(there_already, etcd.set_up());
        assert_eq!(told, Ok(Answer::ok(Value::Null)));
        let compared = asked["compare"].as_array().unwrap();
        assert_eq!(compared.len(), etcd.place.accounts.len());
        assert_eq!(asked["success"].as_array().unwrap().len(), compared.len());
        assert!(compared.iter().all(|one| one["createRevision"] == "0"));
    }
}
