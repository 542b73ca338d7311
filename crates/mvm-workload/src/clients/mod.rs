//! The clients that come with mvm-ci. Each is a program by the protocol of `docs/workloads.md`, as those of users are:
//! `mvm-ci client NAME` runs one on standard input and output.
//!
//! None repeats an operation. An error after something was sent means that nobody knows, unless the system says that it did nothing.

mod etcd;
mod http;
mod postgres;
mod queue;
mod redis;

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use mvm_lab::topology::{Reads, WorkloadKind};
use mvm_text::quoted;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    time::timeout,
};

use crate::protocol::{self, Answer, Call, Place};

/// The names of all clients.
pub const NAMES: &[&str] = &["etcd", "redis", "postgres", "queue"];
/// How long it may take to find a server that answers. Each may take a quarter of it, as guests may be slow.
const CONNECT_ALLOWED: Duration = Duration::from_secs(8);

/// What a client knows; nothing if there is none of this name.
pub fn kinds(name: &str) -> Option<&'static [WorkloadKind]> {
    Some(match name {
        "etcd" => etcd::KINDS,
        "redis" => redis::KINDS,
        "postgres" => postgres::KINDS,
        "queue" => queue::KINDS,
        _ => return None,
    })
}

/// Whether the system of a client gives an element of a queue out again if it does not hear that it was taken.
pub(crate) fn may_deliver_again(name: &str) -> bool {
    name == "queue"
}

/// Why an operation has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Trouble {
    /// It was surely not done.
    NotDone(String),
    /// It was not done because the server chose another transaction, as a healthy one does.
    Conflict(String),
    /// Nobody knows.
    Unknown(String),
}

impl From<Trouble> for Answer {
    fn from(trouble: Trouble) -> Answer {
        match trouble {
            Trouble::NotDone(why) | Trouble::Conflict(why) => Answer::fail(why),
            Trouble::Unknown(why) => Answer::info(why),
        }
    }
}

impl Trouble {
    /// The same for an operation that changes nothing.
    fn of_read(self) -> Trouble {
        match self {
            Trouble::Unknown(why) => Trouble::NotDone(why),
            Trouble::NotDone(_) | Trouble::Conflict(_) => self,
        }
    }
}

/// Whether a call goes to the server of the client's own machine, which need not be the primary.
fn is_local(place: &Place, call: &Call) -> bool {
    place.reads == Reads::Local && call.f == "read"
}

/// A database as its clients use it.
trait Client: Sized {
    /// Connects, and returns only if the system answers.
    async fn open(place: Place) -> Result<Self, Trouble>;

    /// Carries out one operation.
    async fn call(&mut self, call: &Call) -> Result<Answer, Trouble>;
}

/// Is a client until standard input ends.
///
/// # Errors
///
/// If there is none of this name, or standard input or output fails.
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
        let answer = if call.f == protocol::OPEN {
            let place: Place = serde_json::from_value(call.value)?;
            match timeout(CONNECT_ALLOWED, C::open(place)).await {
                Ok(Ok(opened)) => {
                    client = Some(opened);
                    Answer::ok(serde_json::Value::Null)
                }
                Ok(Err(trouble)) => Answer::from(trouble.of_read()),
                Err(_elapsed) => Answer::fail("the server does not answer"),
            }
        } else if let Some(client) = &mut client {
            client.call(&call).await.unwrap_or_else(Answer::from)
        } else {
            Answer::fail("the client was not opened")
        };
        let mut line = serde_json::to_vec(&answer)?;
        line.push(b'\n');
        output.write_all(&line).await?;
        output.flush().await?;
    }
    Ok(())
}

/// A text of a call, or of a part of it.
fn text(value: &serde_json::Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A place without machines.
#[cfg(test)]
fn nowhere(kind: WorkloadKind) -> Place {
    Place {
        client: 0,
        node: "n1".to_owned(),
        address: String::new(),
        nodes: std::collections::BTreeMap::new(),
        addresses: std::collections::BTreeMap::new(),
        kind,
        consistency: mvm_lab::topology::Promise::Linearizable,
        reads: Reads::Primary,
        accounts: crate::generator::Generator::accounts(kind),
    }
}
