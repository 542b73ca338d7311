//! Creates the tables, and upgrades them once every member runs this release.

use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use mvm_queue_core::{
    Query,
    sql::{self, TooOld},
};

use super::LocalRaft;
use crate::store::{GIVE_UP_AFTER, peers::until};

/// The interval between checks of the schema's version.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const MARK_RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl LocalRaft {
    /// Waits until this replica has at least this version, and upgrades it if this node leads.
    pub(crate) async fn reach_schema(&self, wanted: i64) -> Result<(), TooOld> {
        loop {
            if let Ok(version) = self.schema_version().await {
                sql::check_version(version)?;
                if version >= wanted {
                    return Ok(());
                }
                if self.lead().is_ok() && self.write_schema(version).await {
                    continue;
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Upgrades the schema as far as the members allow, until it is current.
    ///
    /// From version 4 it goes straight to 6. That serves release e267d37b too, as long as no leader
    /// uses more than [`Self::version`].
    pub(crate) async fn upgrade_schema(&self) {
        for version in [sql::RECORDS_VERSION, sql::VERSION] {
            while self.leader_version() < version {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            // The schema of a node that serves is not too old.
            let _ = self.reach_schema(version).await;
        }
        while self.mark_deployments().await.is_none() {
            tokio::time::sleep(MARK_RETRY_INTERVAL).await;
        }
    }

    /// Returns the version of the changes and queries that every possible leader knows.
    pub(crate) fn leader_version(&self) -> i64 {
        if self.replica.is_current() {
            sql::VERSION
        } else if self.replica.is_upgraded() {
            sql::RECORDS_VERSION
        } else {
            sql::SERVING_VERSION_MIN
        }
    }

    /// Returns the version that may be used on this replica.
    pub(super) async fn version(&self) -> Result<i64, String> {
        let allowed = self.leader_version().max(sql::RECORDS_VERSION);
        if self.schema.load(Ordering::Relaxed) >= allowed {
            return Ok(allowed);
        }
        Ok(self.schema_version().await?.min(allowed))
    }

    async fn schema_version(&self) -> Result<i64, String> {
        let statement = sql::select(&Query::SchemaVersion);
        let row = self.replica.glance(&statement).await?.concat();
        let version = row.parse::<i64>().map_err(|error| error.to_string())?;
        self.schema.fetch_max(version, Ordering::Relaxed);
        Ok(version)
    }

    /// Waits until this node leads, and marks the deployments from before the gate opened. A new or
    /// restored cluster has the current schema by then, so this is no part of the upgrade.
    async fn mark_deployments(&self) -> Option<()> {
        let is_this = |leader, _| leader == Some(self.replica.node());
        self.replica.wait_for_leader(is_this).await;
        drop(self.upgrading.write().await);
        self.barrier(Instant::now() + GIVE_UP_AFTER).await.ok()?;
        let names = self.replica.read(&sql::job_names()).await.ok()?;
        if !names.is_empty() {
            let mark = vec![sql::mark_deployments(&names)];
            let written = self.replica.write(mark, None);
            until(Instant::now() + GIVE_UP_AFTER, written).await?.ok()?;
        }
        Some(())
    }

    /// Proposes the upgrade, and returns whether it was applied. A repetition changes nothing.
    async fn write_schema(&self, from: i64) -> bool {
        let written = self.replica.write(sql::upgrade(from), None);
        if let Some(Err(error)) = until(Instant::now() + GIVE_UP_AFTER, written).await {
            tracing::warn!(%error, "could not create the tables; trying again");
        }
        self.schema_version().await.ok() > Some(from)
    }
}
