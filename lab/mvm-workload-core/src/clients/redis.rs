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
    Client, ClientError, MARKER_POLL_INTERVAL,
    deadline::Deadline,
    done_if, is_local, is_single_read,
    leader_finder::{ClusterView, Leader, LeaderFinder, LeaderProbe, PROBE_TIMEOUT},
    new_marker, no_faults, not_replicated, or_initial, ready_without_login, text,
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
    "NOREPLICAS",
    "OOM",
    "READONLY",
    "WRONGTYPE",
];
/// The same for a login or a privilege.
const DENIALS: &[&str] = &["NOAUTH", "NOPERM", "WRONGPASS"];

pub(super) struct Redis {
    /// The master with its machine, until an error. A master that is cut off keeps its clients.
    master: Option<(String, RedisConnection)>,
    /// The server of the client's machine, for local reads.
    local: Option<(String, RedisConnection)>,
    node: Option<String>,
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
        if DENIALS.contains(&error.code()) {
            ClientError::Unauthorized(why)
        } else if REFUSALS.contains(&error.code()) {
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
            node: None,
            sentinels: LeaderFinder::of(&config, sentinel),
            servers: LeaderFinder::new(&config),
            config,
        }
    }

    async fn call(&mut self, call: &Call, deadline: Deadline) -> Result<Answer, ClientError> {
        self.node = None;
        match call.f.as_str() {
            protocol::FAULTS => Ok(no_faults()),
            protocol::READY => self.ready(deadline).await,
            protocol::WRITE_MARKER => self.write_marker(deadline).await.map(Answer::ok),
            protocol::FIND_MARKER => {
                let found = deadline.request(self.find_marker(&call.key)).await;
                found.or_else(|error| ready_without_login(&self.config, error))
            }
            protocol::LEADER if self.sentinels.is_empty() => {
                Ok(Answer::fail(protocol::UNSUPPORTED))
            }
            protocol::LEADER => Ok(Answer::ok(json!(self.sentinels.leader().await))),
            _ => self.execute(call, deadline).await,
        }
    }

    fn node(&self) -> Option<&str> {
        self.node.as_deref()
    }
}

impl Redis {
    async fn execute(&mut self, call: &Call, deadline: Deadline) -> Result<Answer, ClientError> {
        let is_local = is_local(&self.config, call)
            || call.f == protocol::FETCH && deadline.connect(self.has_local_copy()).await?;
        let (node, mut server) = match self.cached(is_local).take() {
            Some(server) => server,
            None if is_local => {
                let server = RedisConnection::connect(&self.config.address, &self.config);
                (self.config.node.clone(), deadline.connect(server).await?)
            }
            None => deadline.connect(self.find_master()).await?,
        };
        self.node = Some(node.clone());
        server.deadline = deadline;
        // A master that becomes a replica keeps its connections. It serves reads and the comparison
        // of a `cas`, and may be configured to take writes. A later demotion does not revoke an
        // acknowledgement: that is how writes get lost.
        if !is_single_read(call) && self.config.nodes.len() > 1 {
            deadline.connect(server.expect_master()).await?;
        }
        // An error drops the connection.
        let answer = server.execute(call, self.config.kind).await?;
        if is_single_read(call) && !is_local {
            server.expect_master().await?;
        }
        *self.cached(is_local) = Some((node, server));
        Ok(answer)
    }

    fn cached(&mut self, is_local: bool) -> &mut Option<(String, RedisConnection)> {
        if is_local {
            &mut self.local
        } else {
            &mut self.master
        }
    }

    /// Whether the server of the client's machine lets it read.
    async fn has_local_copy(&mut self) -> Result<bool, ClientError> {
        if self.local.is_some() {
            return Ok(true);
        }
        let connecting = async {
            let mut server = RedisConnection::connect(&self.config.address, &self.config).await?;
            server.is_master().await.map(|_| server)
        };
        match connecting.await {
            Ok(server) => self.local = Some((self.config.node.clone(), server)),
            Err(ClientError::Unauthorized(_)) => {}
            Err(error) => return Err(error),
        }
        Ok(self.local.is_some())
    }

    /// Connects to the master that sentinels name, or else to a server that claims the role.
    async fn find_master(&mut self) -> Result<(String, RedisConnection), ClientError> {
        let Some(master) = self.sentinels.leader_soon().await else {
            return self.servers.connect_to_leader().await;
        };
        let address = self.config.addresses.get(&master).ok_or_else(|| {
            ClientError::NotDone(format!("{master} is not a machine of the topology"))
        })?;
        let mut server = RedisConnection::connect(address, &self.config).await?;
        server.expect_master().await?;
        let named = self
            .config
            .nodes
            .iter()
            .find(|(_, known)| *known == address);
        Ok((named.map_or(master, |(name, _)| name.clone()), server))
    }

    /// Returns the marker's key.
    async fn write_marker(&mut self, deadline: Deadline) -> Result<Value, ClientError> {
        let write = new_marker();
        self.execute(&write, deadline).await?;
        Ok(write.key)
    }

    async fn find_marker(&self, key: &Value) -> Result<Answer, ClientError> {
        let mut own = RedisConnection::connect(&self.config.address, &self.config).await?;
        if !own.is_master().await? {
            return Ok(Answer::ok(Value::Null));
        }
        Ok(Answer::ok(own.has(key).await?.into()))
    }

    /// Each server but the master is ready when it has a new write of the master. A link that is up
    /// may lead to a deposed master, or to a replica that is cut off.
    async fn ready(&mut self, deadline: Deadline) -> Result<Answer, ClientError> {
        let connecting = RedisConnection::connect(&self.config.address, &self.config);
        let mut own = match deadline.request(connecting).await {
            Ok(server) => server,
            Err(error) => return ready_without_login(&self.config, error),
        };
        own.deadline = deadline;
        let status = own.ask::<String>(&["INFO", "replication"]).await;
        match status.map_err(as_denial) {
            Ok(status) if status.contains("master_link_status:down") => {
                let node = &self.config.node;
                return Ok(Answer::fail(format!(
                    "{node} does not replicate its master"
                )));
            }
            Ok(_) | Err(ClientError::Unauthorized(_)) => {}
            Err(error) => return Err(error),
        }
        if self.config.nodes.len() == 1 {
            return Ok(Answer::ok(Value::Null));
        }
        let master = deadline.connect(self.find_master()).await?;
        if self.master.insert(master).0 == self.config.node {
            return Ok(Answer::ok(Value::Null));
        }
        let marker = match self.write_marker(deadline).await {
            Err(ClientError::Unauthorized(_)) => return Ok(Answer::ok(Value::Null)),
            written => written?,
        };
        self.node = None;
        while !deadline.has_passed() {
            match own.has(&marker).await {
                Ok(true) | Err(ClientError::Unauthorized(_)) => return Ok(Answer::ok(Value::Null)),
                Err(error) if !deadline.has_passed() => return Err(error),
                Ok(false) | Err(_) => deadline.sleep(MARKER_POLL_INTERVAL).await,
            }
        }
        Ok(not_replicated(&self.config))
    }
}

/// Reclassifies a plain `ERR` for a command that a server either allows or does not.
fn as_denial(error: ClientError) -> ClientError {
    if let ClientError::Unknown(why) = &error
        && why.starts_with("ERR ")
        && !why.contains("max number of clients")
    {
        return ClientError::Unauthorized(why.clone());
    }
    error
}

struct RedisConnection {
    connection: MultiplexedConnection,
    /// The deadline of the current operation.
    deadline: Deadline,
}

impl LeaderProbe for RedisConnection {
    async fn connect(address: &str, config: &ClientConfig) -> Result<RedisConnection, ClientError> {
        let mut server = RedisConnection::open(address).await?;
        server.log_in(config).await?;
        if let Some(database) = &config.database {
            server
                .ask::<()>(&["SELECT", database])
                .await
                .map_err(as_denial)?;
        }
        Ok(server)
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
    async fn open(address: &str) -> Result<RedisConnection, ClientError> {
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

    async fn log_in(&mut self, config: &ClientConfig) -> Result<(), ClientError> {
        let words = match (config.user.as_deref(), config.password.as_deref()) {
            (None, None) => return Ok(()),
            (None, Some(password)) => vec!["AUTH", password],
            (Some(user), password) => vec!["AUTH", user, password.unwrap_or_default()],
        };
        self.ask(&words).await.map_err(as_denial)
    }

    async fn ask<T: FromRedisValue>(&mut self, words: &[&str]) -> Result<T, ClientError> {
        self.deadline
            .request(Cmd::new().arg(words).query_async(&mut self.connection))
            .await
    }

    async fn has(&mut self, key: &Value) -> Result<bool, ClientError> {
        Ok(!self.read(text(key), DataModel::Register).await?.is_null())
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
                Ok(done_if(
                    self.ask(&["EVAL", CAS, "1", key, &old, &new]).await?,
                ))
            }
            "add" if kind == DataModel::Counter => self.change(&["INCRBY", key, &value]).await,
            "add" => self.change(&["SADD", key, &value]).await,
            "get" => {
                let found: Option<String> = self.ask(&["GET", key]).await?;
                Ok(Answer::ok(or_initial(found.into(), kind)))
            }
            protocol::FETCH => {
                let found: Option<Vec<u8>> = self.ask(&["GET", key]).await?;
                let found = found.as_deref().map(String::from_utf8_lossy);
                Ok(Answer::ok(json!(found)))
            }
            "put" | protocol::STORE => self.change(&["SET", key, text(&call.value)]).await,
            "append" => self.change(&["APPEND", key, text(&call.value)]).await,
            "acquire" => Ok(done_if(self.ask(&["SETNX", key, "1"]).await?)),
            "release" => Ok(done_if(self.ask(&["DEL", key]).await?)),
            "generate" => Ok(Answer::ok(self.ask::<i64>(&["INCR", "ids"]).await?.into())),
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
    async fn connect(address: &str, config: &ClientConfig) -> Result<Sentinel, ClientError> {
        let mut sentinel = RedisConnection::open(address).await?;
        match sentinel.log_in(config).await {
            // Sentinels often have no password where their servers have one.
            Ok(()) | Err(ClientError::Unauthorized(_)) => Ok(Sentinel(sentinel)),
            Err(error) => Err(error),
        }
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
