//! The queue's rules as statements for SQLite.

use mvm_queue_core::sql;
pub use mvm_queue_core::sql::{
    Corrupt, Statement, TooOld, VERSION, VERSION_QUERY, Value, check_version, encoded_bytes,
    merged, upgrade,
};

use crate::{Answer, Command, Outcome, Query, convert::convert_list, responses::convert_outcome};

/// Returns the statements that apply a batch of commands: see [`sql::statements`].
pub fn statements(commands: &[Command]) -> Vec<Statement> {
    sql::statements(&convert_list(commands.to_vec()))
}

/// Returns a statement that applies one command and reads its outcome: see [`sql::returning`].
pub fn returning(command: &Command) -> Option<Statement> {
    sql::returning(&command.clone().into())
}

/// Returns the statement that reads the outcomes of commands.
pub fn outcomes(commands: &[Command]) -> Statement {
    sql::outcomes(&convert_list(commands.to_vec()))
}

/// Decodes the rows of [`outcomes`]. A command that this replica has not applied gets `None`.
pub fn interpret(
    commands: &[Command],
    rows: impl IntoIterator<Item = String>,
) -> Result<Vec<Option<Outcome>>, Corrupt> {
    let outcomes = sql::interpret(&convert_list(commands.to_vec()), rows)?.into_iter();
    Ok(outcomes
        .map(|outcome| outcome.map(convert_outcome))
        .collect())
}

/// Returns the statement that answers a query.
pub fn select(query: &Query) -> Statement {
    sql::select(&query.clone().into())
}

/// Decodes the rows of [`select`].
pub fn answer(query: &Query, rows: impl IntoIterator<Item = String>) -> Result<Answer, Corrupt> {
    sql::answer(&query.clone().into(), rows).map(Into::into)
}
