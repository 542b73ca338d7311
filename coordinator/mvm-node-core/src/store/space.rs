//! Measures the data directory, and removes old backups when the queue needs their space.
//!
//! The refusal of changes on a full disk is in [`super::room`], and the expiry of backups by age in
//! [`super::backups`].

use std::{
    collections::BTreeSet,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use mvm_store_core::{SHORT_BYTES, database_bytes, free_bytes};

use super::{
    Backup, backups,
    room::{FOR_ALL_BYTES, FOR_NEW_BYTES, LOOK},
};
use crate::metrics::Metrics;

/// The interval between warnings about a lasting shortage.
const WARNING_INTERVAL: Duration = Duration::from_secs(3_600);

/// A job or a copy may take space only briefly, and btrfs and ZFS report freed space late.
const PATIENCE: Duration = Duration::from_secs(60);

/// Decides when a shortage justifies removing backups.
#[derive(Debug, Default)]
struct Shortage {
    /// The start of the shortage, or the last removal during it.
    since: Option<Instant>,
    /// Whether a removal has not shown its effect yet.
    awaits_space: bool,
}

impl Shortage {
    fn is_due(&mut self, usage: Usage, now: Instant) -> bool {
        if usage.free_bytes >= usage.needed_bytes() {
            *self = Self::default();
            return false;
        }
        let is_urgent = usage.free_bytes < SHORT_BYTES;
        self.awaits_space &= is_urgent;
        now - *self.since.get_or_insert(now) >= PATIENCE || is_urgent && !self.awaits_space
    }

    const fn note_removal(&mut self, now: Instant) {
        (self.since, self.awaits_space) = (Some(now), true);
    }
}

#[derive(Clone, Copy, Debug)]
struct Usage {
    free_bytes: u64,
    database_bytes: u64,
    /// Whether the backups are on the file system of the data directory.
    holds_backups: bool,
}

/// Watches a data directory whose store is in the folder `store`. Runs until dropped.
pub(crate) async fn keep(data_dir: PathBuf, store: PathBuf, metrics: Arc<Metrics>) {
    let folder = data_dir.join(backups::FOLDER);
    let mut warned: Option<Instant> = None;
    let mut shortage = Shortage::default();
    loop {
        let (data_dir, store) = (data_dir.clone(), store.clone());
        let measuring = tokio::task::spawn_blocking(move || Usage::measure(&data_dir, &store));
        let Ok(usage) = measuring.await else { return };
        let made = by_worth(backups::list(&folder).await.unwrap_or_default());
        usage.publish(&made, &metrics);
        let (free_bytes, needed_bytes) = (usage.free_bytes, usage.needed_bytes());
        let is_short = shortage.is_due(usage, Instant::now());
        let mut has_freed = false;
        for Backup { name, .. } in usage.surplus(&made).iter().filter(|_| is_short) {
            if tokio::fs::remove_file(folder.join(name)).await.is_ok() {
                tracing::warn!(name, free_bytes, "removed an old backup to free disk space");
                shortage.note_removal(Instant::now());
                has_freed = true;
            }
        }
        let is_due = warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
        if is_short && !has_freed && is_due {
            warned = Some(Instant::now());
            tracing::warn!(
                free_bytes,
                needed_bytes,
                "the disk of data_dir is short of space for a backup or a copy of the database; \
                 free some space, or lower retain_bytes"
            );
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// Moves all but the newest backup of each hour to the end, so a burst displaces no earlier day.
fn by_worth(made: Vec<Backup>) -> Vec<Backup> {
    let mut hours = BTreeSet::new();
    let is_newest = |it: &Backup| hours.insert(it.created_at_ms.0 / 3_600_000);
    let (newest, rest): (Vec<_>, _) = made.into_iter().partition(is_newest);
    [newest, rest].concat()
}

impl Usage {
    fn measure(data_dir: &Path, store: &Path) -> Self {
        let device = |path: &Path| path.metadata().map(|found| found.dev()).ok();
        Self {
            free_bytes: free_bytes(data_dir),
            database_bytes: database_bytes(store),
            holds_backups: device(data_dir) == device(&data_dir.join(backups::FOLDER)),
        }
    }

    fn publish(self, made: &[Backup], metrics: &Metrics) {
        let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        let host = &metrics.host;
        host.free_bytes.set(signed(self.free_bytes));
        host.database_bytes.set(signed(self.database_bytes));
        host.backups_bytes
            .set(signed(made.iter().map(|it| it.bytes).sum()));
        host.last_backup
            .set(made.first().map_or(0, |it| it.created_at_ms.0 / 1_000));
    }

    /// The free space for the next backup, which is rewritten once, or for a copy for another node.
    const fn needed_bytes(self) -> u64 {
        2 * self.database_bytes + SHORT_BYTES
    }

    /// Selects the fewest old backups whose removal reaches the highest attainable threshold of
    /// free space. The newest, which is the first of `made`, always stays.
    fn surplus(self, made: &[Backup]) -> &[Backup] {
        let reach = |goal: u64| {
            let (mut free, mut kept) = (self.free_bytes, made.len());
            while free < goal && kept > 1 && self.holds_backups {
                kept -= 1;
                free += made[kept].bytes;
            }
            (free >= goal).then(|| &made[kept..])
        };
        let goals = [
            self.needed_bytes(),
            SHORT_BYTES,
            FOR_NEW_BYTES,
            FOR_ALL_BYTES,
        ];
        goals.into_iter().find_map(reach).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use mvm_queue_core::UnixMillis;

    use super::*;

    #[test]
    fn only_an_urgent_or_lasting_shortage_removes_backups() {
        let (mut shortage, began) = (Shortage::default(), Instant::now());
        for (second, free_mib, is_due) in [
            (0, 100, false),
            (59, 200, false),
            (61, 100, false),
            (121, 100, true),
            (122, 100, false),
            (123, 40, true),
            (124, 40, false),
            (183, 40, true),
        ] {
            let now = began + Duration::from_secs(second);
            let usage = Usage {
                free_bytes: free_mib << 20,
                database_bytes: 50 << 20,
                holds_backups: true,
            };
            assert_eq!(shortage.is_due(usage, now), is_due, "{second}");
            if is_due {
                shortage.note_removal(now);
            }
        }
    }

    #[test]
    fn a_burst_gives_way_before_earlier_days() {
        let backup = |second: i64| Backup {
            name: String::new(),
            created_at_ms: UnixMillis(second * 1_000),
            bytes: 1,
        };
        let made = [86_402, 86_401, 86_400, 0].map(backup).into();
        assert_eq!(by_worth(made), [86_402, 0, 86_401, 86_400].map(backup));
    }

    #[test]
    fn backups_are_removed_only_as_far_as_that_helps() {
        for (free_mib, backup_mib, count, holds_backups, removed) in [
            (164, 100, 4, true, 0),
            (163, 100, 4, true, 1),
            (40, 100, 4, true, 2),
            (40, 100, 2, true, 1),
            (40, 100, 1, true, 0),
            (40, 100, 0, true, 0),
            (40, 100, 4, false, 0),
            (40, 1, 4, true, 0),
            (10, 1, 4, true, 2),
        ] {
            let backup = |age: i64| Backup {
                name: String::new(),
                created_at_ms: UnixMillis(-age),
                bytes: backup_mib << 20,
            };
            let made: Vec<_> = (0..count).map(backup).collect();
            let usage = Usage {
                free_bytes: free_mib << 20,
                database_bytes: 50 << 20,
                holds_backups,
            };
            assert_eq!(
                usage.surplus(&made),
                &made[made.len() - removed..],
                "{usage:?}"
            );
        }
    }
}
