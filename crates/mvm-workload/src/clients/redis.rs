//! Redis, and its sentinels if clients can reach them: they say who is the master, as clients of Redis ask them.
//!
//! A history must not have commands that a library repeats. A plain connection of the `redis` crate sends each once, and once lost it stays
//! lost.

use std::collections::BTreeMap;

use mvm_lab::topology::WorkloadKind;
use redis::{
    AsyncConnectionConfig, Cmd, FromRedisValue, IntoConnectionInfo, RedisConnectionInfo,
    RedisError, RedisResult, ServerError, aio::MultiplexedConnection,
};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{CONNECT_ALLOWED, Client, Trouble, is_local, text};
use crate::protocol::{self, Answer, Call, Place};

pub(super) const KINDS: &[WorkloadKind] = &[
    WorkloadKind::Register,
    WorkloadKind::Set,
    WorkloadKind::Queue,
];
const SENTINEL_PORT: u16 = 26379;
const QUEUE: &str = "queue";
const CAS: &str = "if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end \
                   redis.call('set', KEYS[1], ARGV[2]) return 1";

pub(super) struct Redis {
    /// The master, until it is in trouble.
    server: Option<MultiplexedConnection>,
    /// The server of the client's machine, for local reads.
    local: Option<MultiplexedConnection>,
    place: Place,
}

impl From<RedisError> for Trouble {
    fn from(error: RedisError) -> Trouble {
        match ServerError::try_from(error) {
            // The server refuses a command before it does anything. `CAS` has one write, and nothing after it can fail.
            Ok(said) => {
                let details = said.details().unwrap_or_default();
                Trouble::NotDone(format!("{} {details}", said.code()))
            }
            Err(error) => Trouble::Unknown(error.to_string()),
        }
    }
}

/// Connects, and sends nothing yet.
async fn connect(address: &str) -> RedisResult<MultiplexedConnection> {
    let silent = RedisConnectionInfo::default().set_skip_set_lib_name();
    let server = format!("redis://{address}").into_connection_info()?;
    // The caller has a limit. The crate's own would be half a second for an answer, and guests may be slow.
    let patient = AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None);
    redis::Client::open(server.set_redis_settings(silent))?
        .get_multiplexed_async_connection_with_config(&patient)
        .await
}

async fn ask<T: FromRedisValue>(
    server: &mut MultiplexedConnection,
    words: &[&str],
) -> Result<T, Trouble> {
    Ok(Cmd::new().arg(words).query_async(server).await?)
}

/// The value that was written, if there is one.
fn written(text: Option<String>) -> Value {
    let value = text.and_then(|text| serde_json::from_str(&text).ok());
    value.unwrap_or(Value::Null)
}

/// Connects to a server that says that it is the master.
async fn master_at(address: &str) -> Result<MultiplexedConnection, Trouble> {
    let connected = timeout(CONNECT_ALLOWED / 4, async {
        let mut server = connect(address).await?;
        let role: Vec<redis::Value> = ask(&mut server, &["ROLE"]).await?;
        match role.first() {
            Some(redis::Value::BulkString(role)) if role == b"master" => Ok(server),
            _ => Err(Trouble::NotDone("the server is not a master".to_owned())),
        }
    });
    match connected.await {
        Ok(connected) => connected.map_err(Trouble::of_read),
        Err(_elapsed) => Err(Trouble::NotDone("the server does not answer".to_owned())),
    }
}

/// Where a sentinel says that the master is, as machines know it.
async fn told_by(sentinel: &str) -> Option<String> {
    let asked = timeout(CONNECT_ALLOWED / 4, async {
        let mut server = connect(sentinel).await.ok()?;
        let masters = ask(&mut server, &["SENTINEL", "masters"]).await;
        let masters: Vec<BTreeMap<String, String>> = masters.ok()?;
        let master = masters.first()?;
        Some(format!("{}:{}", master.get("ip")?, master.get("port")?))
    });
    asked.await.ok()?
}

/// The master by the first sentinel that answers, that of the client's own machine before all others.
async fn master_of(place: &Place) -> Option<String> {
    let own = std::iter::once(&place.node);
    let others = place.nodes.keys().filter(|name| **name != place.node);
    for name in own.chain(others) {
        let sentinel = place.addresses.get(&format!("{name}:{SENTINEL_PORT}"))?;
        if let Some(master) = told_by(sentinel).await {
            return Some(master);
        }
    }
    None
}

async fn find(place: &Place) -> Result<MultiplexedConnection, Trouble> {
    if let Some(master) = master_of(place).await {
        let known = place.addresses.get(&master);
        let address = known.ok_or_else(|| {
            Trouble::NotDone(format!("{master} is not a machine of the topology"))
        })?;
        return master_at(address).await;
    }
    // Without sentinels, or if none answers, a master is who says so.
    let mut last = master_at(&place.address).await;
    for address in place.nodes.values() {
        if last.is_ok() {
            break;
        }
        last = master_at(address).await;
    }
    last
}

impl Client for Redis {
    async fn open(place: Place) -> Result<Redis, Trouble> {
        let server = Some(find(&place).await?);
        Ok(Redis {
            server,
            local: None,
            place,
        })
    }

    async fn call(&mut self, call: &Call) -> Result<Answer, Trouble> {
        if call.f == protocol::LEADER {
            let sentinel = format!(":{SENTINEL_PORT}");
            let mut known = self.place.addresses.keys();
            if !known.any(|address| address.ends_with(&sentinel)) {
                return Ok(Answer::fail(protocol::UNSUPPORTED));
            }
            return Ok(Answer::ok(json!(master_of(&self.place).await)));
        }
        let is_local = is_local(&self.place, call);
        let kept = match is_local {
            true => &mut self.local,
            false => &mut self.server,
        };
        let mut server = match kept.take() {
            Some(server) => server,
            None if is_local => {
                let connected = connect(&self.place.address).await;
                connected.map_err(|error| Trouble::from(error).of_read())?
            }
            None => find(&self.place).await?,
        };
        // After an error, the master is looked for again.
        let answer = carry_out(&mut server, call, self.place.kind).await?;
        *kept = Some(server);
        Ok(answer)
    }
}

async fn carry_out(
    server: &mut MultiplexedConnection,
    call: &Call,
    kind: WorkloadKind,
) -> Result<Answer, Trouble> {
    let (key, value) = (text(&call.key), call.value.to_string());
    let null = Value::Null;
    Ok(match call.f.as_str() {
        "read" => {
            let read = read(server, key, kind).await;
            Answer::ok(read.map_err(Trouble::of_read)?)
        }
        "write" => {
            ask::<()>(server, &["SET", key, &value]).await?;
            Answer::ok(null)
        }
        "cas" => {
            let (old, new) = (call.value[0].to_string(), call.value[1].to_string());
            let swapped: bool = ask(server, &["EVAL", CAS, "1", key, &old, &new]).await?;
            match swapped {
                true => Answer::ok(null),
                false => Answer::no(),
            }
        }
        "add" => {
            ask::<()>(server, &["SADD", key, &value]).await?;
            Answer::ok(null)
        }
        "enqueue" => {
            ask::<()>(server, &["RPUSH", QUEUE, &value]).await?;
            Answer::ok(null)
        }
        "dequeue" => Answer::ok(written(ask(server, &["LPOP", QUEUE]).await?)),
        "drain" => Answer::ok(drain(server).await?),
        _ => Answer::fail(protocol::UNSUPPORTED),
    })
}

async fn read(
    server: &mut MultiplexedConnection,
    key: &str,
    kind: WorkloadKind,
) -> Result<Value, Trouble> {
    Ok(match kind {
        WorkloadKind::Set => {
            let elements: Vec<Option<String>> = ask(server, &["SMEMBERS", key]).await?;
            elements.into_iter().map(written).collect()
        }
        _ => written(ask(server, &["GET", key]).await?),
    })
}

async fn drain(server: &mut MultiplexedConnection) -> Result<Value, Trouble> {
    let mut all = Vec::new();
    // If this is not answered, nothing was taken yet, and the drain can be asked again.
    let length = ask::<u64>(server, &["LLEN", QUEUE]).await;
    if length.map_err(Trouble::of_read)? == 0 {
        return Ok(all.into());
    }
    loop {
        match ask::<Option<String>>(server, &["LPOP", QUEUE]).await {
            Ok(None) => return Ok(all.into()),
            Ok(taken) => all.push(written(taken)),
            Err(trouble) if all.is_empty() => return Err(trouble),
            // What was taken so far is gone.
            Err(Trouble::NotDone(why) | Trouble::Conflict(why) | Trouble::Unknown(why)) => {
                return Err(Trouble::Unknown(why));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
        net::TcpListener,
    };

    use super::{super::nowhere, *};
    use crate::protocol::End;

    #[tokio::test]
    async fn nobody_knows_the_leader_without_sentinels() {
        let place = nowhere(WorkloadKind::Register);
        let mut redis = Redis {
            server: None,
            local: None,
            place,
        };
        let call = Call {
            f: protocol::LEADER.to_owned(),
            key: Value::Null,
            value: Value::Null,
        };
        let told = redis.call(&call).await;
        assert_eq!(told, Ok(Answer::fail(protocol::UNSUPPORTED)));
    }

    #[tokio::test]
    async fn a_drain_that_is_cut_off_at_once_took_nothing() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut server = connect(&address).await.unwrap();
        // The connection is lost.
        drop(listener.accept().await.unwrap());
        let told = drain(&mut server).await;
        assert!(matches!(told, Err(Trouble::NotDone(_))), "{told:?}");
    }

    #[tokio::test]
    async fn a_local_read_goes_to_the_own_machine_whatever_its_role() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let place = Place {
            address: listener.local_addr().unwrap().to_string(),
            reads: mvm_lab::topology::Reads::Local,
            ..nowhere(WorkloadKind::Register)
        };
        let mut redis = Redis {
            server: None,
            local: None,
            place,
        };
        let replica = async {
            let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
            while let Some(line) = lines.next_line().await.unwrap() {
                let answer = match line.as_str() {
                    "ROLE" => "*1\r\n$5\r\nslave\r\n",
                    "k1" => "$1\r\n7\r\n",
                    _ => continue,
                };
                lines.get_mut().write_all(answer.as_bytes()).await.unwrap();
            }
        };
        let call = Call {
            f: "read".to_owned(),
            key: json!("k1"),
            value: Value::Null,
        };
        tokio::select! {
            told = redis.call(&call) => assert_eq!(told, Ok(Answer::ok(json!(7)))),
            () = replica => panic!("the client left the replica"),
        }
    }

    /// Says that it is the master, answers the write of 7, and closes the connection. Then it is there for the next one.
    async fn serve(listener: TcpListener, answer: &str, writes: &mut u32) {
        while let Ok((stream, _)) = listener.accept().await {
            let mut lines = BufReader::new(stream).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                let answer = match line.as_str() {
                    "ROLE" => "*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n",
                    "7" => answer,
                    _ => continue,
                };
                lines.get_mut().write_all(answer.as_bytes()).await.unwrap();
                if line == "7" {
                    *writes += 1;
                    break;
                }
            }
        }
    }

    async fn write_7(address: String) -> Answer {
        let place = Place {
            address,
            ..nowhere(WorkloadKind::Register)
        };
        let mut redis = Redis::open(place).await.unwrap();
        let call = Call {
            f: "write".to_owned(),
            key: json!("k1"),
            value: json!(7),
        };
        redis.call(&call).await.unwrap_or_else(Answer::from)
    }

    #[tokio::test]
    async fn a_write_is_sent_once_and_only_a_refused_one_was_surely_not_done() {
        for (answer, expected) in [
            ("+OK\r\n", End::Ok),
            ("-READONLY a replica\r\n", End::Fail),
            ("-NOREPLICAS too few\r\n", End::Fail),
            // The connection closes in the middle of an answer, or before one.
            ("$6\r\nhal", End::Info),
            ("", End::Info),
        ] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let mut writes = 0;
            let told = tokio::select! {
                told = write_7(address) => told,
                () = serve(listener, answer, &mut writes) => panic!("the server ended"),
            };
            assert_eq!((told.end, writes), (expected, 1), "{answer:?}: {told:?}");
        }
    }
}
