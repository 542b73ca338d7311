//! Getting a copy of another node's database, a piece at a time. Where the way breaks off, it goes on with the next piece.
//!
//! A new leader offers another copy. Nodes that applied the same entries have mostly the same pages, so of that one only the pieces
//! are sent that differ from what has come so far.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use tokio::{task::JoinSet, time::Instant};

use super::{Envelope, Progress, Request, Response, Wire, link::ask};
use crate::{
    blocking::aside,
    database::{Copy, CopyInfo, Source, hashed, settle},
    raft_types::Snapshot,
    room,
    state::Raft,
    types::{SnapshotMeta, Vote},
};

/// The size of each piece of a copy, except the last.
pub(crate) const PIECE_BYTES: u64 = 256 * 1024;
/// Pieces that are asked for at once, so that a long way is not a slow one.
const PIECES: usize = 8;
const PIECE_TIMEOUT: Duration = Duration::from_secs(20);
/// A node that gives nothing for so long is given up.
const SILENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);

/// Where a copy is put when it is whole.
const RECEIVED: &str = "received";
/// Where it is until then. As all copies, it is removed when the database is opened.
const PARTIAL: &str = "copy-partial";

/// The copy that this node is fetching for its leader.
#[derive(Debug)]
pub(crate) struct Fetching {
    node: u64,
    folder: PathBuf,
    wire: Arc<dyn Wire>,
    current: Mutex<Option<Current>>,
}

#[derive(Debug)]
struct Current {
    number: u64,
    ended: Arc<Mutex<Option<Progress>>>,
    bytes: Arc<AtomicU64>,
    /// Ends with this.
    _task: JoinSet<()>,
}

impl Current {
    fn progress(&self) -> Progress {
        let ended = self.ended.lock();
        let under = || Progress::Under(self.bytes.load(Ordering::Relaxed));
        ended.clone().unwrap_or_else(under)
    }
}

impl Fetching {
    pub(crate) fn new(node: u64, folder: PathBuf, wire: Arc<dyn Wire>) -> Self {
        Self {
            node,
            folder,
            wire,
            current: Mutex::default(),
        }
    }

    /// Begins to fetch a copy from a leader, or says how far it is.
    pub(crate) fn fetch(&self, raft: &Raft, leader: u64, vote: Vote, copy: CopyInfo) -> Progress {
        let mut current = self.current.lock();
        let known = current.as_ref().filter(|known| known.number == copy.number);
        if let Some(progress) = known.map(Current::progress) {
            if matches!(progress, Progress::Failed(_)) {
                // It is told once, and the next request begins anew.
                *current = None;
            }
            return progress;
        }
        let (ended, bytes) = (Arc::<Mutex<_>>::default(), Arc::<AtomicU64>::default());
        let mut task = JoinSet::new();
        let folder = self.folder.clone();
        let (wire, raft, node) = (Arc::clone(&self.wire), raft.clone(), self.node);
        let (number, told, count) = (copy.number, Arc::clone(&ended), Arc::clone(&bytes));
        // Another one was under way, if any, and must not write any more.
        *current = None;
        task.spawn(async move {
            tracing::info!(
                node,
                leader,
                bytes = copy.bytes,
                "fetching the database from the leader"
            );
            let installed = async {
                let path = download(&wire, node, leader, &copy, &folder, &count).await?;
                install(&raft, vote, path).await
            };
            let ended = match installed.await {
                Ok(vote) => {
                    tracing::info!(node, "received the database from the leader");
                    Progress::Ended(vote)
                }
                Err(detail) => {
                    tracing::warn!(node, leader, detail, "could not fetch the database");
                    Progress::Failed(detail)
                }
            };
            *told.lock() = Some(ended);
        });
        *current = Some(Current {
            number,
            ended,
            bytes,
            _task: task,
        });
        Progress::Under(0)
    }
}

async fn install(raft: &Raft, vote: Vote, path: PathBuf) -> Result<Vote, String> {
    let settled = aside({
        let path = path.clone();
        move || settle(&path)
    });
    let position = settled.await.map_err(|error| error.to_string())?;
    let snapshot = Snapshot {
        meta: SnapshotMeta {
            last_log_id: position.applied,
            last_membership: position.membership,
        },
        snapshot: Copy(Source::Received(path)),
    };
    let installed = raft.install_full_snapshot(vote, snapshot).await;
    let installed = installed.map_err(|error| error.to_string())?;
    match installed.vote == vote {
        true => Ok(vote),
        // It is not installed, and must not count as such when that leader is elected again.
        false => Err("there has been an election since the leader offered it".into()),
    }
}

/// Gets a copy whole into a folder, makes sure that it is what the other node has, and returns its file.
pub(crate) async fn download(
    wire: &Arc<dyn Wire>,
    node: u64,
    from: u64,
    copy: &CopyInfo,
    folder: &Path,
    bytes: &AtomicU64,
) -> Result<PathBuf, String> {
    let failed = |error: io::Error| error.to_string();
    let (partial, received) = (folder.join(PARTIAL), folder.join(RECEIVED));
    let opening = aside({
        let (partial, bytes) = (partial.clone(), copy.bytes);
        move || open_partial(&partial, bytes)
    });
    let file = Arc::new(opening.await?);
    let offsets = (0..copy.bytes.div_ceil(PIECE_BYTES)).map(|piece| piece * PIECE_BYTES);
    let pieces = stream::iter(offsets).map(|offset| {
        let file = Arc::clone(&file);
        async move {
            let length = PIECE_BYTES.min(copy.bytes - offset);
            let (file, has) = aside(move || {
                let has = hash_at(&file, offset, length);
                (file, has)
            })
            .await;
            let asked = || Request::Piece {
                copy: copy.number,
                offset,
                has,
            };
            let piece = piece(wire, node, from, asked).await?;
            let written = aside(move || file.write_all_at(&piece, offset)).await;
            written.map(|()| offset).map_err(failed)
        }
    });
    let counted = pieces
        .buffered(PIECES)
        .map_ok(|offset| bytes.store(offset, Ordering::Relaxed));
    counted.try_collect::<()>().await?;
    let found = aside({
        let (partial, length) = (partial.clone(), copy.bytes);
        move || {
            file.set_len(length)
                .and_then(|()| file.sync_all())
                .and_then(|()| hashed(&partial))
        }
    });
    if found.await.map_err(failed)?.0 != copy.hash {
        return Err("the copy differs from the other node's".into());
    }
    for beside in ["-wal", "-shm"] {
        // Most often there is nothing to remove.
        let _ = fs::remove_file(folder.join(format!("{RECEIVED}{beside}")));
    }
    fs::rename(partial, &received).map_err(failed)?;
    Ok(received)
}

/// Opens the file that takes a copy of so many bytes, if the disk has room for the rest of it.
fn open_partial(path: &Path, bytes: u64) -> Result<File, String> {
    let failed = |error: io::Error| error.to_string();
    let mut options = File::options();
    let file = options.read(true).write(true).create(true).open(path);
    let file = file.map_err(failed)?;
    let rest = bytes.saturating_sub(file.metadata().map_err(failed)?.len());
    room::check_for_copy(rest, room::free_bytes(path))?;
    Ok(file)
}

/// The hash of a piece of a file, if the file reaches so far.
fn hash_at(file: &File, offset: u64, length: u64) -> Option<[u8; 32]> {
    let mut piece = vec![0; usize::try_from(length).ok()?];
    file.read_exact_at(&mut piece, offset).ok()?;
    Some(blake3::hash(&piece).into())
}

/// Asks until there is an answer.
async fn piece(
    wire: &Arc<dyn Wire>,
    node: u64,
    from: u64,
    asked: impl Fn() -> Request,
) -> Result<Bytes, String> {
    let began = Instant::now();
    loop {
        let envelope = Envelope {
            from: node,
            to: None,
            asked: asked(),
        };
        match ask(wire, from, envelope, PIECE_TIMEOUT).await {
            Ok(Response::Piece(piece)) => return Ok(piece),
            Ok(_) => return Err(format!("node {from} does not keep the copy any more")),
            Err(error) if began.elapsed() > SILENCE => return Err(error.to_string()),
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}
