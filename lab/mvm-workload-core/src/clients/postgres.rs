//! PostgreSQL's connections, errors and dialect. The primary is the server that is neither a
//! standby nor a logical subscriber. The operations are in [`sql`](super::sql).

#[cfg(test)]
mod tests;

use std::{error::Error as _, future::poll_fn, sync::Arc};

use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_postgres::{AsyncMessage, Config, Error, NoTls, SimpleQueryMessage, error::Severity};

use super::{
    ClientError,
    leader_finder::{ClusterView, Leader, LeaderProbe},
    sql::{Dialect, QueryResult, SqlClient, SqlConnection},
};
use crate::protocol::ClientConfig;

/// The name of a WAL file begins with the timeline, which each promotion increases.
const TIMELINE: &str = "select left(pg_walfile_name(pg_current_wal_lsn()), 8)";
/// Has a row if a standby applies changes late, or gets only whole WAL files from an archive.
const DELAYED: &str = "select 1 from pg_settings \
    where name = 'recovery_min_apply_delay' and setting <> '0' \
    or name = 'restore_command' and setting <> '' \
    and exists (select 1 from pg_settings where name = 'primary_conninfo' and setting = '')";
/// Has a row if a table of the workload is the target of a subscription, even a disabled one.
const SUBSCRIBED: &str = "select 1 from pg_subscription_rel join pg_class c on c.oid = srrelid \
    where relname in ('registers', 'lists', 'elements', 'accounts', 'ids') \
    and pg_table_is_visible(c.oid)";
/// Has a row if a subscriber is set up for replication in both directions, as of version 16.
const MUTUAL: &str = "select 1 from pg_subscription, pg_publication where suborigin = 'none'";
/// Has a row if all subscriptions of this database are disabled.
const DISABLED: &str = "select 1 from pg_subscription join pg_database d on d.oid = subdbid \
    where datname = current_database() having not bool_or(subenabled)";
const CAN_PUBLISH: &str = "select 1 where current_setting('wal_level') = 'logical'";

pub(super) type Postgres = SqlClient<Connection>;

impl From<Error> for ClientError {
    fn from(error: Error) -> ClientError {
        if let Some(reported) = error.as_db_error() {
            // It has the code of a server that is starting, but lasts.
            if reported.detail() == Some("Hot standby mode is disabled.") {
                return ClientError::Unauthorized(super::NO_HOT_STANDBY.to_owned());
            }
            return classify_sqlstate(reported.code().code(), reported.message());
        }
        match error.source().map(ToString::to_string).as_deref() {
            // The library has no type for it.
            Some("password missing") => {
                ClientError::Unauthorized("the server asks for a password".to_owned())
            }
            Some(cause) => ClientError::Unknown(format!("{error}: {cause}")),
            None => ClientError::unknown(error),
        }
    }
}

/// Classifies an error of the server by its SQLSTATE.
fn classify_sqlstate(code: &str, message: &str) -> ClientError {
    let why = format!("{code}: {message}");
    match code {
        // The user, the password, the database, a privilege.
        "28000" | "28P01" | "3D000" | "42501" => ClientError::Unauthorized(why),
        "42P01" => ClientError::Missing(why),
        _ if !was_rolled_back(code) => ClientError::Unknown(why),
        // Class 40 has serialization failures and deadlocks.
        _ if code.starts_with("40") => ClientError::Conflict(why),
        _ => ClientError::NotDone(why),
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

pub(super) struct Connection {
    client: tokio_postgres::Client,
    /// Whether the workload has no other server.
    is_alone: bool,
    /// Whether it was a subscriber with only disabled subscriptions, at the last check.
    is_detached: bool,
    /// Only a publisher can become a replica without a restart.
    can_publish: Option<bool>,
    /// The server's last warning.
    warning: Arc<Mutex<Option<String>>>,
    /// Dropping this closes the socket, also while a query is running.
    _driver: JoinSet<()>,
}

impl LeaderProbe for Connection {
    async fn connect(address: &str, config: &ClientConfig) -> Result<Connection, ClientError> {
        let (host, port) = address.rsplit_once(':').unwrap_or((address, "5432"));
        let mut settings = Config::new();
        settings
            .host(host)
            .port(port.parse().map_err(ClientError::unknown)?)
            .user(config.user.as_deref().unwrap_or("postgres"))
            .dbname(config.database.as_deref().unwrap_or("postgres"));
        if let Some(password) = &config.password {
            settings.password(password);
        }
        let (client, mut socket) = settings.connect(NoTls).await?;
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
            is_alone: config.nodes.len() == 1,
            is_detached: false,
            can_publish: None,
            warning,
            _driver: JoinSet::from_iter([driver]),
        })
    }

    async fn view(&mut self) -> Result<ClusterView, ClientError> {
        let is_writable = self.query("select pg_is_in_recovery()").await?.first() == Some("f");
        let is_subscriber = is_writable && self.is_subscriber().await?;
        self.is_detached = is_subscriber && self.has_row(DISABLED).await?;
        let is_primary = is_writable && !is_subscriber;
        let timeline = if is_primary {
            // Other systems that speak this protocol have no timelines.
            self.query(TIMELINE).await.unwrap_or_default()
        } else {
            QueryResult::default()
        };
        let term = timeline
            .first()
            .and_then(|digits| u64::from_str_radix(digits, 16).ok());
        Ok(ClusterView {
            id: None,
            leader: is_primary.then_some(Leader::Itself),
            term: term.unwrap_or(0),
        })
    }

    fn may_be_promoted(&self) -> bool {
        self.is_detached
    }
}

impl Connection {
    /// A subscriber takes writes, which its publisher never gets.
    async fn is_subscriber(&mut self) -> Result<bool, ClientError> {
        Ok(!self.is_alone && self.has_row(SUBSCRIBED).await? && !self.has_row(MUTUAL).await?)
    }

    /// Older versions, and other systems that speak this protocol, may refuse the query.
    async fn has_row(&mut self, query: &str) -> Result<bool, ClientError> {
        let is_row = |message: &_| matches!(message, SimpleQueryMessage::Row(_));
        match self.client.simple_query(query).await {
            Ok(messages) => Ok(messages.iter().any(is_row)),
            Err(error) if error.as_db_error().is_some() => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

impl SqlConnection for Connection {
    const DIALECT: Dialect = Dialect {
        key: "key",
        key_type: "text",
        text_type: "text",
        id_type: "bigserial",
        or_update: "on conflict (key) do update set",
        or_keep: "on conflict do nothing",
        congested: "select 1 from pg_stat_get_activity(null) \
            where wait_event_type = 'Lock' or wait_event = 'SyncRep' \
            having count(*) * 4 >= current_setting('max_connections')::int",
        generate: "insert into ids default values returning id",
    };

    fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    async fn query(&mut self, statement: &str) -> Result<QueryResult, ClientError> {
        let mut result = QueryResult::default();
        for message in self.client.simple_query(statement).await? {
            match message {
                SimpleQueryMessage::Row(row) => {
                    let columns =
                        (0..row.len()).map(|index| Ok(row.try_get(index)?.map(str::to_owned)));
                    result.rows.push(columns.collect::<Result<_, Error>>()?);
                }
                SimpleQueryMessage::CommandComplete(count) => result.matched = count,
                _ => {}
            }
        }
        Ok(result)
    }

    /// If the wait for the standby is cancelled, the server reports success, and warns that the
    /// commit may not be replicated. That warning has no code of its own, and may be translated, so
    /// any warning makes the outcome unknown.
    async fn commit(&mut self, statement: &str) -> Result<QueryResult, ClientError> {
        self.warning.lock().take();
        let result = self.query(statement).await;
        let warning = self.warning.lock().take();
        warning.map_or(result, |warning| Err(ClientError::Unknown(warning)))
    }

    async fn begin(&mut self, isolation: &'static str) -> Result<(), ClientError> {
        let begin = format!("begin isolation level {isolation}");
        self.query(&begin).await.map(drop)
    }

    async fn is_demoted(&mut self) -> Result<bool, ClientError> {
        if self.can_publish.is_none() {
            self.can_publish = Some(self.has_row(CAN_PUBLISH).await?);
        }
        Ok(self.can_publish == Some(true) && self.is_subscriber().await?)
    }

    async fn is_delayed(&mut self) -> Result<bool, ClientError> {
        self.has_row(DELAYED).await
    }
}
