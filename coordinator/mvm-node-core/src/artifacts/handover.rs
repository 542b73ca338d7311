//! Copies the artifacts and long output of a node that is about to leave to the other nodes.
//!
//! The node keeps its own files, so a change of members that is refused or abandoned loses nothing.
//! A stop may be a mere restart, so it copies nothing, and only leaves a warning in a record.
//! A node that is silent without that warning is awaited, and then counts as lost.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use mvm_api_core::{ArtifactPiece, ArtifactUpload};
use mvm_job_core::retention::used_bytes;
use mvm_queue_core::{Answer, Change, Command, FencingToken, JobId, Query};
use mvm_store_core::ChangeOutcome;
use tokio::{
    sync::Mutex,
    task::{JoinSet, spawn_blocking},
    time::{Instant, timeout, timeout_at},
};

use super::{
    Artifacts, Kind, PIECE_BYTES, Part, StoredFile, UploadError, cleanup, list, outputs, read,
};
use crate::{
    consensus::{Barrier, Proposal, Reading},
    id,
    store::{Deadline, Store},
};

/// A request waits this long for the copying, which then continues without it.
const WAIT: Duration = Duration::from_secs(1);
/// A node counts as leaving for this long after a request, which covers the change of members.
const LEAVING_TIME: Duration = Duration::from_secs(10);
/// The set of records whose keys are the nodes that have the only copy of some files.
const STRANDED: &str = "stranded_files";
/// The record of a node that was drained or stopped.
const GOING: &str = "";
/// The record of any other node.
const SERVING: &str = "serving";
/// Covers a restart or a short outage, and is less than the default timeout of the commands.
const LOST_AFTER: Duration = Duration::from_secs(15);
/// An older wait belongs to an abandoned command.
const WAIT_AGE_MAX: Duration = Duration::from_secs(300);
/// Limits the delay of a stop if there is no majority.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Handover {
    /// At most one task, which returns the folders that other nodes now have.
    task: Mutex<JoinSet<io::Result<BTreeSet<Folder>>>>,
    /// The folders of the last complete handover.
    copied: parking_lot::Mutex<BTreeSet<Folder>>,
    /// The heirs and the time of the last request.
    request: parking_lot::Mutex<Option<(Vec<u64>, Instant)>>,
    /// The time at which a change of members first found each node silent.
    silent_since: parking_lot::Mutex<BTreeMap<u64, Instant>>,
}

impl Handover {
    /// Returns whether a silent node may still return.
    fn awaits(&self, node: u64, now: Instant) -> bool {
        let mut silent_since = self.silent_since.lock();
        silent_since.retain(|_, since| now < *since + WAIT_AGE_MAX);
        now < *silent_since.entry(node).or_insert(now) + LOST_AFTER
    }
}

#[derive(Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Folder {
    kind: Kind,
    job: JobId,
    token: FencingToken,
    path: PathBuf,
}

impl Artifacts {
    /// Has `node` copy its files to `heirs`. Returns whether that is finished.
    pub(crate) async fn hand_over<S: Store>(
        &self,
        store: &S,
        node: u64,
        heirs: Vec<u64>,
    ) -> Result<bool, String> {
        self.handover.silent_since.lock().remove(&node);
        let (job, token) = (&JobId(String::new()), FencingToken(0));
        let response = self.ask_json(node, job, token, Part::HandOver(heirs)).await;
        let result = response.map_err(|_| "it runs an older release, or has stopped responding")?;
        if result == Ok(true) {
            record(store, node, None).await;
        }
        result
    }

    pub(crate) async fn is_up(&self, node: u64) -> bool {
        let (job, token) = (&JobId(String::new()), FencingToken(0));
        let files = self.ask_json::<Vec<StoredFile>>(node, job, token, Part::List);
        files.await.is_ok()
    }

    /// Empty unless this node is leaving.
    pub(super) fn heirs(&self) -> Vec<u64> {
        match &*self.handover.request.lock() {
            Some((heirs, at)) if at.elapsed() < LEAVING_TIME => heirs.clone(),
            _ => Vec::new(),
        }
    }

    /// Returns the node that takes new uploads while this one is leaving.
    pub(crate) async fn receiver(&self) -> Option<u64> {
        for heir in self.heirs() {
            if self.is_up(heir).await {
                return Some(heir);
            }
        }
        None
    }

    /// Records whether this node goes away with files. Returns `false` if the store is unavailable.
    pub(crate) async fn announce<S: Store>(&self, store: &S, is_going: bool) -> bool {
        let Some(is_copied) = self.is_copied().await else {
            return true;
        };
        let state = if is_going { GOING } else { SERVING };
        record(store, self.node, (!is_copied).then_some(state)).await
    }

    /// Records that this node has files, if that is news. Returns `false` without files or a store.
    pub(super) async fn announce_files<S: Store>(&self, store: &S) -> bool {
        match self.is_copied().await {
            Some(false) => {
                recorded(store, self.node).await.is_some()
                    || record(store, self.node, Some(SERVING)).await
            }
            is_copied => is_copied.is_some(),
        }
    }

    /// Returns whether other nodes have all of this node's files, if it has any.
    async fn is_copied(&self) -> Option<bool> {
        let data_dir = self.data_dir.clone()?;
        let all = spawn_blocking(move || folders(&data_dir)).await.ok()?;
        let copied = self.handover.copied.lock();
        (!all.is_empty()).then(|| all.iter().all(|it| copied.contains(it)))
    }

    /// Gives up the files of a silent node, or returns the reason not to do that yet.
    pub(crate) async fn give_up<S: Store>(&self, store: &S, node: u64) -> Option<ChangeOutcome> {
        let was_stopped = recorded(store, node).await? == GOING;
        if !was_stopped && self.handover.awaits(node, Instant::now()) {
            return Some(ChangeOutcome::Pending(format!(
                "node {node} does not respond; unless it returns within {} s, its artifacts and \
                 long output are given up; to keep them, interrupt this command",
                LOST_AFTER.as_secs()
            )));
        }
        tracing::warn!(node, "a silent node has not handed over its files");
        record(store, node, None).await;
        was_stopped.then(|| {
            ChangeOutcome::Refused(format!(
                "node {node} was stopped before it handed over its artifacts and long output; to \
                 keep them, start it on its old host and repeat the command; to give them up, just \
                 repeat it"
            ))
        })
    }

    /// Serves [`Part::HandOver`].
    pub(super) async fn continue_copying(&self, heirs: &[u64]) -> io::Result<bool> {
        let deadline = Instant::now() + WAIT;
        *self.handover.request.lock() = Some((heirs.to_vec(), Instant::now()));
        let (Ok(mut task), Some(data_dir)) = (self.handover.task.try_lock(), &self.data_dir) else {
            return Ok(self.data_dir.is_none());
        };
        while let Ok(ended) = timeout_at(deadline, task.join_next()).await {
            let mut copied = ended.transpose()?.transpose()?.unwrap_or_default();
            let (this, heirs, data_dir) = (self.clone(), heirs.to_vec(), data_dir.clone());
            // Jobs and uploads may have ended meanwhile.
            let (uploads, now) = (self.uploads.clone(), std::time::Instant::now());
            let scan = move || (uploads.expire(now), folders(&data_dir));
            let (arriving, mut rest) = spawn_blocking(scan).await?;
            rest.retain(|folder| !copied.contains(folder));
            if rest.is_empty() {
                *self.handover.copied.lock() = copied;
                return Ok(arriving == 0);
            }
            task.spawn(async move {
                for group in rest.chunk_by(|a, b| a.kind == b.kind) {
                    this.distribute(group, &heirs).await?;
                }
                copied.extend(rest);
                Ok(copied)
            });
        }
        Ok(false)
    }

    /// Copies folders of one kind. A node gets no more than it can keep without removing its own.
    async fn distribute(&self, folders: &[Folder], heirs: &[u64]) -> io::Result<()> {
        let mut rooms: Vec<(u64, u64)> = Vec::new();
        for &node in heirs {
            let room = self.ask_heir(node, &folders[0], Part::Room).await;
            rooms.extend(room.map(|room| (node, room)));
        }
        'folders: for folder in folders {
            for (node, _) in &rooms {
                let files: Vec<StoredFile> = self.ask_heir(*node, folder, Part::List).await?;
                if !files.is_empty() {
                    continue 'folders;
                }
            }
            let path = folder.path.clone();
            let bytes = spawn_blocking(move || used_bytes(&path)).await?;
            let mut error = io::Error::other(
                "no other node is up, upgraded and has room (artifacts_total_mib)",
            );
            for (node, room) in rooms.iter_mut().filter(|(_, room)| *room >= bytes) {
                match self.copy(*node, folder).await {
                    Err(cause) if folder.path.exists() => error = cause,
                    _ => {
                        *room -= bytes;
                        continue 'folders;
                    }
                }
            }
            return Err(error);
        }
        Ok(())
    }

    async fn copy(&self, node: u64, folder: &Folder) -> io::Result<()> {
        let path = folder.path.clone();
        let all = spawn_blocking(move || list(&path)).await??;
        let files = u32::try_from(all.len()).unwrap_or(u32::MAX);
        let bytes = all.iter().map(|file| file.artifact.bytes).sum();
        let mut stored = Ok::<_, UploadError>(all.is_empty());
        'files: for file in all {
            let (artifact, executable) = (file.artifact, file.executable);
            for offset in (0..artifact.bytes.max(1)).step_by(PIECE_BYTES as usize) {
                let (path, file) = (artifact.path.clone(), folder.path.join(&artifact.path));
                let base64 = match artifact.bytes {
                    0 => String::new(),
                    _ => STANDARD.encode(spawn_blocking(move || read(&file, offset)).await??),
                };
                let pieces = vec![ArtifactPiece {
                    path,
                    offset,
                    base64,
                    executable,
                }];
                let upload = ArtifactUpload {
                    token: folder.token,
                    node: None,
                    files,
                    bytes,
                    pieces,
                };
                stored = self.ask_heir(node, folder, Part::Upload(upload)).await?;
                if stored != Ok(false) {
                    break 'files;
                }
            }
        }
        let why = match &stored {
            Ok(true) => return Ok(()),
            Ok(false) | Err(UploadError::Gap) => "it has lost a part of the files",
            Err(
                UploadError::Invalid(why) | UploadError::TooLarge(why) | UploadError::Disk(why),
            ) => why,
        };
        Err(io::Error::other(format!("node {node}: {why}")))
    }

    async fn ask_heir<T: serde::de::DeserializeOwned>(
        &self,
        node: u64,
        folder: &Folder,
        part: Part,
    ) -> io::Result<T> {
        let request = super::Request {
            job: folder.job.clone(),
            attempt: folder.token,
            part: folder.kind.part(part),
        };
        Ok(serde_json::from_slice(
            &self.ask_peer(node, request).await?,
        )?)
    }
}

async fn recorded<S: Store>(store: &S, node: u64) -> Option<String> {
    let (set, key) = (STRANDED.into(), node.to_string());
    let query = Query::Record { set, key };
    for barrier in [Barrier::Linearizable, Barrier::Local] {
        let reading = store.read(barrier, query.clone(), Deadline::starting_now());
        if let Ok(Reading::Done { answer, .. }) = timeout(WAIT, reading).await
            && let Answer::Records { records } = answer
        {
            return records.into_values().next();
        }
    }
    None
}

/// Returns whether the store has decided on the write.
async fn record<S: Store>(store: &S, node: u64, state: Option<&str>) -> bool {
    let (set, key) = (STRANDED.into(), node.to_string());
    let value = state.map(String::from);
    let command = Command {
        request: id::own_request(&format!("{STRANDED}-{}", id::random_incarnation())),
        at: id::now(),
        change: Change::SetRecord { set, key, value },
    };
    let writing = store.propose(command, Deadline::starting_now());
    let written = timeout(RECORD_TIMEOUT, writing).await;
    written.is_ok_and(|it| !matches!(it, Proposal::Unavailable { .. } | Proposal::Unknown))
}

/// Lists the folders of all attempts that have ended. Blocks.
fn folders(data_dir: &Path) -> Vec<Folder> {
    let jobs = BTreeSet::from_iter(cleanup::jobs_with_files(data_dir));
    let mut folders = Vec::new();
    for kind in [Kind::Artifacts, Kind::Output] {
        for job in &jobs {
            let entries = data_dir.join(kind.folder()).join(&job.0).read_dir();
            for entry in entries.into_iter().flatten().flatten() {
                let (job, path) = (job.clone(), entry.path());
                let number = entry.file_name().to_string_lossy().parse();
                if let Ok(token) = number.map(FencingToken)
                    && !outputs::is_running(&path)
                {
                    folders.push(Folder {
                        kind,
                        job,
                        token,
                        path,
                    });
                }
            }
        }
    }
    folders
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_node_is_awaited_for_a_time_and_anew_by_a_later_command() {
        let (handover, start) = (Handover::default(), Instant::now());
        let awaits = [Duration::ZERO, WAIT, LOST_AFTER, WAIT_AGE_MAX]
            .map(|it| handover.awaits(3, start + it));
        assert_eq!(awaits, [true, true, false, true]);
    }
}
