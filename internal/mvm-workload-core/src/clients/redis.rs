//! Redis, and its sentinels if clients can reach them: they say who is the master, as clients of Redis ask them.
//!
//! A history must not have commands that a library repeats. A plain connection of the `redis` crate sends each once, and once lost it stays
//! lost.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use mvm_check_core::checkers::DataModel;
use redis::{
    AsyncConnectionConfig, Cmd, FromRedisValue, IntoConnectionInfo, RedisConnectionInfo,
    RedisError, ServerError, aio::MultiplexedConnection,
};
use serde_json::{Value, json};

use super::{
    Client, Trouble,
    deadline::Deadline,
    is_local, or_initial,
    survey::{Leader, PROBE_ALLOWED, Probe, Survey, View},
    text,
};
use crate::protocol::{self, Answer, Call, Place};

const SENTINEL_PORT: u16 = 26379;
const QUEUE: &str = "queue";
/// It has one write, and nothing after that can fail.
const CAS: &str = "if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end \
                   redis.call('set', KEYS[1], ARGV[2]) return 1";
/// The errors with which a server refuses a command before it runs. Proxies and replicated variants of Redis send others, such as
/// `TIMEOUT` or a plain `ERR`, for commands that may still take effect.
const REFUSALS: &[&str] = &[
    "BUSY",
    "LOADING",
    "MASTERDOWN",
    "MISCONF",
    "NOAUTH",
    "NOPERM",
    "NOREPLICAS",
    "OOM",
    "READONLY",
    "WRONGTYPE",
];

pub(super) struct Redis {
    /// The master, until an error. A master that is cut off keeps its clients.
    master: Option<Server>,
    /// The server of the client's machine, for local reads.
    local: Option<Server>,
    sentinels: Survey<Sentinel>,
    servers: Survey<Server>,
    place: Place,
}

impl From<RedisError> for Trouble {
    fn from(error: RedisError) -> Trouble {
        let error = match ServerError::try_from(error) {
            Ok(error) => error,
            Err(error) => return Trouble::unknown(error),
        };
        let why = format!("{} {}", error.code(), error.details().unwrap_or_default());
        match REFUSALS.contains(&error.code()) {
            true => Trouble::NotDone(why),
            false => Trouble::Unknown(why),
        }
    }
}

impl Client for Redis {
    fn new(place: Place) -> Redis {
        let sentinel = |machine: &str| place.addresses.get(&format!("{machine}:{SENTINEL_PORT}"));
        Redis {
            master: None,
            local: None,
            sentinels: Survey::of(&place, sentinel),
            servers: Survey::new(&place),
            place,
        }
    }

    async fn call(&mut self, call: &Call, deadline: Deadline) -> Result<Answer, Trouble> {
        if call.f == protocol::LEADER {
            return Ok(match self.sentinels.is_empty() {
                true => Answer::fail(protocol::UNSUPPORTED),
                false => Answer::ok(json!(self.sentinels.leader().await)),
            });
        }
        let is_local = is_local(&self.place, call);
        let mut server = match self.kept(is_local).take() {
            Some(server) => server,
            None if is_local => {
                deadline
                    .connect(Server::connect(&self.place.address))
                    .await?
            }
            None => deadline.connect(self.find_master()).await?,
        };
        server.deadline = deadline;
        // An error drops the connection.
        let answer = server.carry_out(call, self.place.kind).await?;
        if call.f == "read" && !is_local {
            // A master that becomes a replica refuses writes, but a client that only reads would never notice.
            server.expect_master().await?;
        }
        *self.kept(is_local) = Some(server);
        Ok(answer)
    }
}

impl Redis {
    fn kept(&mut self, is_local: bool) -> &mut Option<Server> {
        match is_local {
            true => &mut self.local,
            false => &mut self.master,
        }
    }

    /// Connects to the master that sentinels name, or else to a server that claims the role.
    async fn find_master(&mut self) -> Result<Server, Trouble> {
        let Some(master) = self.sentinels.leader_soon().await else {
            return self.servers.connect_to_leader().await;
        };
        let address = self.place.addresses.get(&master).ok_or_else(|| {
            Trouble::NotDone(format!("{master} is not a machine of the topology"))
        })?;
        let mut server = Server::connect(address).await?;
        server.expect_master().await?;
        Ok(server)
    }
}

struct Server {
    connection: MultiplexedConnection,
    /// The deadline of the current operation.
    deadline: Deadline,
}

impl Probe for Server {
    async fn connect(address: &str) -> Result<Server, Trouble> {
        let silent = RedisConnectionInfo::default().set_skip_set_lib_name();
        let server = format!("redis://{address}").into_connection_info()?;
        // The crate's own limit would be half a second for a response, and guests may be slow.
        let patient = AsyncConnectionConfig::new()
            .set_connection_timeout(None)
            .set_response_timeout(None);
        let client = redis::Client::open(server.set_redis_settings(silent))?;
        Ok(Server {
            connection: client
                .get_multiplexed_async_connection_with_config(&patient)
                .await?,
            deadline: Deadline::after(PROBE_ALLOWED),
        })
    }

    async fn view(&mut self) -> Result<View, Trouble> {
        self.deadline = Deadline::after(PROBE_ALLOWED);
        Ok(View {
            id: None,
            leader: self.is_master().await?.then_some(Leader::Itself),
            term: 0,
        })
    }
}

impl Server {
    async fn ask<T: FromRedisValue>(&mut self, words: &[&str]) -> Result<T, Trouble> {
        self.deadline
            .request(Cmd::new().arg(words).query_async(&mut self.connection))
            .await
    }

    async fn is_master(&mut self) -> Result<bool, Trouble> {
        let role: Vec<redis::Value> = self.ask(&["ROLE"]).await?;
        Ok(matches!(role.first(), Some(redis::Value::BulkString(role)) if role == b"master"))
    }

    async fn expect_master(&mut self) -> Result<(), Trouble> {
        match self.is_master().await? {
            true => Ok(()),
            false => Err(Trouble::NotDone("the server is not a master".to_owned())),
        }
    }

    async fn carry_out(&mut self, call: &Call, kind: DataModel) -> Result<Answer, Trouble> {
        let (key, value) = (text(&call.key), call.value.to_string());
        match call.f.as_str() {
            protocol::OPEN => Ok(Answer::ok(Value::Null)),
            "read" => Ok(Answer::ok(self.read(key, kind).await?)),
            "write" => self.change(&["SET", key, &value]).await,
            "cas" => {
                let (old, new) = (call.value[0].to_string(), call.value[1].to_string());
                Ok(
                    match self.ask(&["EVAL", CAS, "1", key, &old, &new]).await? {
                        true => Answer::ok(Value::Null),
                        false => Answer::no(),
                    },
                )
            }
            "add" if kind == DataModel::Counter => self.change(&["INCRBY", key, &value]).await,
            "add" => self.change(&["SADD", key, &value]).await,
            "enqueue" => self.change(&["RPUSH", QUEUE, &value]).await,
            "dequeue" => Ok(Answer::ok(written(self.ask(&["LPOP", QUEUE]).await?))),
            "drain" => Ok(Answer::ok(self.drain().await?)),
            _ => Ok(Answer::fail(protocol::UNSUPPORTED)),
        }
    }

    async fn change(&mut self, words: &[&str]) -> Result<Answer, Trouble> {
        self.ask::<()>(words).await?;
        Ok(Answer::ok(Value::Null))
    }

    async fn read(&mut self, key: &str, kind: DataModel) -> Result<Value, Trouble> {
        if kind == DataModel::Set {
            let elements: Vec<Option<String>> = self.ask(&["SMEMBERS", key]).await?;
            return Ok(elements.into_iter().map(written).collect());
        }
        Ok(or_initial(written(self.ask(&["GET", key]).await?), kind))
    }

    async fn drain(&mut self) -> Result<Value, Trouble> {
        let mut all = Vec::new();
        // If this fails, nothing was taken yet, and the drain can be repeated.
        let length = self.ask::<u64>(&["LLEN", QUEUE]).await;
        if length.map_err(Trouble::of_read)? == 0 {
            return Ok(all.into());
        }
        loop {
            match self.ask::<Option<String>>(&["LPOP", QUEUE]).await {
                Ok(None) => return Ok(all.into()),
                Ok(taken) => all.push(written(taken)),
                Err(trouble) if all.is_empty() => return Err(trouble),
                // The elements that were taken so far are gone.
                Err(trouble) => return Err(Trouble::unknown(trouble)),
            }
        }
    }
}

struct Sentinel(Server);

impl Probe for Sentinel {
    async fn connect(address: &str) -> Result<Sentinel, Trouble> {
        Server::connect(address).await.map(Sentinel)
    }

    async fn view(&mut self) -> Result<View, Trouble> {
        self.0.deadline = Deadline::after(PROBE_ALLOWED);
        let masters: Vec<BTreeMap<String, String>> = self.0.ask(&["SENTINEL", "masters"]).await?;
        let field = |name| {
            masters
                .first()
                .and_then(|master| master.get(name))
                .map_or("", String::as_str)
        };
        // The list of the sentinel that leads a failover has the new epoch with the old address until the failover ends.
        let request = ["SENTINEL", "get-master-addr-by-name", field("name")];
        let address: Option<Vec<String>> = self.0.ask(&request).await?;
        Ok(View {
            id: None,
            leader: address.map(|address| Leader::Address(address.join(":"))),
            term: field("config-epoch").parse().unwrap_or(0),
        })
    }
}

/// The value that was written, if there is one.
fn written(text: Option<String>) -> Value {
    let value = text.and_then(|text| serde_json::from_str(&text).ok());
    value.unwrap_or(Value::Null)
}
