//! The roles, errors and dialect of MySQL and MariaDB. The operations are in [`sql`](super::sql),
//! and the protocol is in [`wire`].

mod sources;
mod wire;

use self::{
    sources::Source,
    wire::{Table, Wire, WireError},
};
use super::{
    ClientError,
    leader_finder::{ClusterView, Leader, LeaderProbe},
    sql::{Dialect, QueryResult, SqlClient, SqlConnection},
};
use crate::protocol::ClientConfig;

// The present and the former spelling of each statement. Servers know one or both.
const SOURCES: &[&str] = &["show replica status", "show slave status"];
const REPLICAS: &[&str] = &["show replicas", "show slave hosts"];
/// Only the first includes sources that have a name.
const MARIADB_SOURCES: &[&str] = &["show all slaves status", "show slave status"];
const MODES: &str = "show global variables where variable_name in \
    ('version', 'wsrep_on', 'wsrep_provider', 'group_replication_single_primary_mode')";

pub(super) type Mysql = SqlClient<Connection>;

/// The SQLSTATE is too coarse, so errors are classified by their numbers.
impl From<WireError> for ClientError {
    fn from(error: WireError) -> ClientError {
        let why = error.to_string();
        let code = match error {
            WireError::Server { code, .. } => code,
            WireError::Method(_) => return ClientError::Unauthorized(why),
            WireError::Io(_) => return ClientError::Unknown(why),
        };
        match code {
            // Access is denied to a database, user, host, table or column.
            1044 | 1045 | 1698 | 1130 | 1142 | 1143 => ClientError::Unauthorized(why),
            // The password has expired, the account is locked, or TLS is required.
            1820 | 1862 | 3118 | 3159 => ClientError::Unauthorized(why),
            // There is no such database, table, or table in the storage engine.
            1049 | 1146 | 1932 => ClientError::Missing(why),
            // A row has changed since the snapshot; a deadlock, or a failed Galera certification.
            1020 | 1213 => ClientError::Conflict(why),
            // A lock was not granted in time, or the server is read-only.
            1205 | 1290 | 1792 | 1836 => ClientError::NotDone(why),
            // Among these is the "rollback" of Group Replication, 3101. A member that leaves its
            // group also reports it for commits that it has sent to the others.
            _ => ClientError::Unknown(why),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Replication {
    SinglePrimary,
    Galera,
    MultiPrimaryGroup,
}

pub(super) struct Connection {
    wire: Wire,
    replication: Replication,
    is_mariadb: bool,
    /// Whether the workload has no other server.
    is_alone: bool,
    /// The id of a source that replicated from this server in turn, at the last check.
    peer: Option<String>,
    /// Whether it was writable and its replication stopped on purpose, at the last check.
    is_detached: bool,
    /// The quoted name of the database.
    database: String,
    /// The database is selected on first use, since `setup` may have to create it.
    is_selected: bool,
    /// The isolation level that was set for the session.
    isolation: Option<&'static str>,
}

impl LeaderProbe for Connection {
    async fn connect(address: &str, config: &ClientConfig) -> Result<Connection, ClientError> {
        let user = config.user.as_deref().unwrap_or("root");
        let password = config.password.as_deref().unwrap_or_default();
        let database = config.database.as_deref().unwrap_or("mvm_ci");
        let mut wire = Wire::connect(address, user, password).await?;
        // With another default of the server, single statements would never be committed.
        wire.query("set autocommit = 1").await?;
        let modes = show(&mut wire, &[MODES]).await?;
        Ok(Connection {
            replication: replication(&modes),
            is_mariadb: modes.column(&["Value"]).concat().contains("MariaDB"),
            is_alone: config.nodes.len() == 1,
            peer: None,
            is_detached: false,
            wire,
            database: format!("`{}`", database.replace('`', "``")),
            is_selected: false,
            isolation: None,
        })
    }

    async fn view(&mut self) -> Result<ClusterView, ClientError> {
        if self.replication == Replication::Galera {
            let ready = self.wire.query("show status like 'wsrep_ready'").await?;
            if ready.column(&["Value"]) == ["OFF"] {
                return Err(ClientError::NotDone("wsrep_ready is OFF".to_owned()));
            }
        }
        // A proxy that sends reads to replicas sends a transaction to the primary.
        self.wire.query("begin").await?;
        let view = self.role().await?;
        self.wire.query("rollback").await?;
        Ok(view)
    }

    fn may_be_promoted(&self) -> bool {
        self.is_detached
    }
}

impl Connection {
    /// The server's claim to be a primary. There are no terms, but a server without a source
    /// outranks one that has a source.
    async fn role(&mut self) -> Result<ClusterView, ClientError> {
        let view = |leader, term| ClusterView {
            id: None,
            leader,
            term,
        };
        self.is_detached = false;
        if self.is_read_only().await? {
            return Ok(view(None, 0));
        }
        if self.replication != Replication::SinglePrimary {
            return Ok(view(Some(Leader::OneOfMany), 1));
        }
        let Some(sources) = self.sources().await? else {
            let id = self.wire.query("select @@global.server_id").await?;
            let id = id.result.first().unwrap_or_default().to_owned();
            return Ok(view(Some(Leader::Presumed(id)), 1));
        };
        if sources.is_empty() {
            return Ok(view(Some(Leader::Itself), 1));
        }
        // Replicas are writable by default, and a backup also stops replication.
        self.is_detached = sources.iter().all(|it| it.is_stopped && !it.is_broken);
        let is_primary = self.is_mutual(&sources).await? || self.is_detached && self.is_alone;
        Ok(view(is_primary.then_some(Leader::Itself), 0))
    }

    /// Returns `None` if the user may not see them.
    async fn sources(&mut self) -> Result<Option<Vec<Source>>, ClientError> {
        let spellings = if self.is_mariadb {
            MARIADB_SOURCES
        } else {
            SOURCES
        };
        let status = show(&mut self.wire, spellings).await?;
        Ok((!status.columns.is_empty()).then(|| Source::all_in(&status)))
    }

    /// Whether a source replicates from this server in turn, or did until it became unreachable.
    async fn is_mutual(&mut self, sources: &[Source]) -> Result<bool, ClientError> {
        let replicas = show(&mut self.wire, REPLICAS).await?;
        let replicas = replicas.column(&["Server_Id"]);
        let peer = sources.iter().find(|source| {
            replicas.contains(&source.id.as_str())
                || source.is_unreachable && self.peer.as_ref() == Some(&source.id)
        });
        self.peer = peer.map(|source| source.id.clone());
        Ok(self.peer.is_some())
    }

    async fn is_read_only(&mut self) -> Result<bool, ClientError> {
        let setting = self.wire.query("select @@global.read_only").await?;
        Ok(!matches!(setting.result.first(), Some("0" | "OFF")))
    }

    async fn select_database(&mut self) -> Result<(), ClientError> {
        if !self.is_selected {
            self.wire.query(&format!("use {}", self.database)).await?;
            self.is_selected = true;
        }
        Ok(())
    }
}

/// Runs the first of these statements that the server has and allows. Without one, the result is
/// empty.
async fn show(wire: &mut Wire, spellings: &[&str]) -> Result<Table, WireError> {
    // Bad syntax, a proxy's general error, a missing privilege or feature.
    const UNAVAILABLE: [u16; 4] = [1064, 1105, 1227, 1235];
    for statement in spellings {
        match wire.query(statement).await {
            Err(WireError::Server { code, .. }) if UNAVAILABLE.contains(&code) => {}
            ended => return ended,
        }
    }
    Ok(Table::default())
}

/// Interprets the result of [`MODES`].
fn replication(modes: &Table) -> Replication {
    let value = |name| {
        let mut rows = modes.result.rows.iter();
        let row = rows.find(|row| row.first().and_then(Option::as_deref) == Some(name))?;
        row.get(1)?.as_deref()
    };
    // Not each server with Galera has a global `wsrep_on`.
    let has_provider = !matches!(value("wsrep_provider"), None | Some("" | "none"));
    if has_provider && value("wsrep_on") != Some("OFF") {
        Replication::Galera
    } else if value("group_replication_single_primary_mode") == Some("OFF") {
        Replication::MultiPrimaryGroup
    } else {
        Replication::SinglePrimary
    }
}

impl SqlConnection for Connection {
    const DIALECT: Dialect = Dialect {
        key: "`key`",
        key_type: "varchar(100)",
        text_type: "longtext",
        id_type: "bigint auto_increment",
        or_update: "on duplicate key update",
        or_keep: "on duplicate key update balance = balance",
        congested: "select count(*) from information_schema.processlist \
            where command = 'Query' and time > 0 having count(*) * 4 >= @@max_connections",
        generate: "insert into ids values (null)",
    };

    fn is_closed(&self) -> bool {
        self.wire.is_closed()
    }

    async fn query(&mut self, statement: &str) -> Result<QueryResult, ClientError> {
        self.select_database().await.map_err(ClientError::of_read)?;
        Ok(self.wire.query(statement).await?.result)
    }

    async fn begin(&mut self, isolation: &'static str) -> Result<(), ClientError> {
        if self.isolation != Some(isolation) {
            let set = format!("set session transaction isolation level {isolation}");
            self.query(&set).await?;
            self.isolation = Some(isolation);
        }
        self.query("begin").await.map(drop)
    }

    async fn create_database(&mut self) -> Result<(), ClientError> {
        match self.select_database().await {
            Err(ClientError::Missing(_)) => {
                let create = format!("create database if not exists {}", self.database);
                self.wire.query(&create).await?;
                Ok(())
            }
            selected => selected,
        }
    }

    async fn is_demoted(&mut self) -> Result<bool, ClientError> {
        // Outside a transaction this is cheaper, but a proxy may pass it to a replica.
        Ok(self.replication != Replication::Galera
            && self.role().await?.leader.is_none()
            && self.view().await?.leader.is_none())
    }

    async fn is_fenced(&mut self) -> Result<bool, ClientError> {
        Ok(self.replication != Replication::Galera
            && self.is_read_only().await?
            && self.view().await?.leader.is_none())
    }

    async fn has_broken_source(&mut self) -> Result<bool, ClientError> {
        Ok(self
            .sources()
            .await?
            .iter()
            .flatten()
            .any(|source| source.is_broken))
    }

    async fn is_delayed(&mut self) -> Result<bool, ClientError> {
        Ok(self
            .sources()
            .await?
            .iter()
            .flatten()
            .any(|source| source.is_delayed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::{Answer, Completion};

    #[test]
    fn an_error_that_may_follow_a_commit_is_unknown() {
        for (code, message, expected) in [
            (1213, "deadlock", Completion::Fail),
            (1290, "read-only", Completion::Fail),
            (1047, "Galera is not ready", Completion::Info),
            (1053, "shutdown", Completion::Info),
            (1062, "duplicate after a proxy's retry", Completion::Info),
            (1180, "error during commit", Completion::Info),
            (1317, "interrupted", Completion::Info),
            (2013, "a proxy lost its server", Completion::Info),
            (3100, "replication hook", Completion::Info),
            (3101, "rollback by a plugin", Completion::Info),
        ] {
            let message = message.to_owned();
            let answer = Answer::from(ClientError::from(WireError::Server { code, message }));
            assert_eq!(answer.end, expected, "{answer:?}");
        }
    }
}
