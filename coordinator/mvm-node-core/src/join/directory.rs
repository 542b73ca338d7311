//! What a data directory belongs to: which node of which cluster, and how far it got.
//!
//! Kept in `node.json` beside the store, so that it is lost with it. Directories of the first builds have none and count as a
//! member's.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use mvm_store_core::{Record, SetAside};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    id,
    protocol::{Phase, Standing},
    succession::{self, Succession},
};

/// In the data directory.
const FILE: &str = "node.json";

/// Of the file.
const VERSION: u32 = 1;
/// The version of a file with a record. Older releases refuse it before they touch the store, which
/// they would take to be damaged.
const VERSION_WITH_RECORD: u32 = 2;
/// The same for a record that release e267d37b does not understand.
const VERSION_WITH_SECOND_RECORD: u32 = 3;

/// Locked while a node uses the directory.
pub(crate) const LOCK_FILE: &str = "node.lock";

/// Exists from the start of a restore until the phase says the same.
const RESTORING: &str = "restoring";

/// The store.
pub(crate) const STORE: &str = "store";

/// The Raft log, of this release and of the one before; without one there is no vote and no entry.
const LOGS: [&str; 2] = ["store/log", "logs"];

/// The databases of both.
const DATABASES: [&str; 2] = ["store", "state_machine/db"];

#[derive(Debug, Deserialize, Serialize)]
struct Kept {
    version: u32,
    #[serde(flatten)]
    standing: Standing,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    record: Option<Record>,
}

impl Kept {
    const fn new(standing: Standing, record: Option<Record>) -> Self {
        let version = match &record {
            Some(record) if record.version > 1 => VERSION_WITH_SECOND_RECORD,
            Some(_) => VERSION_WITH_RECORD,
            None => VERSION,
        };
        Self {
            version,
            standing,
            record,
        }
    }
}

/// The copy of the cluster's record in `node.json`, by which a node without a usable store finds
/// the other members.
#[derive(Clone, Debug)]
pub(crate) struct RecordFile {
    directory: PathBuf,
    /// Locked while the file is written.
    kept: Arc<Mutex<Kept>>,
}

impl RecordFile {
    pub(crate) fn record(&self) -> Record {
        self.kept.lock().record.clone().unwrap_or_default()
    }

    /// Saves a record if it is a newer one of the cluster in which this directory takes part.
    pub(crate) fn save(
        &self,
        cluster: Option<&str>,
        record: &Record,
    ) -> Result<(), DirectoryError> {
        let mut kept = self.kept.lock();
        if kept.standing.phase != Phase::New
            && kept.standing.cluster.as_deref() == cluster
            && record.revision > kept.record.as_ref().map_or(0, |saved| saved.revision)
        {
            *kept = self.write(FILE, Kept::new(kept.standing.clone(), Some(record.clone())))?;
        }
        Ok(())
    }

    pub(crate) fn save_succession(&self, succession: &Succession) -> Result<(), DirectoryError> {
        let _writing = self.kept.lock();
        self.write(succession::FILE, succession).map(drop)
    }

    fn write<T: Serialize>(&self, name: &str, kept: T) -> Result<T, DirectoryError> {
        let path = self.directory.join(name);
        let fresh = path.with_extension("json~");
        let write = || -> io::Result<()> {
            let mut file = File::create(&fresh)?;
            file.write_all(&serde_json::to_vec(&kept)?)?;
            file.sync_all()?;
            fs::rename(&fresh, &path)?;
            // The new name is on the disk only with its directory.
            File::open(&self.directory)?.sync_all()
        };
        write().map_err(|source| DirectoryError::Io { path, source })?;
        Ok(kept)
    }
}

/// Why a data directory cannot be used by this node.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// The system refuses.
    #[error("could not use {path}: {source}")]
    Io {
        /// Which file.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// The note on what the directory belongs to is not understood.
    #[error(
        "could not read {path}: {detail}; restore the file, or move the contents of its directory away, so that the node gets \
         its data from the others; if a majority has this error, follow \"A majority is damaged\" in docs/operations.md"
    )]
    Unreadable {
        /// Which file.
        path: PathBuf,
        /// What is wrong.
        detail: String,
    },
    /// The directory is another node's.
    #[error("could not use the data directory {path} for node {node}: it belongs to node {owner}")]
    OtherNode {
        /// Which directory.
        path: PathBuf,
        /// Who wants it.
        node: u64,
        /// Whose it is.
        owner: u64,
    },
    /// The others are of another cluster.
    #[error(
        "could not use the data directory {path}: node {peer} belongs to another cluster; delete nothing, and find out which \
         cluster has your jobs: nodes that all start without their volumes found a new one; on the nodes of the wrong cluster, \
         move the contents of the data directory away"
    )]
    OtherCluster {
        /// Which directory.
        path: PathBuf,
        /// Who says so.
        peer: u64,
    },
    /// There is a database, and the log that led to it is missing.
    #[error(
        "could not use the data directory {path}: it has a database and no Raft log; \
         move its contents away, and the node gets its data from the others"
    )]
    NoLog {
        /// Which directory.
        path: PathBuf,
    },
    /// A restore did not end.
    #[error(
        "could not use the data directory {path}: a restore into it was interrupted; \
         empty the data directories of all nodes and restore again"
    )]
    HalfRestored {
        /// Which directory.
        path: PathBuf,
    },
}

/// A data directory whose owner is known.
#[derive(Debug)]
pub(crate) struct Directory {
    path: PathBuf,
    standing: Standing,
    /// Whether the note says that the node has been a voter, and its store is gone. The note then stays until the node joins, in
    /// case the operator restores the folder.
    has_lost_store: bool,
    file: RecordFile,
}

impl Directory {
    /// Looks at a directory that exists, for node `node`. Writes nothing.
    pub(crate) fn open(path: &Path, node: u64) -> Result<Self, DirectoryError> {
        let path = path.to_owned();
        let has_any = |names: &[&str]| -> Result<bool, DirectoryError> {
            for name in names {
                if has_entries(&path.join(name))? {
                    return Ok(true);
                }
            }
            Ok(false)
        };
        let (has_log, has_database) = (has_any(&LOGS)?, has_any(&DATABASES)?);
        // A node that took no part has left nothing, and its `node_id` may have been corrected.
        let is_used = |kept: &Standing| kept.phase != Phase::New || has_log || has_database;
        let (known, mut record) =
            kept(&path.join(FILE))?.map_or((None, None), |kept| (Some(kept.standing), kept.record));
        let known = known.filter(|kept| kept.node == node || is_used(kept));
        let is_known = known.is_some();
        if !is_known && has_entries(&path.join(LOGS[0]))? {
            return Err(DirectoryError::Unreadable {
                path: path.join(FILE),
                detail: "the file is missing; it identifies the owner of the directory `store`"
                    .into(),
            });
        }
        let mut has_lost_store = false;
        let mut standing = match known {
            Some(kept) if kept.node != node => {
                return Err(DirectoryError::OtherNode {
                    path,
                    node,
                    owner: kept.node,
                });
            }
            Some(kept) => kept,
            None => Standing {
                node,
                phase: if has_log { Phase::Member } else { Phase::New },
                cluster: None,
                incarnation: 0,
            },
        };
        match standing.phase {
            Phase::Restoring => return Err(DirectoryError::HalfRestored { path }),
            // The node sets such a store aside.
            Phase::New | Phase::Member if is_known && has_entries(&path.join(STORE))? => {}
            Phase::New | Phase::Member if !has_log => {
                if has_database {
                    return Err(DirectoryError::NoLog { path });
                }
                // Whatever was here is gone, so this is a new node.
                has_lost_store = standing.phase == Phase::Member;
                if standing.phase != Phase::New || standing.incarnation == 0 {
                    standing.incarnation = id::random_incarnation();
                }
                standing.phase = Phase::New;
                if !has_lost_store && SetAside::of(&path.join(STORE)).is_empty() {
                    standing.cluster = None;
                    record = None;
                }
            }
            Phase::New | Phase::Founding | Phase::Joining | Phase::Member => {}
        }
        let file = RecordFile {
            directory: path.clone(),
            kept: Arc::new(Mutex::new(Kept::new(standing.clone(), record))),
        };
        Ok(Self {
            path,
            standing,
            has_lost_store,
            file,
        })
    }

    /// What it says.
    pub(crate) const fn standing(&self) -> &Standing {
        &self.standing
    }

    pub(crate) fn record_file(&self) -> RecordFile {
        self.file.clone()
    }

    /// Reads the saved succession. One that has outlived the node's data is removed.
    pub(crate) fn succession(&self) -> Result<Option<Succession>, DirectoryError> {
        let path = self.path.join(succession::FILE);
        if self.standing.phase == Phase::New && self.standing.cluster.is_none() && path.exists() {
            let removed = fs::remove_file(&path).map(|()| None);
            return removed.map_err(|source| DirectoryError::Io { path, source });
        }
        read_json(&path)
    }

    /// The stores that this node no longer uses.
    pub(crate) fn set_aside(&self) -> SetAside {
        SetAside::of(&self.path.join(STORE))
    }

    /// Whether the node has been a voter, its store is gone, and it has not begun to join again.
    pub(crate) const fn has_lost_store(&self) -> bool {
        self.has_lost_store
    }

    /// Whether a node without a store has had one.
    pub(crate) fn had_data(&self) -> bool {
        self.has_lost_store || !self.set_aside().is_empty()
    }

    /// Notes that a restore has begun, which may wait for long before the node takes part.
    pub(crate) fn begin_restore(&self) -> Result<(), DirectoryError> {
        let path = self.path.join(RESTORING);
        fs::write(&path, "").map_err(|source| DirectoryError::Io { path, source })
    }

    /// Takes that note back: the restore was refused, or the phase stands for it.
    pub(crate) fn end_restore(&self) {
        // Most often there is none.
        let _ = fs::remove_file(self.path.join(RESTORING));
    }

    /// Refuses to found an empty cluster where a restore has begun.
    pub(crate) fn check_no_restore(&self) -> Result<(), DirectoryError> {
        match self.path.join(RESTORING).exists() {
            true => Err(DirectoryError::HalfRestored {
                path: self.path.clone(),
            }),
            false => Ok(()),
        }
    }

    /// Whether there are any files of a store.
    pub(crate) fn has_store(&self) -> Result<bool, DirectoryError> {
        has_entries(&self.path.join(STORE))
    }

    /// Whether the node has been a voter, and all files of its log are gone.
    pub(crate) fn has_lost_log(&self) -> Result<bool, DirectoryError> {
        Ok(self.standing.phase == Phase::Member && !has_entries(&self.path.join(LOGS[0]))?)
    }

    /// Notes that the store is given up: the node is new, and another member than it was, of the same cluster.
    pub(crate) fn forget(&mut self) -> Result<(), DirectoryError> {
        self.note(Standing {
            phase: Phase::New,
            incarnation: id::random_incarnation(),
            ..self.standing.clone()
        })
    }

    /// Notes a new standing. It is on the disk when this returns.
    pub(crate) fn note(&mut self, standing: Standing) -> Result<(), DirectoryError> {
        let mut kept = self.file.kept.lock();
        let record = kept
            .record
            .clone()
            .filter(|_| kept.standing.cluster == standing.cluster);
        *kept = self.file.write(FILE, Kept::new(standing.clone(), record))?;
        drop(kept);
        self.standing = standing;
        self.has_lost_store = false;
        Ok(())
    }
}

fn kept(path: &Path) -> Result<Option<Kept>, DirectoryError> {
    match read_json::<Kept>(path)? {
        Some(kept) if !(VERSION..=VERSION_WITH_SECOND_RECORD).contains(&kept.version) => {
            Err(unreadable(path, format!("it has version {}", kept.version)))
        }
        kept => Ok(kept),
    }
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, DirectoryError> {
    let text = match fs::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => {
            return Err(DirectoryError::Io {
                path: path.to_owned(),
                source,
            });
        }
    };
    let parsed = serde_json::from_slice(&text).map(Some);
    parsed.map_err(|error| unreadable(path, error.to_string()))
}

fn unreadable(path: &Path, detail: String) -> DirectoryError {
    let path = path.to_owned();
    DirectoryError::Unreadable { path, detail }
}

fn has_entries(path: &Path) -> Result<bool, DirectoryError> {
    match fs::read_dir(path) {
        Ok(mut entries) => Ok(entries.next().is_some()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(source) => Err(DirectoryError::Io {
            path: path.to_owned(),
            source,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes files in a fresh directory, and opens it for node 1.
    fn opened(files: &[(&str, &str)]) -> Result<Phase, DirectoryError> {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        Directory::open(directory.path(), 1).map(|directory| directory.standing.phase)
    }

    const LOG_FILE: (&str, &str) = ("store/log/vote", "x");
    const DATABASE: (&str, &str) = ("store/state-00000001.db", "x");
    const FORMER_LOG: (&str, &str) = ("logs/0.wal", "x");
    const FORMER_DATABASE: (&str, &str) = ("state_machine/db/queue.db", "x");

    fn marked(phase: &'static str) -> (&'static str, &'static str) {
        let text = match phase {
            "founding" => r#"{"version":1,"node":1,"phase":"founding","cluster":"c"}"#,
            "joining" => r#"{"version":1,"node":1,"phase":"joining","cluster":null}"#,
            "member" => r#"{"version":1,"node":1,"phase":"member","cluster":"c"}"#,
            "restoring" => r#"{"version":1,"node":1,"phase":"restoring","cluster":"c"}"#,
            "new as node 2" => r#"{"version":1,"node":2,"phase":"new","cluster":null}"#,
            other => panic!("{other}"),
        };
        (FILE, text)
    }

    #[test]
    fn a_directory_tells_how_far_its_node_got() {
        for (files, phase) in [
            (vec![], Phase::New),
            (vec![("node.lock", "")], Phase::New),
            (vec![FORMER_LOG, FORMER_DATABASE], Phase::Member),
            (vec![marked("founding")], Phase::Founding),
            (vec![marked("joining"), LOG_FILE], Phase::Joining),
            (vec![marked("member"), LOG_FILE], Phase::Member),
            (vec![marked("member"), DATABASE], Phase::Member),
            // The note survived its data.
            (vec![marked("member")], Phase::New),
            // Another node's, which waited and took no part.
            (vec![marked("new as node 2")], Phase::New),
        ] {
            assert_eq!(opened(&files).unwrap(), phase, "{files:?}");
        }
    }

    #[test]
    fn a_directory_that_cannot_be_used_says_why() {
        let directory_error = |files: &[(&str, &str)]| opened(files).unwrap_err();
        assert!(matches!(
            directory_error(&[(
                FILE,
                r#"{"version":1,"node":2,"phase":"member","cluster":null}"#
            )]),
            DirectoryError::OtherNode {
                node: 1,
                owner: 2,
                ..
            }
        ));
        assert!(matches!(
            directory_error(&[(
                FILE,
                r#"{"version":4,"node":1,"phase":"member","cluster":null}"#
            )]),
            DirectoryError::Unreadable { .. }
        ));
        assert!(matches!(
            directory_error(&[(FILE, "")]),
            DirectoryError::Unreadable { .. }
        ));
        assert!(matches!(
            directory_error(&[LOG_FILE, DATABASE]),
            DirectoryError::Unreadable { .. }
        ));
        assert!(matches!(
            directory_error(&[DATABASE]),
            DirectoryError::NoLog { .. }
        ));
        assert!(matches!(
            directory_error(&[marked("restoring"), LOG_FILE]),
            DirectoryError::HalfRestored { .. }
        ));
    }

    #[test]
    fn what_is_noted_is_found_again() {
        let path = tempfile::tempdir().unwrap();
        let mut directory = Directory::open(path.path(), 3).unwrap();
        let standing = Standing {
            node: 3,
            phase: Phase::Joining,
            cluster: Some("c".into()),
            incarnation: 7,
        };
        directory.note(standing.clone()).unwrap();
        let again = Directory::open(path.path(), 3).unwrap();
        assert_eq!(*again.standing(), standing);
    }
}
