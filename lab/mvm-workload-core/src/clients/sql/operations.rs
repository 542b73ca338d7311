//! The tables of each workload kind, and the statements of each operation.

use mvm_check_core::checkers::DataModel;
use serde_json::Value;

use super::{Dialect, QueryResult, SqlConnection, isolation};
use crate::{
    clients::{ClientError, deadline::Deadline, done_if, or_initial, text},
    generator::BALANCE,
    protocol::{self, Answer, Call, ClientConfig},
};

/// A connection during one operation.
pub(super) struct Session<'a, C> {
    connection: &'a mut C,
    config: &'a ClientConfig,
    deadline: Deadline,
}

impl<'a, C: SqlConnection> Session<'a, C> {
    pub(super) fn new(connection: &'a mut C, config: &'a ClientConfig, deadline: Deadline) -> Self {
        Session {
            connection,
            config,
            deadline,
        }
    }

    /// After an error, the caller must drop the connection.
    pub(super) async fn execute(&mut self, call: &Call) -> Result<Answer, ClientError> {
        match self.dispatch(call).await {
            Err(ClientError::Conflict(_)) if ["txn", "transfer"].contains(&&*call.f) => {
                self.roll_back().await
            }
            // Without the error, a `cas` would claim that it found another value.
            Err(ClientError::Conflict(why)) => Ok(Answer::fail(why)),
            ended => ended,
        }
    }

    pub(super) async fn has_register(&mut self, key: &Value) -> Result<bool, ClientError> {
        match self.register(&literal(text(key))).await {
            Err(ClientError::Missing(_)) => Ok(false),
            found => Ok(!found?.is_null()),
        }
    }

    async fn dispatch(&mut self, call: &Call) -> Result<Answer, ClientError> {
        let (key, value, dialect) = (&literal(text(&call.key)), &call.value, C::DIALECT);
        match call.f.as_str() {
            protocol::OPEN => Ok(Answer::ok(Value::Null)),
            protocol::SETUP => self.set_up().await,
            "read" => self.read(key).await.map(Answer::ok),
            "write" => self.change(&dialect.write(key, value)).await,
            "cas" => self.compare_and_set(key, &value[0], &value[1]).await,
            "add" if self.config.kind == DataModel::Counter => {
                self.change(&dialect.increase(key, value)).await
            }
            "add" => {
                self.change(&format!("insert into elements values ({key}, {value})"))
                    .await
            }
            "get" => Ok(Answer::ok(self.string(key).await?.into())),
            protocol::FETCH => {
                let found = self.select("elements from lists", key).await?;
                Ok(Answer::ok(found.first().into()))
            }
            "put" | protocol::STORE => self.change(&dialect.put(key, text(value))).await,
            "append" => self.change(&dialect.append(key, text(value))).await,
            "generate" => Ok(Answer::ok(number(
                self.commit(dialect.generate).await?.first(),
            ))),
            "txn" => self.transaction(value).await,
            "transfer" => self.transfer(value).await,
            _ => Ok(Answer::fail(protocol::UNSUPPORTED)),
        }
    }

    /// Runs a statement that commits nothing, so that each error is definite.
    async fn query(&mut self, statement: &str) -> Result<QueryResult, ClientError> {
        let result = self.deadline.request(self.connection.query(statement));
        result.await.map_err(ClientError::of_read)
    }

    async fn commit(&mut self, statement: &str) -> Result<QueryResult, ClientError> {
        self.deadline
            .request(self.connection.commit(statement))
            .await
    }

    async fn change(&mut self, statement: &str) -> Result<Answer, ClientError> {
        self.commit(statement).await?;
        Ok(Answer::ok(Value::Null))
    }

    async fn begin(&mut self) -> Result<(), ClientError> {
        let begin = self.connection.begin(isolation(self.config.consistency));
        self.deadline
            .request(begin)
            .await
            .map_err(ClientError::of_read)
    }

    async fn roll_back(&mut self) -> Result<Answer, ClientError> {
        self.query("rollback").await?;
        Ok(Answer::no())
    }

    async fn set_up(&mut self) -> Result<Answer, ClientError> {
        self.deadline
            .request(self.connection.create_database())
            .await?;
        for table in C::DIALECT.tables(self.config.kind) {
            self.commit(&format!("create table if not exists {table}"))
                .await?;
        }
        let accounts = self.config.accounts.iter();
        let rows = Vec::from_iter(accounts.map(|name| format!("({}, {BALANCE})", literal(name))));
        if !rows.is_empty() {
            let (rows, or_keep) = (rows.join(", "), C::DIALECT.or_keep);
            self.commit(&format!("insert into accounts values {rows} {or_keep}"))
                .await?;
        }
        Ok(Answer::ok(Value::Null))
    }

    async fn select(&mut self, source: &str, key: &str) -> Result<QueryResult, ClientError> {
        let statement = format!("select {source} where {} = {key}", C::DIALECT.key);
        self.query(&statement).await
    }

    async fn register(&mut self, key: &str) -> Result<Value, ClientError> {
        Ok(number(
            self.select("value from registers", key).await?.first(),
        ))
    }

    async fn string(&mut self, key: &str) -> Result<String, ClientError> {
        let found = self.select("elements from lists", key).await?;
        Ok(found.first().unwrap_or_default().to_owned())
    }

    async fn read(&mut self, key: &str) -> Result<Value, ClientError> {
        fn column(row: &[Option<String>], index: usize) -> Option<&str> {
            row.get(index)?.as_deref()
        }
        Ok(match self.config.kind {
            DataModel::Bank => {
                let found = self.query("select name, balance from accounts").await?;
                let rows = found.rows.iter();
                rows.map(|row| (column(row, 0).unwrap_or_default(), number(column(row, 1))))
                    .collect()
            }
            DataModel::Set => {
                let found = self.select("element from elements", key).await?;
                found
                    .rows
                    .iter()
                    .map(|row| number(column(row, 0)))
                    .collect()
            }
            kind => or_initial(self.register(key).await?, kind),
        })
    }

    async fn compare_and_set(
        &mut self,
        key: &str,
        old: &Value,
        new: &Value,
    ) -> Result<Answer, ClientError> {
        let column = C::DIALECT.key;
        let update =
            format!("update registers set value = {new} where {column} = {key} and value = {old}");
        Ok(done_if(self.commit(&update).await?.matched > 0))
    }

    async fn transaction(&mut self, parts: &Value) -> Result<Answer, ClientError> {
        self.begin().await?;
        let mut parts = parts.as_array().cloned().unwrap_or_default();
        for part in &mut parts {
            let key = &literal(text(&part[1]));
            match text(&part[0]) {
                "r" if self.config.kind == DataModel::Append => {
                    let list = self.string(key).await?;
                    part[2] = list.split_terminator(',').map(Some).map(number).collect();
                }
                "r" => part[2] = self.register(key).await?,
                "w" => drop(self.query(&C::DIALECT.write(key, &part[2])).await?),
                _ => {
                    let element = format!("{},", part[2]);
                    self.query(&C::DIALECT.append(key, &element)).await?;
                }
            }
        }
        self.commit("commit").await?;
        Ok(Answer::ok(parts.into()))
    }

    async fn transfer(&mut self, transfer: &Value) -> Result<Answer, ClientError> {
        self.begin().await?;
        let [from, to] = ["from", "to"].map(|side| literal(text(&transfer[side])));
        let amount = &transfer["amount"];
        let take = format!(
            "update accounts set balance = balance - {amount} \
             where name = {from} and balance >= {amount}"
        );
        if self.query(&take).await?.matched == 0 {
            return self.roll_back().await;
        }
        let give = format!("update accounts set balance = balance + {amount} where name = {to}");
        if self.query(&give).await?.matched == 0 {
            return Err(ClientError::Missing(format!("the account {to}")));
        }
        self.change("commit").await
    }
}

impl Dialect {
    /// The definitions of a kind's tables. Each kind has registers, for the markers of `ready`,
    /// and lists, for the records of `store`.
    fn tables(&self, kind: DataModel) -> Vec<String> {
        let Dialect {
            key,
            key_type,
            text_type,
            id_type,
            ..
        } = self;
        let registers = format!("registers ({key} {key_type} primary key, value bigint)");
        let lists = format!("lists ({key} {key_type} primary key, elements {text_type})");
        let own = match kind {
            DataModel::Set => {
                format!("elements ({key} {key_type}, element bigint, primary key ({key}, element))")
            }
            DataModel::Bank => format!("accounts (name {key_type} primary key, balance bigint)"),
            DataModel::UniqueIds => format!("ids (id {id_type} primary key)"),
            _ => return vec![registers, lists],
        };
        vec![registers, lists, own]
    }

    fn write(&self, key: &str, value: &Value) -> String {
        let or_update = self.or_update;
        format!("insert into registers values ({key}, {value}) {or_update} value = {value}")
    }

    fn increase(&self, key: &str, amount: &Value) -> String {
        format!("{} + registers.value", self.write(key, amount))
    }

    fn put(&self, key: &str, value: &str) -> String {
        let (value, or_update) = (literal(value), self.or_update);
        format!("insert into lists values ({key}, {value}) {or_update} elements = {value}")
    }

    fn append(&self, key: &str, suffix: &str) -> String {
        let (suffix, or_update) = (literal(suffix), self.or_update);
        format!(
            "insert into lists values ({key}, {suffix}) \
             {or_update} elements = concat(lists.elements, {suffix})"
        )
    }
}

/// Quotes a key or value of the generator. These have no backslash, on which dialects disagree.
fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn number(text: Option<&str>) -> Value {
    text.and_then(|text| text.parse::<i64>().ok()).into()
}
