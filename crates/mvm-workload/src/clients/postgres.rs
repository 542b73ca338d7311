//! PostgreSQL: the server that is not a standby, as the user and in the database `postgres`.
//!
//! The isolation level is the one that the verdict is against.

use std::fmt::Write as _;

use mvm_lab::topology::{Promise, WorkloadKind};
use serde_json::{Map, Value, json};
use tokio::time::timeout;
use tokio_postgres::{Client as Connection, Error, NoTls, SimpleQueryMessage};

use super::{CONNECT_ALLOWED, Client, Trouble, is_local, text};
use crate::{
    generator::BALANCE,
    protocol::{self, Answer, Call, Place},
};

pub(super) const KINDS: &[WorkloadKind] = &[
    WorkloadKind::Register,
    WorkloadKind::Set,
    WorkloadKind::Append,
    WorkloadKind::Bank,
];
const TABLES: &str = "
    create table if not exists registers (key text primary key, value bigint);
    create table if not exists elements (key text, element bigint, primary key (key, element));
    create table if not exists lists (key text primary key, elements text);
    create table if not exists accounts (name text primary key, balance bigint);";

pub(super) struct Postgres {
    /// The primary, until it is in trouble.
    connection: Option<Connection>,
    /// The server of the client's machine, for local reads.
    local: Option<Connection>,
    place: Place,
}

impl From<Error> for Trouble {
    fn from(error: Error) -> Trouble {
        let Some(said) = error.as_db_error() else {
            return Trouble::Unknown(error.to_string());
        };
        trouble_of(said.code().code(), said.message())
    }
}

/// Classifies an error of the server by its SQLSTATE.
fn trouble_of(code: &str, message: &str) -> Trouble {
    let why = format!("{code}: {message}");
    match was_rolled_back(code) {
        // Class 40 has serialization failures and deadlocks.
        true if code.starts_with("40") => Trouble::Conflict(why),
        true => Trouble::NotDone(why),
        false => Trouble::Unknown(why),
    }
}

/// Whether an error means that the transaction was rolled back. Others may come after it was committed here and not yet elsewhere.
fn was_rolled_back(code: &str) -> bool {
    // "Statement completion unknown", which replicated systems answer that speak this protocol.
    const UNKNOWN: &str = "40003";
    let classes = ["22", "23", "25", "40", "42"];
    code != UNKNOWN && classes.iter().any(|class| code.starts_with(*class))
}

/// Connects, and tells whether the server is the primary.
async fn connect(address: &str) -> Result<(Connection, bool), Trouble> {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, "5432"));
    let settings = format!("host={host} port={port} user=postgres dbname=postgres");
    let connected = timeout(CONNECT_ALLOWED / 4, async {
        let (client, connection) = tokio_postgres::connect(&settings, NoTls).await?;
        tokio::spawn(connection);
        let rows = rows(&client, "select pg_is_in_recovery()").await?;
        Ok((client, rows == [[Some("f".to_owned())]]))
    });
    match connected.await {
        Ok(connected) => connected.map_err(Trouble::of_read),
        Err(_elapsed) => Err(Trouble::NotDone("the server does not answer".to_owned())),
    }
}

/// The primary, and the machine that it is on.
async fn find(place: &Place) -> Result<(String, Connection), Trouble> {
    let mut last = Trouble::NotDone("there is no machine".to_owned());
    let own = std::iter::once((&place.node, &place.address));
    let others = place.nodes.iter().filter(|(name, _)| **name != place.node);
    for (name, address) in own.chain(others) {
        match connect(address).await {
            Ok((connection, true)) => return Ok((name.clone(), connection)),
            Ok((_, false)) => last = Trouble::NotDone("the server is a standby".to_owned()),
            Err(trouble) => last = trouble,
        }
    }
    Err(last)
}

/// All rows of all results, as text.
async fn rows(connection: &Connection, query: &str) -> Result<Vec<Vec<Option<String>>>, Trouble> {
    let answered = connection.simple_query(query).await?;
    let rows = answered.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => Some(row),
        _ => None,
    });
    let texts = rows.map(|row| (0..row.len()).map(move |place| row.get(place).map(str::to_owned)));
    Ok(texts.map(Iterator::collect).collect())
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn number(text: Option<&String>) -> Value {
    let number = text.and_then(|text| text.parse::<i64>().ok());
    number.map_or(Value::Null, Value::from)
}

impl Client for Postgres {
    async fn open(place: Place) -> Result<Postgres, Trouble> {
        let (_, connection) = find(&place).await?;
        Ok(Postgres {
            connection: Some(connection),
            local: None,
            place,
        })
    }

    async fn call(&mut self, call: &Call) -> Result<Answer, Trouble> {
        if call.f == protocol::LEADER {
            let found = find(&self.place).await;
            return Ok(Answer::ok(json!(found.ok().map(|(name, _)| name))));
        }
        if is_local(&self.place, call) {
            let connection = match self.local.take() {
                Some(connection) if !connection.is_closed() => connection,
                _ => connect(&self.place.address).await?.0,
            };
            let answer = self.carry_out(&connection, call).await?;
            self.local = Some(connection);
            return Ok(answer);
        }
        let connection = match self.connection.take() {
            Some(connection) if !connection.is_closed() => connection,
            _ => find(&self.place).await?.1,
        };
        // After an error, the primary is looked for again. A connection with an open transaction is of no use.
        let answer = match self.carry_out(&connection, call).await {
            Err(Trouble::Conflict(_)) if ["txn", "transfer"].contains(&&*call.f) => {
                let ended = rows(&connection, "rollback").await;
                ended.map(|_| Answer::no()).map_err(Trouble::of_read)?
            }
            ended => ended?,
        };
        self.connection = Some(connection);
        Ok(answer)
    }
}

impl Postgres {
    async fn carry_out(&self, connection: &Connection, call: &Call) -> Result<Answer, Trouble> {
        let (key, value) = (quoted(text(&call.key)), &call.value);
        let null = Value::Null;
        Ok(match call.f.as_str() {
            protocol::SETUP => {
                let mut tables = TABLES.to_owned();
                for account in &self.place.accounts {
                    let account = quoted(account);
                    let _ = write!(
                        tables,
                        "insert into accounts values ({account}, {BALANCE}) on conflict do nothing;"
                    );
                }
                rows(connection, &tables).await?;
                Answer::ok(null)
            }
            "read" => self
                .read(connection, &key)
                .await
                .map_err(Trouble::of_read)?,
            "write" => {
                let query = format!(
                    "insert into registers values ({key}, {value}) on conflict (key) do update set value = {value}"
                );
                rows(connection, &query).await?;
                Answer::ok(null)
            }
            "cas" => {
                let (old, new) = (&value[0], &value[1]);
                let query = format!(
                    "update registers set value = {new} where key = {key} and value = {old} returning value"
                );
                match rows(connection, &query).await?.is_empty() {
                    true => Answer::no(),
                    false => Answer::ok(null),
                }
            }
            "add" => {
                let query = format!("insert into elements values ({key}, {value})");
                rows(connection, &query).await?;
                Answer::ok(null)
            }
            "txn" => self.transaction(connection, value).await?,
            "transfer" => self.transfer(connection, value).await?,
            _ => Answer::fail(protocol::UNSUPPORTED),
        })
    }

    async fn read(&self, connection: &Connection, key: &str) -> Result<Answer, Trouble> {
        let (table, columns) = match self.place.kind {
            WorkloadKind::Bank => ("accounts", "name, balance"),
            WorkloadKind::Set => ("elements", "element"),
            _ => ("registers", "value"),
        };
        let of_key = match self.place.kind {
            WorkloadKind::Bank => String::new(),
            _ => format!(" where key = {key}"),
        };
        let rows = rows(
            connection,
            &format!("select {columns} from {table}{of_key}"),
        )
        .await?;
        let mut numbers = rows.iter().map(|row| number(row[row.len() - 1].as_ref()));
        Ok(Answer::ok(match self.place.kind {
            WorkloadKind::Bank => {
                let names = rows.iter().map(|row| row[0].clone().unwrap_or_default());
                Value::Object(names.zip(numbers).collect::<Map<_, _>>())
            }
            WorkloadKind::Set => numbers.collect(),
            _ => numbers.next().unwrap_or(Value::Null),
        }))
    }

    async fn begin(&self, connection: &Connection) -> Result<(), Trouble> {
        let level = match self.place.consistency {
            Promise::Linearizable | Promise::Serializable => "serializable",
            Promise::SnapshotIsolation => "repeatable read",
            Promise::ReadCommitted => "read committed",
        };
        let begun = rows(connection, &format!("begin isolation level {level}")).await;
        begun.map(drop).map_err(Trouble::of_read)
    }

    async fn transaction(&self, connection: &Connection, parts: &Value) -> Result<Answer, Trouble> {
        self.begin(connection).await?;
        let mut parts = parts.as_array().cloned().unwrap_or_default();
        for part in &mut parts {
            let key = quoted(text(&part[1]));
            let query = match part[0] == "r" {
                true => format!("select elements from lists where key = {key}"),
                false => {
                    let element = &part[2];
                    format!(
                        "insert into lists values ({key}, '{element}') on conflict (key) \
                         do update set elements = lists.elements || ',{element}'"
                    )
                }
            };
            // Before the commit, nothing is done.
            let found = rows(connection, &query).await.map_err(Trouble::of_read)?;
            if part[0] == "r" {
                let list = found.first().and_then(|row| row[0].clone());
                let list = list.unwrap_or_default();
                part[2] = serde_json::from_str(&format!("[{list}]")).unwrap_or(Value::Null);
            }
        }
        rows(connection, "commit").await?;
        Ok(Answer::ok(parts.into()))
    }

    async fn transfer(&self, connection: &Connection, transfer: &Value) -> Result<Answer, Trouble> {
        self.begin(connection).await?;
        let [from, to] = ["from", "to"].map(|side| quoted(text(&transfer[side])));
        let amount = &transfer["amount"];
        let take = format!(
            "update accounts set balance = balance - {amount} where name = {from} and balance >= {amount} returning balance"
        );
        let taken = rows(connection, &take).await.map_err(Trouble::of_read)?;
        if taken.is_empty() {
            let ended = rows(connection, "rollback").await;
            return ended.map(|_| Answer::no()).map_err(Trouble::of_read);
        }
        let give = format!("update accounts set balance = balance + {amount} where name = {to}");
        rows(connection, &give).await.map_err(Trouble::of_read)?;
        rows(connection, "commit").await?;
        Ok(Answer::ok(Value::Null))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conflict_is_known_by_its_code_also_in_a_read() {
        for (code, expected) in [("40001", true), ("40003", false), ("23505", false)] {
            let trouble = trouble_of(code, "no").of_read();
            assert_eq!(matches!(trouble, Trouble::Conflict(_)), expected, "{code}");
        }
    }

    #[test]
    fn only_what_was_rolled_back_was_surely_not_done() {
        for (code, expected) in [
            ("40001", true),
            ("40P01", true),
            ("23505", true),
            ("40003", false),
            ("57P01", false),
            ("53100", false),
        ] {
            assert_eq!(was_rolled_back(code), expected, "{code}");
        }
    }
}
