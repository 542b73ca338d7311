//! The Redis client. If sentinels are reachable, it asks them for the master.
//!
//! A history must not have commands that a library repeats. A plain connection of the `redis` crate
//! sends each once, and once lost it stays lost.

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
    Client, ClientError,
    deadline::Deadline,
    is_local,
    leader_finder::{ClusterView, Leader, LeaderFinder, LeaderProbe, PROBE_TIMEOUT},
    or_initial, text,
};
use crate::protocol::{self, Answer, Call, ClientConfig};

const SENTINEL_PORT: u16 = 26379;
const QUEUE: &str = "queue";
/// It has one write, and nothing after that can fail.
const CAS: &str = "if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end \
                   redis.call('set', KEYS[1], ARGV[2]) return 1";
/// The errors with which a server refuses a command before it runs. Proxies and replicated variants
/// of Redis send others, such as `TIMEOUT` or a plain `ERR`, for commands that may still take
/// effect.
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
    master: Option<RedisConnection>,
    /// The server of the client's machine, for local reads.
    local: Option<RedisConnection>,
    sentinels: LeaderFinder<Sentinel>,
    servers: LeaderFinder<RedisConnection>,
    config: ClientConfig,
}

impl From<RedisError> for ClientError {
    fn from(error: RedisError) -> ClientError {
        let error = match ServerError::try_from(error) {
            Ok(error) => error,
            Err(error) => return ClientError::unknown(error),
        };
        let why = format!("{} {}", error.code(), error.details().unwrap_or_default());
        if REFUSALS.contains(&error.code()) {
            ClientError::NotDone(why)
        } else {
            ClientError::Unknown(why)
        }
    }
}

impl Client for Redis {
    fn new(config: ClientConfig) -> Redis {
        let sentinel = |machine: &str| config.addresses.get(&format!("{machine}:{SENTINEL_PORT}"));
        Redis {
            master: None,
            local: None,
            sentinels: LeaderFinder::of(&config, sentinel),
            servers: LeaderFinder::new(&config),
            config,
        }
    }

    async fn call(&mut self, call: &Call, deadline: Deadline) -> Result<Answer, ClientError> {
        if call.f == protocol::LEADER {
            return Ok(if self.sentinels.is_empty() {
                Answer::fail(protocol::UNSUPPORTED)
            } else {
                Answer::ok(json!(self.sentinels.leader().await))
            });
        }
        let is_local = is_local(&self.config, call);
        let mut server = match self.cached(is_local).take() {
            Some(server) => server,
            None if is_local => {
                deadline
                    .connect(RedisConnection::connect(&self.config.address))
                    .await?
            }
            None => deadline.connect(self.find_master()).await?,
        };
        server.deadline = deadline;
        // An error drops the connection.
        let answer = server.execute(call, self.config.kind).await?;
        if call.f == "read" && !is_local {
            // A master that becomes a replica refuses writes, but a client that only reads would
            // never notice.
            server.expect_master().await?;
        }
        *self.cached(is_local) = Some(server);
        Ok(answer)
    }
}

impl Redis {
    fn cached(&mut self, is_local: bool) -> &mut Option<RedisConnection> {
        if is_local {
            &mut self.local
        } else {
            &mut self.master
        }
    }

    /// Connects to the master that sentinels name, or else to a server that claims the role.
    async fn find_master(&mut self) -> Result<RedisConnection, ClientError> {
        let Some(master) = self.sentinels.leader_soon().await else {
            return self.servers.connect_to_leader().await;
        };
        let address = self.config.addresses.get(&master).ok_or_else(|| {
            ClientError::NotDone(format!("{master} is not a machine of the topology"))
        })?;
        let mut server = RedisConnection::connect(address).await?;
        server.expect_master().await?;
        Ok(server)
    }
}

struct RedisConnection {
    connection: MultiplexedConnection,
    /// The deadline of the current operation.
    deadline: Deadline,
}

impl LeaderProbe for RedisConnection {
    async fn connect(address: &str) -> Result<RedisConnection, ClientError> {
        let silent = RedisConnectionInfo::default().set_skip_set_lib_name();
        let server = format!("redis://{address}").into_connection_info()?;
        // The crate's own limit would be half a second for a response, and guests may be slow.
        let patient = AsyncConnectionConfig::new()
            .set_connection_timeout(None)
            .set_response_timeout(None);
        let client = redis::Client::open(server.set_redis_settings(silent))?;
        Ok(RedisConnection {
            connection: client
                .get_multiplexed_async_connection_with_config(&patient)
                .await?,
            deadline: Deadline::after(PROBE_TIMEOUT),
        })
    }

    async fn view(&mut self) -> Result<ClusterView, ClientError> {
        self.deadline = Deadline::after(PROBE_TIMEOUT);
        Ok(ClusterView {
            id: None,
            leader: self.is_master().await?.then_some(Leader::Itself),
            term: 0,
        })
    }
}

impl RedisConnection {
    async fn ask<T: FromRedisValue>(&mut self, words: &[&str]) -> Result<T, ClientError> {
        self.deadline
            .request(Cmd::new().arg(words).query_async(&mut self.connection))
            .await
    }

    async fn is_master(&mut self) -> Result<bool, ClientError> {
        let role: Vec<redis::Value> = self.ask(&["ROLE"]).await?;
        Ok(matches!(role.first(), Some(redis::Value::BulkString(role)) if role == b"master"))
    }

    async fn expect_master(&mut self) -> Result<(), ClientError> {
        if self.is_master().await? {
            Ok(())
        } else {
            Err(ClientError::NotDone(
                "the server is not a master".to_owned(),
            ))
        }
    }

    async fn execute(&mut self, call: &Call, kind: DataModel) -> Result<Answer, ClientError> {
        let (key, value) = (text(&call.key), call.value.to_string());
        match call.f.as_str() {
            protocol::OPEN => Ok(Answer::ok(Value::Null)),
            "read" => Ok(Answer::ok(self.read(key, kind).await?)),
            "write" => self.change(&["SET", key, &value]).await,
            "cas" => {
                let (old, new) = (call.value[0].to_string(), call.value[1].to_string());
                Ok(if self.ask(&["EVAL", CAS, "1", key, &old, &new]).await? {
                    Answer::ok(Value::Null)
                } else {
                    Answer::no()
                })
            }
            "add" if kind == DataModel::Counter => self.change(&["INCRBY", key, &value]).await,
            "add" => self.change(&["SADD", key, &value]).await,
            "enqueue" => self.change(&["RPUSH", QUEUE, &value]).await,
            "dequeue" => Ok(Answer::ok(written(self.ask(&["LPOP", QUEUE]).await?))),
            "drain" => Ok(Answer::ok(self.drain().await?)),
            _ => Ok(Answer::fail(protocol::UNSUPPORTED)),
        }
    }

    async fn change(&mut self, words: &[&str]) -> Result<Answer, ClientError> {
        self.ask::<()>(words).await?;
        Ok(Answer::ok(Value::Null))
    }

    async fn read(&mut self, key: &str, kind: DataModel) -> Result<Value, ClientError> {
        if kind == DataModel::Set {
            let elements: Vec<Option<String>> = self.ask(&["SMEMBERS", key]).await?;
            return Ok(elements.into_iter().map(written).collect());
        }
        Ok(or_initial(written(self.ask(&["GET", key]).await?), kind))
    }

    async fn drain(&mut self) -> Result<Value, ClientError> {
        let mut all = Vec::new();
        // If this fails, nothing was taken yet, and the drain can be repeated.
        let length = self.ask::<u64>(&["LLEN", QUEUE]).await;
        if length.map_err(ClientError::of_read)? == 0 {
            return Ok(all.into());
        }
        loop {
            match self.ask::<Option<String>>(&["LPOP", QUEUE]).await {
                Ok(None) => return Ok(all.into()),
                Ok(taken) => all.push(written(taken)),
                Err(error) if all.is_empty() => return Err(error),
                // The elements that were taken so far are gone.
                Err(error) => return Err(ClientError::unknown(error)),
            }
        }
    }
}

struct Sentinel(RedisConnection);

impl LeaderProbe for Sentinel {
    async fn connect(address: &str) -> Result<Sentinel, ClientError> {
        RedisConnection::connect(address).await.map(Sentinel)
    }

    async fn view(&mut self) -> Result<ClusterView, ClientError> {
        self.0.deadline = Deadline::after(PROBE_TIMEOUT);
        let masters: Vec<BTreeMap<String, String>> = self.0.ask(&["SENTINEL", "masters"]).await?;
        let field = |name| {
            masters
                .first()
                .and_then(|master| master.get(name))
                .map_or("", String::as_str)
        };
        // The list of the sentinel that leads a failover has the new epoch with the old address
        // until the failover ends.
        let request = ["SENTINEL", "get-master-addr-by-name", field("name")];
        let address: Option<Vec<String>> = self.0.ask(&request).await?;
        Ok(ClusterView {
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
