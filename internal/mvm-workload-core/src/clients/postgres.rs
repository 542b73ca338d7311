//! PostgreSQL: the server that is not a standby, as the user and in the database `postgres`.
//!
//! Transactions use the isolation level that the history is checked for.

#[cfg(test)]
mod tests;

use std::{fmt::Write as _, future::poll_fn, sync::Arc};

use mvm_check_core::checkers::{DataModel, Level};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use tokio::task::JoinSet;
use tokio_postgres::{AsyncMessage, Error, NoTls, SimpleQueryMessage, error::Severity};

use super::{
    Client, ClientError,
    deadline::Deadline,
    is_local,
    leader_finder::{ClusterView, Leader, LeaderFinder, LeaderProbe, PROBE_TIMEOUT},
    or_initial, text,
};
use crate::{
    generator::BALANCE,
    protocol::{self, Answer, Call, ClientConfig},
};

const TABLES: &str = "
    create table if not exists registers (key text primary key, value bigint);
    create table if not exists elements (key text, element bigint, primary key (key, element));
    create table if not exists lists (key text primary key, elements text);
    create table if not exists accounts (name text primary key, balance bigint);";
/// The name of a WAL file begins with the timeline, which each promotion increases.
const TIMELINE: &str = "select left(pg_walfile_name(pg_current_wal_lsn()), 8)";

pub(super) struct Postgres {
    /// The connection to the primary, which is dropped after an error.
    connection: Option<Connection>,
    /// The server of the client's machine, for local reads.
    local: Option<Connection>,
    leader_finder: LeaderFinder<Connection>,
    config: ClientConfig,
}

impl From<Error> for ClientError {
    fn from(error: Error) -> ClientError {
        let Some(reported) = error.as_db_error() else {
            return ClientError::Unknown(error.to_string());
        };
        classify_sqlstate(reported.code().code(), reported.message())
    }
}

/// Classifies an error of the server by its SQLSTATE.
fn classify_sqlstate(code: &str, message: &str) -> ClientError {
    let why = format!("{code}: {message}");
    if !was_rolled_back(code) {
        ClientError::Unknown(why)
    } else if code.starts_with("40") {
        // Class 40 has serialization failures and deadlocks.
        ClientError::Conflict(why)
    } else {
        ClientError::NotDone(why)
    }
}

/// Whether an error means that the transaction was rolled back. Others may come after it was
/// committed here and not yet elsewhere.
fn was_rolled_back(code: &str) -> bool {
    // "Statement completion unknown", which PostgreSQL-compatible replicated systems return.
    const UNKNOWN: &str = "40003";
    let classes = ["22", "23", "25", "40", "42"];
    code != UNKNOWN && classes.iter().any(|class| code.starts_with(*class))
}

type Rows = Vec<Vec<Option<String>>>;

struct Connection {
    client: tokio_postgres::Client,
    /// The server's last warning.
    warning: Arc<Mutex<Option<String>>>,
    /// The deadline of the current operation.
    deadline: Deadline,
    /// Dropping this closes the socket, also while a query is running.
    _driver: JoinSet<()>,
}

impl LeaderProbe for Connection {
    async fn connect(address: &str) -> Result<Connection, ClientError> {
        let (host, port) = address.rsplit_once(':').unwrap_or((address, "5432"));
        let settings = format!("host={host} port={port} user=postgres dbname=postgres");
        let (client, mut socket) = tokio_postgres::connect(&settings, NoTls).await?;
        let warning = Arc::new(Mutex::new(None));
        let last = Arc::clone(&warning);
        // A warning is stored before the rest of its response is passed on.
        let driver = async move {
            while let Some(Ok(message)) = poll_fn(|context| socket.poll_message(context)).await {
                if let AsyncMessage::Notice(notice) = message
                    && notice.parsed_severity() == Some(Severity::Warning)
                {
                    *last.lock() = Some(notice.message().to_owned());
                }
            }
        };
        Ok(Connection {
            client,
            warning,
            deadline: Deadline::after(PROBE_TIMEOUT),
            _driver: JoinSet::from_iter([driver]),
        })
    }

    async fn view(&mut self) -> Result<ClusterView, ClientError> {
        self.deadline = Deadline::after(PROBE_TIMEOUT);
        let is_primary = first(&self.rows("select pg_is_in_recovery()").await?) == Some("f");
        let timeline = if is_primary {
            // Other systems that speak this protocol have no timelines.
            self.rows(TIMELINE).await.unwrap_or_default()
        } else {
            Rows::new()
        };
        let term = first(&timeline).and_then(|digits| u64::from_str_radix(digits, 16).ok());
        Ok(ClusterView {
            id: None,
            leader: is_primary.then_some(Leader::Itself),
            term: term.unwrap_or(0),
        })
    }
}

impl Connection {
    /// Returns all rows of all results, as strings.
    async fn rows(&self, query: &str) -> Result<Rows, ClientError> {
        let messages = self
            .deadline
            .request(self.client.simple_query(query))
            .await?;
        let rows = messages.iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some(row),
            _ => None,
        });
        let rows =
            rows.map(|row| (0..row.len()).map(move |index| row.get(index).map(str::to_owned)));
        Ok(rows.map(Iterator::collect).collect())
    }

    /// Runs a query that commits. If its wait for the standby is cancelled, the server reports
    /// success, and warns that the commit may not be replicated. That warning has no code of its
    /// own, and may be translated, so any warning makes the outcome unknown.
    async fn commit(&self, query: &str) -> Result<Rows, ClientError> {
        let take_warning = || self.warning.lock().take();
        take_warning();
        let rows = self.rows(query).await;
        take_warning().map_or(rows, |warning| Err(ClientError::Unknown(warning)))
    }
}

/// The first column of the first row.
fn first(rows: &Rows) -> Option<&str> {
    rows.first()?.first()?.as_deref()
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn number(text: Option<&String>) -> Value {
    let number = text.and_then(|text| text.parse::<i64>().ok());
    number.map_or(Value::Null, Value::from)
}

impl Client for Postgres {
    fn new(config: ClientConfig) -> Postgres {
        Postgres {
            connection: None,
            local: None,
            leader_finder: LeaderFinder::new(&config),
            config,
        }
    }

    async fn call(&mut self, call: &Call, deadline: Deadline) -> Result<Answer, ClientError> {
        if call.f == protocol::LEADER {
            return Ok(Answer::ok(json!(self.leader_finder.leader().await)));
        }
        let is_local = is_local(&self.config, call);
        let mut connection = match self.cached(is_local).take() {
            Some(connection) if !connection.client.is_closed() => connection,
            _ if is_local => {
                deadline
                    .connect(Connection::connect(&self.config.address))
                    .await?
            }
            _ => {
                deadline
                    .connect(self.leader_finder.connect_to_leader())
                    .await?
            }
        };
        connection.deadline = deadline;
        // An error drops the connection, which rolls back an open transaction.
        let answer = match self.execute(&connection, call).await {
            Err(ClientError::Conflict(_)) if ["txn", "transfer"].contains(&&*call.f) => {
                let ended = connection.rows("rollback").await;
                ended.map(|_| Answer::no()).map_err(ClientError::of_read)?
            }
            ended => ended?,
        };
        *self.cached(is_local) = Some(connection);
        Ok(answer)
    }
}

/// The statement that sets a register.
fn write(key: &str, value: &Value) -> String {
    format!(
        "insert into registers values ({key}, {value}) on conflict (key) do update set value = {value}"
    )
}

impl Postgres {
    fn cached(&mut self, is_local: bool) -> &mut Option<Connection> {
        if is_local {
            &mut self.local
        } else {
            &mut self.connection
        }
    }

    async fn execute(&self, connection: &Connection, call: &Call) -> Result<Answer, ClientError> {
        let (key, value) = (quoted(text(&call.key)), &call.value);
        let null = Value::Null;
        Ok(match call.f.as_str() {
            protocol::OPEN => Answer::ok(null),
            protocol::SETUP => {
                let mut tables = TABLES.to_owned();
                for account in &self.config.accounts {
                    let account = quoted(account);
                    let _ = write!(
                        tables,
                        "insert into accounts values ({account}, {BALANCE}) on conflict do nothing;"
                    );
                }
                connection.commit(&tables).await?;
                Answer::ok(null)
            }
            "read" => self.read(connection, &key).await?,
            "write" => {
                connection.commit(&write(&key, value)).await?;
                Answer::ok(null)
            }
            "cas" => {
                let (old, new) = (&value[0], &value[1]);
                let query = format!(
                    "update registers set value = {new} where key = {key} and value = {old} returning value"
                );
                if connection.commit(&query).await?.is_empty() {
                    Answer::no()
                } else {
                    Answer::ok(null)
                }
            }
            "add" => {
                let query = match self.config.kind {
                    DataModel::Counter => format!(
                        "insert into registers values ({key}, {value}) on conflict (key) do update set value = registers.value + {value}"
                    ),
                    _ => format!("insert into elements values ({key}, {value})"),
                };
                connection.commit(&query).await?;
                Answer::ok(null)
            }
            "txn" => self.transaction(connection, value).await?,
            "transfer" => self.transfer(connection, value).await?,
            _ => Answer::fail(protocol::UNSUPPORTED),
        })
    }

    async fn read(&self, connection: &Connection, key: &str) -> Result<Answer, ClientError> {
        let (table, columns) = match self.config.kind {
            DataModel::Bank => ("accounts", "name, balance"),
            DataModel::Set => ("elements", "element"),
            _ => ("registers", "value"),
        };
        let of_key = match self.config.kind {
            DataModel::Bank => String::new(),
            _ => format!(" where key = {key}"),
        };
        let rows = connection
            .rows(&format!("select {columns} from {table}{of_key}"))
            .await?;
        let mut numbers = rows.iter().map(|row| number(row[row.len() - 1].as_ref()));
        Ok(Answer::ok(match self.config.kind {
            DataModel::Bank => {
                let names = rows.iter().map(|row| row[0].clone().unwrap_or_default());
                Value::Object(names.zip(numbers).collect::<Map<_, _>>())
            }
            DataModel::Set => numbers.collect(),
            kind => or_initial(numbers.next().unwrap_or_default(), kind),
        }))
    }

    async fn begin(&self, connection: &Connection) -> Result<(), ClientError> {
        let level = match self.config.consistency {
            Level::SnapshotIsolation => "repeatable read",
            Level::ReadCommitted => "read committed",
            _ => "serializable",
        };
        let begun = connection
            .rows(&format!("begin isolation level {level}"))
            .await;
        begun.map(drop).map_err(ClientError::of_read)
    }

    async fn transaction(
        &self,
        connection: &Connection,
        parts: &Value,
    ) -> Result<Answer, ClientError> {
        self.begin(connection).await?;
        let mut parts = parts.as_array().cloned().unwrap_or_default();
        for part in &mut parts {
            let key = quoted(text(&part[1]));
            let (is_list, value) = (self.config.kind == DataModel::Append, &part[2]);
            let query = match text(&part[0]) {
                "r" if is_list => format!("select elements from lists where key = {key}"),
                "r" => format!("select value from registers where key = {key}"),
                "w" => write(&key, value),
                _ => format!(
                    "insert into lists values ({key}, '{value}') on conflict (key) \
                     do update set elements = lists.elements || ',{value}'"
                ),
            };
            // Before the commit, nothing is done.
            let found = connection
                .rows(&query)
                .await
                .map_err(ClientError::of_read)?;
            if part[0] == "r" {
                let found = first(&found).unwrap_or_default();
                let json = if is_list {
                    &format!("[{found}]")
                } else {
                    found
                };
                part[2] = serde_json::from_str(json).unwrap_or(Value::Null);
            }
        }
        connection.commit("commit").await?;
        Ok(Answer::ok(parts.into()))
    }

    async fn transfer(
        &self,
        connection: &Connection,
        transfer: &Value,
    ) -> Result<Answer, ClientError> {
        self.begin(connection).await?;
        let [from, to] = ["from", "to"].map(|side| quoted(text(&transfer[side])));
        let amount = &transfer["amount"];
        let take = format!(
            "update accounts set balance = balance - {amount} where name = {from} and balance >= {amount} returning balance"
        );
        let taken = connection.rows(&take).await.map_err(ClientError::of_read)?;
        if taken.is_empty() {
            let ended = connection.rows("rollback").await;
            return ended.map(|_| Answer::no()).map_err(ClientError::of_read);
        }
        let give = format!("update accounts set balance = balance + {amount} where name = {to}");
        connection.rows(&give).await.map_err(ClientError::of_read)?;
        connection.commit("commit").await?;
        Ok(Answer::ok(Value::Null))
    }
}
