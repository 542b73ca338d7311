//! The client of SQL servers: which server gets an operation, and when a replica is ready. The
//! statements are in [`operations`], and each system's module has its [`SqlConnection`].

mod operations;

use std::time::Duration;

use mvm_check_core::checkers::Level;
use serde_json::{Value, json};

use self::operations::Session;
use super::{
    Client, ClientError, MARKER_POLL_INTERVAL,
    deadline::Deadline,
    is_local, is_read,
    leader_finder::{Leader, LeaderFinder, LeaderProbe},
    new_marker, no_faults, not_replicated, ready_without_login,
};
use crate::protocol::{self, Answer, Call, ClientConfig, Completion};

/// Clients that wrote to replicas would make a correct system fail.
const AMBIGUOUS: &str = "several servers are writable, and the user may not see which are \
    replicas; set read_only on these, or allow the user SHOW REPLICA STATUS";

const DEMOTED: &str = "the server is no longer a primary";
const CONGESTED: &str = "a quarter of the server's connections wait for a lock or a replica";
/// Each attempt at a congested server costs it a new connection.
const CONGESTED_PAUSE: Duration = Duration::from_secs(2);

/// The parts of statements in which systems differ.
pub(super) struct Dialect {
    /// The column `key`, which may be a reserved word.
    pub(super) key: &'static str,
    pub(super) key_type: &'static str,
    pub(super) text_type: &'static str,
    /// The type of a column whose values the server generates.
    pub(super) id_type: &'static str,
    /// Follows an insert, and precedes the assignment for a key that exists.
    pub(super) or_update: &'static str,
    /// Follows an insert of accounts, and keeps those that exist.
    pub(super) or_keep: &'static str,
    /// Inserts a row into `ids`, and returns its id.
    pub(super) generate: &'static str,
    /// Has a row if a quarter of the possible connections wait in a statement.
    pub(super) congested: &'static str,
}

/// The result of a statement.
#[derive(Debug, Default)]
pub(super) struct QueryResult {
    pub(super) rows: Vec<Vec<Option<String>>>,
    /// The number of rows that an update matched.
    pub(super) matched: u64,
}

impl QueryResult {
    /// The first column of the first row.
    pub(super) fn first(&self) -> Option<&str> {
        self.rows.first()?.first()?.as_deref()
    }
}

/// A connection to an SQL server. Dropping it closes the socket, which rolls back an open
/// transaction. Callers limit the time of each request.
pub(super) trait SqlConnection: LeaderProbe {
    const DIALECT: Dialect;

    fn is_closed(&self) -> bool;

    async fn query(&mut self, statement: &str) -> Result<QueryResult, ClientError>;

    /// Runs a statement that commits.
    async fn commit(&mut self, statement: &str) -> Result<QueryResult, ClientError> {
        self.query(statement).await
    }

    async fn begin(&mut self, isolation: &'static str) -> Result<(), ClientError>;

    /// Creates the database if it is missing, where a client can connect without one.
    async fn create_database(&mut self) -> Result<(), ClientError> {
        Ok(())
    }

    /// Whether a primary has become a replica.
    async fn is_demoted(&mut self) -> Result<bool, ClientError>;

    /// Whether the server has become read-only in a way that a privileged user overrides.
    async fn is_fenced(&mut self) -> Result<bool, ClientError> {
        Ok(false)
    }

    /// Whether replication into this server has ended at an error, as far as the user may see.
    async fn has_broken_source(&mut self) -> Result<bool, ClientError> {
        Ok(false)
    }

    /// Whether a replica is configured to stay behind its primary.
    async fn is_delayed(&mut self) -> Result<bool, ClientError>;
}

/// The isolation level at which a system is expected to meet a consistency level.
fn isolation(level: Level) -> &'static str {
    match level {
        Level::StrongSnapshotIsolation
        | Level::StrongSessionSnapshotIsolation
        | Level::SnapshotIsolation => "repeatable read",
        Level::StrongSessionReadCommitted | Level::ReadCommitted | Level::Eventual => {
            "read committed"
        }
        Level::ReadUncommitted => "read uncommitted",
        // The checker's repeatable read forbids write skew, which the servers' level of that name
        // allows.
        _ => "serializable",
    }
}

/// A system that only speaks the protocol may not know the query.
async fn is_congested<C: SqlConnection>(connection: &mut C) -> Result<bool, ClientError> {
    match connection.query(C::DIALECT.congested).await {
        Err(error) if connection.is_closed() => Err(error),
        found => Ok(found.is_ok_and(|found| !found.rows.is_empty())),
    }
}

pub(super) struct SqlClient<C> {
    /// The primary's machine and the connection to it, until an error.
    primary: Option<(String, C)>,
    /// The same for the server of the client's machine.
    local: Option<(String, C)>,
    /// Whether that server is a delayed replica, once a `fetch` has asked.
    is_delayed: Option<bool>,
    node: Option<String>,
    /// Whether the last statement was abandoned. Its session may live on in the server, and enough
    /// of these would lock out the very replica that they wait for.
    has_timed_out: bool,
    leader_finder: LeaderFinder<C>,
    config: ClientConfig,
}

impl<C: SqlConnection> Client for SqlClient<C> {
    fn new(config: ClientConfig) -> SqlClient<C> {
        SqlClient {
            primary: None,
            local: None,
            is_delayed: None,
            node: None,
            has_timed_out: false,
            leader_finder: LeaderFinder::new(&config),
            config,
        }
    }

    async fn call(&mut self, call: &Call, deadline: Deadline) -> Result<Answer, ClientError> {
        self.node = None;
        match call.f.as_str() {
            protocol::LEADER => {
                let leader = self.leader_finder.leader().await;
                Ok(if self.leader_finder.is_multi_primary() {
                    Answer::fail(protocol::UNSUPPORTED)
                } else {
                    Answer::ok(json!(leader))
                })
            }
            protocol::SETUP => {
                self.leader_finder.leader().await;
                if self.leader_finder.is_ambiguous() {
                    return Err(ClientError::Unauthorized(AMBIGUOUS.to_owned()));
                }
                self.execute(call, deadline).await
            }
            protocol::FAULTS => Ok(no_faults()),
            protocol::WRITE_MARKER => self.write_marker(deadline).await.map(Answer::ok),
            protocol::FIND_MARKER => self.find_marker(&call.key, deadline).await,
            protocol::READY => self.ready(deadline).await,
            _ => self.execute(call, deadline).await,
        }
    }

    fn node(&self) -> Option<&str> {
        self.node.as_deref()
    }
}

impl<C: SqlConnection> SqlClient<C> {
    fn cached(&mut self, is_local: bool) -> &mut Option<(String, C)> {
        if is_local {
            &mut self.local
        } else {
            &mut self.primary
        }
    }

    /// Takes a connection out of the cache, so that an error drops it.
    async fn connect(&mut self, is_local: bool) -> Result<(String, C), ClientError> {
        match self.cached(is_local).take() {
            Some((node, connection)) if !connection.is_closed() => Ok((node, connection)),
            _ if is_local => {
                let connection = C::connect(&self.config.address, &self.config).await?;
                Ok((self.config.node.clone(), connection))
            }
            _ => self.leader_finder.connect_to_leader().await,
        }
    }

    /// Whether the server of the client's machine lets it in, and is meant to have recent writes.
    async fn has_local_copy(&mut self) -> Result<bool, ClientError> {
        let (node, mut own) = match self.connect(true).await {
            Err(ClientError::Unauthorized(_)) => return Ok(false),
            connected => connected?,
        };
        let is_delayed = match self.is_delayed {
            Some(known) => known,
            None => own.is_delayed().await?,
        };
        self.is_delayed = Some(is_delayed);
        self.local = Some((node, own));
        Ok(!is_delayed)
    }

    async fn execute(&mut self, call: &Call, deadline: Deadline) -> Result<Answer, ClientError> {
        let is_local = match call.f.as_str() {
            protocol::FETCH => deadline.connect(self.has_local_copy()).await?,
            _ => is_local(&self.config, call),
        };
        let (node, mut connection) = deadline.connect(self.connect(is_local)).await?;
        self.node = Some(node.clone());
        if self.has_timed_out && deadline.connect(is_congested(&mut connection)).await? {
            drop(connection);
            deadline.sleep(CONGESTED_PAUSE).await;
            return Err(ClientError::NotDone(CONGESTED.to_owned()));
        }
        // A replica serves reads, and may take writes, which can break its replication.
        let checks_role = !is_local && self.config.nodes.len() > 1;
        if checks_role && !is_read(call) && deadline.connect(connection.is_demoted()).await? {
            return Err(ClientError::NotDone(DEMOTED.to_owned()));
        }
        let mut session = Session::new(&mut connection, &self.config, deadline);
        let answer = session.execute(call).await;
        self.has_timed_out = deadline.has_passed();
        let answer = answer?;
        if checks_role && is_read(call) {
            if deadline.request(connection.is_demoted()).await? {
                return Err(ClientError::NotDone(DEMOTED.to_owned()));
            }
        } else if checks_role && answer.end == Completion::Ok {
            // A demotion alone does not revoke an acknowledgement: that is how writes get lost.
            match deadline.request(connection.is_fenced()).await {
                Ok(false) => {}
                Ok(true) => return Err(ClientError::unknown(DEMOTED)),
                Err(_) => return Ok(answer),
            }
        }
        *self.cached(is_local) = Some((node, connection));
        Ok(answer)
    }

    /// Returns the marker's key.
    async fn write_marker(&mut self, deadline: Deadline) -> Result<Value, ClientError> {
        let write = new_marker();
        match self.execute(&write, deadline).await?.error {
            Some(conflict) => Err(ClientError::Conflict(conflict)),
            None => Ok(write.key),
        }
    }

    async fn find_marker(
        &mut self,
        key: &Value,
        deadline: Deadline,
    ) -> Result<Answer, ClientError> {
        let (_, mut own) = match deadline.connect(self.connect(true)).await {
            Ok(connected) => connected,
            Err(error) => return ready_without_login(&self.config, error),
        };
        if deadline.request(own.view()).await?.leader.is_none() {
            return Ok(Answer::ok(Value::Null));
        }
        let mut session = Session::new(&mut own, &self.config, deadline);
        Ok(Answer::ok(session.has_register(key).await?.into()))
    }

    /// A replica is ready when it has a marker that was written to the primary while the replica
    /// was running. The tables alone may have come with a backup, and the status of replication
    /// needs privileges. A deposed primary that still claims its role counts as a replica.
    async fn ready(&mut self, deadline: Deadline) -> Result<Answer, ClientError> {
        let (node, mut own) = match deadline.connect(self.connect(true)).await {
            Ok(connected) => connected,
            Err(error) => return ready_without_login(&self.config, error),
        };
        if deadline.request(own.has_broken_source()).await? {
            return Ok(Answer::fail(format!(
                "replication to {node} has ended at an error"
            )));
        }
        let needs_no_marker = match deadline.request(own.view()).await?.leader {
            Some(Leader::OneOfMany) => true,
            Some(_) => self
                .leader_finder
                .leader()
                .await
                .is_none_or(|leader| leader == node),
            None => deadline.request(own.is_delayed()).await?,
        };
        if needs_no_marker {
            return Ok(Answer::ok(Value::Null));
        }
        // A kept connection may lead to a deposed primary.
        self.primary = None;
        let marker = self.write_marker(deadline).await?;
        self.node = None;
        let mut replica = Session::new(&mut own, &self.config, deadline);
        while !deadline.has_passed() {
            match replica.has_register(&marker).await {
                Ok(true) => return Ok(Answer::ok(Value::Null)),
                Ok(false) => {}
                Err(_) if deadline.has_passed() => break,
                Err(error) => return Err(error),
            }
            tokio::time::sleep(MARKER_POLL_INTERVAL).await;
        }
        Ok(not_replicated(&self.config))
    }
}

#[cfg(test)]
mod tests {
    use mvm_check_core::checkers::DataModel;

    use super::*;

    #[test]
    fn each_level_has_its_isolation() {
        let levels = DataModel::Append.levels().iter();
        let lines = levels.map(|level| format!("{level}: {}\n", isolation(*level)));
        expect_test::expect![[r"
            linearizable: serializable
            strong-session-serializable: serializable
            serializable: serializable
            strong-snapshot-isolation: repeatable read
            strong-session-snapshot-isolation: repeatable read
            snapshot-isolation: repeatable read
            repeatable-read: serializable
            strong-session-read-committed: read committed
            read-committed: read committed
            read-uncommitted: read uncommitted
        "]]
        .assert_eq(&lines.collect::<String>());
    }
}
