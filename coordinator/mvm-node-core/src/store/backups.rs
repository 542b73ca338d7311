//! Backups: files with what the database held after one entry of the log, the same on every node.
//!
//! What lives elsewhere: starting a cluster from one ([`crate::restore`]), and the routes ([`crate::http`]).

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    pin::Pin,
    time::{Duration, Instant, SystemTime},
};

use jiff::{Timestamp, Zoned};
use mvm_queue_core::UnixMillis;
use mvm_store_core::Replica;
use serde::{Deserialize, Serialize};
use tokio::{io::AsyncRead, sync::Mutex, time::timeout};

use crate::{consensus::Unavailable, id};

/// Where they are in the data directory.
pub(crate) const FOLDER: &str = "state_machine/backups";

/// The time in the name of this process's last attempt, in seconds. It is locked during a backup.
static LAST_ATTEMPT: Mutex<i64> = Mutex::const_new(0);

/// After this time, a backup that has not ended no longer delays the next one.
const TURN_MAX: Duration = Duration::from_secs(600);

/// They are named `backup_node_{leader}_{seconds}.sqlite`.
const PREFIX: &str = "backup_node_";
const SUFFIX: &str = ".sqlite";

/// One backup on a node's disk. The other nodes have a file of the same name with the same contents.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Backup {
    /// The file's name.
    pub name: String,
    /// When the leader asked for it, by its wall clock.
    pub created_at_ms: UnixMillis,
    /// Its size.
    pub bytes: u64,
}

/// What became of the wish for a backup.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(tag = "backup", rename_all = "snake_case")]
pub enum BackupMade {
    /// There is one.
    Done {
        /// Which.
        made: Backup,
        /// Whether it is new: a leader of e267d37b or older makes only one a minute.
        is_new: bool,
    },
    /// It was not asked for.
    Unavailable {
        /// What stood in the way.
        cause: Unavailable,
    },
    /// The leader could not write it; some of the others may have.
    Failed {
        /// Who led.
        node: u64,
        /// What went wrong.
        detail: String,
    },
    /// It was asked for, and may come to be or not.
    Unknown {
        /// What is known.
        detail: String,
    },
}

/// Why this node cannot look at its backups.
#[derive(Debug, thiserror::Error)]
pub enum BackupsUnread {
    /// It does not know them yet.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// Its disk or the store fails.
    #[error("could not read the backups: {0}")]
    Disk(#[from] io::Error),
}

/// A backup's contents.
pub struct BackupContents {
    /// The size.
    pub bytes: u64,
    /// The bytes.
    pub reader: Pin<Box<dyn AsyncRead + Send + Sync>>,
}

/// Creates the folder, and makes it private with the backups of older releases. Removes unfinished
/// ones.
pub(crate) async fn prepare(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    remove_unfinished(folder, UnixMillis(i64::MAX)).await;
    let made = list(folder).await.unwrap_or_default();
    let files = made.iter().map(|made| (folder.join(&made.name), 0o600));
    for (path, mode) in files.chain([(folder.to_owned(), 0o700)]) {
        // The target of a link is the operator's.
        if !path.is_symlink()
            && let Err(error) = fs::set_permissions(&path, Permissions::from_mode(mode))
        {
            tracing::warn!(%error, path = %path.display(), "could not make backups private");
        }
    }
    Ok(())
}

/// Makes a backup at a new entry of the log, so it has all that was acknowledged before. This node
/// must lead.
pub(super) async fn make(replica: &Replica, folder: &Path) -> BackupMade {
    let node = replica.node();
    let failed = |detail: String| BackupMade::Failed { node, detail };
    let mut turn = timeout(TURN_MAX, LAST_ATTEMPT.lock()).await;
    // A backup outlasts a caller that gives up, and each counts on all free space.
    if let Ok(last) = &turn {
        let name = format!("{PREFIX}{node}_{last}{SUFFIX}");
        if tokio::fs::metadata(folder.join(format!("{name}~")))
            .await
            .is_ok()
        {
            let _ = timeout(TURN_MAX, written(folder, &name)).await;
        }
    }
    let newest = match list(folder).await {
        Ok(made) => made.first().map_or(0, |made| made.created_at_ms.0 / 1_000),
        Err(error) => return failed(error.to_string()),
    };
    // Names give the order, also within a second and after a leader whose clock was ahead.
    let mut second = (id::now().0 / 1_000).max(newest + 1);
    if let Ok(last) = &mut turn {
        second = second.max(**last + 1);
        **last = second;
    }
    let name = format!("{PREFIX}{node}_{second}{SUFFIX}");
    match replica.back_up(name.clone()).await {
        Ok(Ok(())) => {}
        Ok(Err(detail)) => return failed(detail),
        Err(error) => {
            return BackupMade::Unknown {
                detail: error.to_string(),
            };
        }
    }
    match list(folder).await {
        Ok(made) => match made.into_iter().find(|made| made.name == name) {
            Some(made) => BackupMade::Done { made, is_new: true },
            None => failed("the backup no longer exists".into()),
        },
        Err(error) => failed(error.to_string()),
    }
}

/// Waits until this node has written a backup that the leader has made, or does not write it.
pub(super) async fn written(folder: &Path, name: &str) {
    /// How long this node may take to hear of the backup and begin it.
    const BEGINNING: Duration = Duration::from_secs(5);
    const LOOK: Duration = Duration::from_millis(10);
    let is_there = async |name: &str| tokio::fs::metadata(folder.join(name)).await.is_ok();
    let mut written_at = Instant::now();
    while !is_there(name).await && written_at.elapsed() < BEGINNING {
        if is_there(&format!("{name}~")).await {
            written_at = Instant::now();
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// A folder's backups, the newest first.
pub(super) async fn list(folder: &Path) -> io::Result<Vec<Backup>> {
    let mut files = tokio::fs::read_dir(folder).await?;
    let mut backups = Vec::new();
    while let Some(file) = files.next_entry().await? {
        let Ok(name) = file.file_name().into_string() else {
            continue;
        };
        let Some(created_at_ms) = created_at(&name) else {
            continue;
        };
        match file.metadata().await {
            Ok(metadata) => backups.push(Backup {
                created_at_ms,
                bytes: metadata.len(),
                name,
            }),
            // Each new backup removes the expired ones, also while they are listed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    backups.sort_by_key(|backup| std::cmp::Reverse(backup.created_at_ms));
    Ok(backups)
}

/// Opens one of a folder's backups; nothing if it has none of that name.
pub(super) async fn open(folder: &Path, name: &str) -> io::Result<Option<BackupContents>> {
    // A name that is listed leads nowhere else.
    let known = list(folder).await?;
    let Some(backup) = known.into_iter().find(|backup| backup.name == name) else {
        return Ok(None);
    };
    Ok(Some(BackupContents {
        bytes: backup.bytes,
        reader: Box::pin(tokio::fs::File::open(folder.join(&backup.name)).await?),
    }))
}

/// Waits until it is 2:30 of this node's local time, or the folder lacks the backup of that time.
pub(super) async fn due(folder: &Path) {
    /// Clocks are set, and machines sleep.
    const LOOK: Duration = Duration::from_secs(30);
    /// The pause after a failure.
    const RETRY_S: i64 = 600;
    loop {
        let before = Timestamp::now();
        tokio::time::sleep(LOOK).await;
        let now = Zoned::now();
        let Some(night) = last_night(&now) else {
            continue;
        };
        let retry_before = now.timestamp().as_second() - RETRY_S;
        let may_try = LAST_ATTEMPT
            .try_lock()
            .is_ok_and(|last| *last < retry_before);
        if before < night || (may_try && has_missed(folder, night).await) {
            return;
        }
    }
}

/// Returns the last time at which it was 2:30.
fn last_night(now: &Zoned) -> Option<Timestamp> {
    let days = [now.date(), now.date().yesterday().ok()?];
    let nights = days.map(|day| now.time_zone().to_timestamp(day.at(2, 30, 0, 0)));
    nights
        .into_iter()
        .flatten()
        .find(|night| *night <= now.timestamp())
}

/// Whether the newest backup, or the folder if it has none, is older than `night`.
async fn has_missed(folder: &Path, night: Timestamp) -> bool {
    if let Some(newest) = list(folder).await.unwrap_or_default().first() {
        return newest.created_at_ms.0 < night.as_millisecond();
    }
    let found = tokio::fs::metadata(folder).await;
    let created = found.and_then(|folder| folder.created().or_else(|_| folder.modified()));
    created.is_ok_and(|created| created < SystemTime::from(night))
}

/// Removes backups that are older than they are kept, but never the newest, and unfinished ones of that age.
pub(super) async fn forget(folder: &Path, keep: Duration) {
    let oldest = SystemTime::now().checked_sub(keep);
    let oldest = oldest.and_then(|oldest| oldest.duration_since(SystemTime::UNIX_EPOCH).ok());
    let oldest = oldest.map_or(0, |oldest| i64::try_from(oldest.as_millis()).unwrap_or(0));
    let made = list(folder).await.unwrap_or_default();
    let expired = made.iter().skip(1);
    for backup in expired.filter(|made| made.created_at_ms.0 < oldest) {
        remove(folder, &backup.name).await;
    }
    remove_unfinished(folder, UnixMillis(oldest)).await;
}

/// Removes what is left of backups that were begun before a time and never finished, with the files that SQLite keeps beside them.
async fn remove_unfinished(folder: &Path, before: UnixMillis) {
    let Ok(mut files) = tokio::fs::read_dir(folder).await else {
        return;
    };
    while let Ok(Some(file)) = files.next_entry().await {
        let name = file.file_name().to_string_lossy().into_owned();
        let begun = name.split_once('~').and_then(|(name, _)| created_at(name));
        if begun.is_some_and(|begun| begun < before) {
            remove(folder, &name).await;
        }
    }
}

async fn remove(folder: &Path, name: &str) {
    if let Err(error) = tokio::fs::remove_file(folder.join(name)).await {
        tracing::warn!(%error, name, "could not remove an old backup");
    }
}

/// Nothing for files that are no finished backups.
fn created_at(name: &str) -> Option<UnixMillis> {
    let middle = name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?;
    let (_, seconds) = middle.rsplit_once('_')?;
    let seconds: i64 = seconds.parse().ok()?;
    Some(UnixMillis(seconds.saturating_mul(1_000)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn backups_are_listed_while_expired_ones_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let name = |second| format!("backup_node_1_{second}.sqlite");
        for second in 0..=500 {
            fs::write(folder.path().join(name(second)), "").unwrap();
        }
        let listing = async {
            loop {
                assert_eq!(list(folder.path()).await.unwrap()[0].name, name(500));
            }
        };
        tokio::select! {
            () = forget(folder.path(), Duration::ZERO) => {}
            () = listing => {}
        }
        assert_eq!(list(folder.path()).await.unwrap().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_missed_night_is_made_up() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let night = |now: &str| last_night(&now.parse().unwrap()).unwrap();
        assert!(!has_missed(folder, night("2020-01-01T12:00[+01]")).await);
        assert!(has_missed(folder, night("2200-01-01T12:00[+01]")).await);
        // At 2:30 of 2 January 1970 in that zone.
        fs::write(folder.join("backup_node_1_91800.sqlite"), "").unwrap();
        assert!(!has_missed(folder, night("1970-01-03T02:29[+01]")).await);
        assert!(has_missed(folder, night("1970-01-03T02:30[+01]")).await);
        timeout(Duration::from_secs(60), due(folder)).await.unwrap();
    }

    #[tokio::test]
    async fn backups_of_older_releases_become_private() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("backup_node_1_1.sqlite");
        fs::write(&file, "").unwrap();
        prepare(folder.path()).await.unwrap();
        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(folder.path()), mode(&file)), (0o700, 0o600));
    }

    #[test]
    fn only_finished_backups_count() {
        for (name, seconds) in [
            ("backup_node_2_1764028800.sqlite", Some(1_764_028_800)),
            ("backup_node_2_1764028800.sqlite~", None),
            ("backup_node_2.sqlite", None),
            ("restore.sqlite", None),
        ] {
            let expected = seconds.map(|seconds: i64| UnixMillis(seconds * 1_000));
            assert_eq!(created_at(name), expected, "{name}");
        }
    }
}
