//! The clients that come with mvm-ci. Each follows the protocol of `docs/clients.md`. `mvm-ci
//! client NAME` runs one on standard input and output.
//!
//! None repeats an operation. After an error, the outcome of a change that was sent is unknown,
//! unless the system reports that it did nothing. A client then drops its connection, and connects
//! again at its next operation.

mod deadline;
mod etcd;
mod http;
mod leader_finder;
#[cfg(test)]
mod mock;
mod mysql;
mod postgres;
mod queue;
mod redis;
mod sql;

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use mvm_check_core::checkers::DataModel;
use mvm_text::quoted;
use mvm_topology::Reads;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use self::deadline::Deadline;
use crate::protocol::{self, Answer, Call, ClientConfig};

/// The names of all clients.
pub const NAMES: &[&str] = &["etcd", "redis", "postgres", "mysql", "queue"];
/// The error of a PostgreSQL standby that accepts no login at all.
const NO_HOT_STANDBY: &str = "hot_standby is off";

/// A server may listen a moment before a script creates its users, so `setup` reports a refusal
/// only if it lasts this long.
const LOGIN_GRACE: Duration = Duration::from_secs(5);
const LOGIN_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The pause between two reads of a marker at a replica.
const MARKER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns whether a client supports `store` and `fetch`.
pub(crate) fn has_records(name: &str) -> bool {
    name != "queue"
}

/// All workloads of a client; `None` if there is no such client.
pub fn models(name: &str) -> Option<&'static [DataModel]> {
    use DataModel::{
        Append, Bank, Counter, FifoQueue, Kv, Lock, Mutex, Queue, Register, RwRegister, Set,
        Stream, UniqueIds,
    };
    Some(match name {
        "etcd" => &[
            Register, Set, Append, Bank, Lock, Counter, RwRegister, Kv, Mutex, UniqueIds, Stream,
        ],
        "redis" => &[
            Register, Set, Queue, Counter, Kv, FifoQueue, Mutex, UniqueIds,
        ],
        "postgres" | "mysql" => &[
            Register, Set, Append, Bank, Counter, RwRegister, Kv, UniqueIds,
        ],
        "queue" => &[Queue],
        _ => return None,
    })
}

/// A client's response to the request `faults`; an empty object if it declares none.
pub fn declared_faults(name: &str) -> serde_json::Value {
    match name {
        "etcd" => etcd::faults::declared(),
        "queue" => queue::faults::declared(),
        _ => serde_json::json!({}),
    }
}

/// Whether the client's queue redelivers an element whose acknowledgement was lost.
pub(crate) fn may_deliver_again(name: &str) -> bool {
    name == "queue"
}

/// The error of an operation, classified by whether it can have taken effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum ClientError {
    /// The operation did not take effect.
    #[error("{0}")]
    NotDone(String),
    /// The server aborted it in favour of another transaction, as a healthy server may.
    #[error("{0}")]
    Conflict(String),
    /// The server refused the user, the password or the database, or the user lacks a privilege.
    #[error("{0}")]
    Unauthorized(String),
    /// The operation did not take effect, since something that `setup` creates is not there.
    #[error("{0}")]
    Missing(String),
    /// The outcome is unknown.
    #[error("{0}")]
    Unknown(String),
}

impl From<ClientError> for Answer {
    fn from(error: ClientError) -> Answer {
        match error {
            ClientError::NotDone(why) | ClientError::Conflict(why) => Answer::fail(why),
            ClientError::Unauthorized(why) => {
                Answer::fail(format!("{}: {why}", protocol::UNAUTHORIZED))
            }
            ClientError::Missing(why) => Answer::fail(format!("{}: {why}", protocol::MISSING)),
            ClientError::Unknown(why) => Answer::info(why),
        }
    }
}

impl ClientError {
    fn unknown(error: impl ToString) -> ClientError {
        ClientError::Unknown(error.to_string())
    }

    /// Reclassifies the error of a read-only operation, whose outcome is never unknown.
    fn of_read(self) -> ClientError {
        match self {
            ClientError::Unknown(why) => ClientError::NotDone(why),
            ClientError::NotDone(_)
            | ClientError::Conflict(_)
            | ClientError::Unauthorized(_)
            | ClientError::Missing(_) => self,
        }
    }
}

/// Whether a call goes to the server of the client's own machine, which need not be the primary.
fn is_local(config: &ClientConfig, call: &Call) -> bool {
    config.reads == Reads::Local && is_single_read(call)
}

/// Whether a call is a read outside a transaction.
fn is_single_read(call: &Call) -> bool {
    matches!(call.f.as_str(), "read" | "get" | protocol::FETCH | "poll")
}

/// Whether a call changes nothing.
fn is_read(call: &Call) -> bool {
    let mut parts = call.value.as_array().into_iter().flatten();
    is_single_read(call) || call.f == "txn" && parts.all(|part| part[0] == "r")
}

/// Returns the write of a new marker: a checkpoint has those of earlier calls. Its key begins as
/// those of workloads do, for a user that may write only those.
fn new_marker() -> Call {
    Call {
        f: "write".to_owned(),
        key: format!("k-marker-{}", fastrand::u64(..)).into(),
        value: 1.into(),
        age: 0,
    }
}

/// The response to `ready` if a marker has not arrived.
fn not_replicated(config: &ClientConfig) -> Answer {
    Answer::fail(format!(
        "{} has not replicated a write of the primary",
        config.node
    ))
}

/// The response to `ready` and `find-marker` if the server of the client's machine does not let it
/// in. The topology's user may still have to be replicated. Without one, the replica is closed to
/// clients, and nothing can be known.
fn ready_without_login(config: &ClientConfig, error: ClientError) -> Result<Answer, ClientError> {
    let has_login = config.user.is_some() || config.password.is_some() || config.database.is_some();
    if matches!(&error, ClientError::Unauthorized(why) if !has_login || why == NO_HOT_STANDBY) {
        Ok(Answer::ok(serde_json::Value::Null))
    } else {
        Err(error)
    }
}

/// The response to `faults` of a client that declares none.
fn no_faults() -> Answer {
    Answer::ok(serde_json::json!({}))
}

/// A built-in client of one database.
trait Client {
    /// Creates a client without connecting.
    fn new(config: ClientConfig) -> Self;

    /// Executes one operation, and connects first if needed. `open` only checks that the system
    /// responds.
    async fn call(&mut self, call: &Call, deadline: Deadline) -> Result<Answer, ClientError>;

    /// The machine to which the last operation went; `None` if no server was chosen.
    fn node(&self) -> Option<&str>;
}

/// Runs the built-in client `name` until standard input ends.
///
/// # Errors
///
/// If no client has this name, or standard input or output fails.
#[boxed(?Send)]
pub async fn serve(name: &str) -> std::io::Result<()> {
    match name {
        "etcd" => answer::<etcd::Etcd>().await,
        "redis" => answer::<redis::Redis>().await,
        "postgres" => answer::<postgres::Postgres>().await,
        "mysql" => answer::<mysql::Mysql>().await,
        "queue" => answer::<queue::Queue>().await,
        _ => Err(std::io::Error::other(format!(
            "there is no client {}, there are {}",
            quoted(name),
            NAMES.join(", ")
        ))),
    }
}

async fn answer<C: Client>() -> std::io::Result<()> {
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let mut output = tokio::io::stdout();
    let mut client: Option<C> = None;
    while let Some(line) = lines.next_line().await? {
        let call: Call = serde_json::from_str(&line)?;
        if call.f == protocol::OPEN {
            client = Some(C::new(serde_json::from_value(call.value.clone())?));
        }
        let answer = match &mut client {
            Some(client) => {
                let mut answer = respond(client, &call, Deadline::of(&call)).await;
                answer.node = client.node().map(str::to_owned);
                answer
            }
            None => Answer::fail("the client was not opened"),
        };
        let mut line = serde_json::to_vec(&answer)?;
        line.push(b'\n');
        output.write_all(&line).await?;
        output.flush().await?;
    }
    Ok(())
}

async fn respond(client: &mut impl Client, call: &Call, deadline: Deadline) -> Answer {
    let grace = Deadline::after(LOGIN_GRACE);
    loop {
        let error = match client.call(call, deadline).await {
            Ok(answer) => return answer,
            Err(error) => error,
        };
        match (call.f.as_str(), error) {
            (protocol::SETUP, ClientError::Unauthorized(_)) if !grace.has_passed() => {
                tokio::time::sleep(LOGIN_RETRY_INTERVAL).await;
            }
            // The user may be limited to the keys and commands of its workload.
            (protocol::WRITE_MARKER, ClientError::Unauthorized(_)) => {
                return Answer::ok(serde_json::Value::Null);
            }
            // These ask about a system that is still forming, so no error is final.
            (protocol::OPEN | protocol::READY, error) => return Answer::fail(error.to_string()),
            (_, error) if is_read(call) => return error.of_read().into(),
            (_, error) => return error.into(),
        }
    }
}

/// The response to a conditional change.
fn done_if(is_done: bool) -> Answer {
    if is_done {
        Answer::ok(serde_json::Value::Null)
    } else {
        Answer::no()
    }
}

/// A string in a call; empty if the value is not a string.
fn text(value: &serde_json::Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The result of a read of one key: a counter without a value is 0, and a string is empty.
fn or_initial(value: serde_json::Value, kind: DataModel) -> serde_json::Value {
    match kind {
        DataModel::Counter if value.is_null() => 0.into(),
        DataModel::Kv if value.is_null() => "".into(),
        _ => value,
    }
}
