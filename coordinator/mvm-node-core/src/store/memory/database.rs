//! A SQLite database in memory, to which commands are applied as replicas apply them.

use std::{error::Error, slice, time::Duration};

use mvm_queue_core::{
    Answer, Command, Outcome, Query,
    sql::{self, Statement, Value},
};
use rusqlite::{
    Connection,
    backup::Backup,
    params_from_iter,
    types::{ToSqlOutput, ValueRef},
};

/// More than there are texts of statements.
const STATEMENTS: usize = 256;

#[derive(Debug)]
pub(super) struct Database(Connection);

impl Default for Database {
    /// An empty queue.
    fn default() -> Self {
        let connection = Connection::open_in_memory().expect("there is memory");
        connection.set_prepared_statement_cache_capacity(STATEMENTS);
        let mut database = Self(connection);
        let created = database.write(&sql::upgrade(0));
        created.expect("an empty database takes the schema");
        database
    }
}

impl Database {
    pub(super) fn apply(&mut self, command: &Command) -> Result<Outcome, Box<dyn Error>> {
        let commands = slice::from_ref(command);
        self.write(&sql::statements(commands))?;
        let rows = rows(&self.0, &sql::outcomes(commands))?;
        let outcome = sql::interpret(commands, rows)?.pop().flatten();
        Ok(outcome.ok_or("the command has left no outcome")?)
    }

    pub(super) fn answer(&self, query: &Query) -> Result<Answer, Box<dyn Error>> {
        let rows = rows(&self.0, &sql::select(query))?;
        Ok(sql::answer(query, rows)?)
    }

    /// Another one with the same contents.
    pub(super) fn copy(&self) -> rusqlite::Result<Self> {
        let mut copy = Connection::open_in_memory()?;
        Backup::new(&self.0, &mut copy)?.run_to_completion(i32::MAX, Duration::ZERO, None)?;
        Ok(Self(copy))
    }

    /// The last one stays, under no name, because the numbers of the next ones follow from its own.
    pub(super) fn forget_requests(&self) -> rusqlite::Result<()> {
        self.0.execute_batch(
            "DELETE FROM requests WHERE seq < (SELECT max(seq) FROM requests);
             UPDATE requests SET id = '';",
        )
    }

    /// All statements or none.
    fn write(&mut self, statements: &[Statement]) -> rusqlite::Result<()> {
        let transaction = self.0.transaction()?;
        for statement in statements {
            rows(&transaction, statement)?;
        }
        transaction.commit()
    }
}

/// Runs a statement to its end. Each row is one text.
pub(crate) fn rows(
    connection: &Connection,
    statement: &Statement,
) -> rusqlite::Result<Vec<String>> {
    let parameters = statement.parameters.iter().map(|value| {
        ToSqlOutput::Borrowed(match value {
            Value::Null => ValueRef::Null,
            Value::Integer(number) => ValueRef::Integer(*number),
            Value::Text(text) => ValueRef::Text(text.as_bytes()),
            Value::Blob(bytes) => ValueRef::Blob(bytes),
        })
    });
    let mut prepared = connection.prepare_cached(&statement.sql)?;
    let rows = prepared.query_map(params_from_iter(parameters), |row| row.get(0))?;
    rows.collect()
}
