//! The clients that come with mvm-ci. Each follows the protocol of `docs/workloads.md`. `mvm-ci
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
mod postgres;
mod queue;
mod redis;

use async_recursion::async_recursion as boxed;
use mvm_check_core::checkers::DataModel;
use mvm_text::quoted;
use mvm_topology::Reads;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use self::deadline::Deadline;
use crate::protocol::{self, Answer, Call, ClientConfig};

/// The names of all clients.
pub const NAMES: &[&str] = &["etcd", "redis", "postgres", "queue"];

/// All workloads of a client; `None` if there is no such client.
pub(crate) fn models(name: &str) -> Option<&'static [DataModel]> {
    use DataModel::{Append, Bank, Counter, Lock, Queue, Register, RwRegister, Set};
    Some(match name {
        "etcd" => &[Register, Set, Append, Bank, Lock, Counter, RwRegister],
        "redis" => &[Register, Set, Queue, Counter],
        "postgres" => &[Register, Set, Append, Bank, Counter, RwRegister],
        "queue" => &[Queue],
        _ => return None,
    })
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
    /// The outcome is unknown.
    #[error("{0}")]
    Unknown(String),
}

impl From<ClientError> for Answer {
    fn from(error: ClientError) -> Answer {
        match error {
            ClientError::NotDone(why) | ClientError::Conflict(why) => Answer::fail(why),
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
            ClientError::NotDone(_) | ClientError::Conflict(_) => self,
        }
    }
}

/// Whether a call goes to the server of the client's own machine, which need not be the primary.
fn is_local(config: &ClientConfig, call: &Call) -> bool {
    config.reads == Reads::Local && call.f == "read"
}

/// Whether a call changes nothing.
fn is_read(call: &Call) -> bool {
    let mut parts = call.value.as_array().into_iter().flatten();
    call.f == "read" || call.f == "txn" && parts.all(|part| part[0] == "r")
}

/// A built-in client of one database.
trait Client {
    /// Creates a client without connecting.
    fn new(config: ClientConfig) -> Self;

    /// Executes one operation, and connects first if needed. `open` only checks that the system
    /// responds.
    async fn call(&mut self, call: &Call, deadline: Deadline) -> Result<Answer, ClientError>;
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
            Some(client) => respond(client, &call, Deadline::of(&call)).await,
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
    match client.call(call, deadline).await {
        Ok(answer) => answer,
        Err(error) if is_read(call) || call.f == protocol::OPEN => error.of_read().into(),
        Err(error) => error.into(),
    }
}

/// A string in a call; empty if the value is not a string.
fn text(value: &serde_json::Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The result of a read of one key: a counter without a value is 0.
fn or_initial(value: serde_json::Value, kind: DataModel) -> serde_json::Value {
    if value.is_null() && kind == DataModel::Counter {
        0.into()
    } else {
        value
    }
}
