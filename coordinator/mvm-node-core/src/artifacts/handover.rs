//! Copies the artifacts and long output of a node that is about to leave to the other nodes.
//!
//! The node keeps its own files, so a change of members that is refused or abandoned loses nothing.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use mvm_api_core::{ArtifactPiece, ArtifactUpload};
use mvm_job_core::retention::used_bytes;
use mvm_queue_core::{FencingToken, JobId};
use tokio::{
    sync::Mutex,
    task::{JoinSet, spawn_blocking},
    time::{Instant, timeout_at},
};

use super::{
    Artifacts, Kind, PIECE_BYTES, Part, StoredFile, UploadError, cleanup, list, outputs, read,
};

/// A request waits this long for the copying, which then continues without it.
const WAIT: Duration = Duration::from_secs(1);

/// At most one task, which returns the folders that other nodes now have.
pub(super) type Copying = Mutex<JoinSet<io::Result<BTreeSet<Folder>>>>;

#[derive(Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Folder {
    kind: Kind,
    job: JobId,
    token: FencingToken,
    path: PathBuf,
}

impl Artifacts {
    /// Has `node` copy its files to `heirs`. Returns whether that is finished, or the node is down.
    pub(crate) async fn hand_over(&self, node: u64, heirs: Vec<u64>) -> Result<bool, String> {
        let (job, token) = (&JobId(String::new()), FencingToken(0));
        if self
            .ask_json::<Vec<StoredFile>>(node, job, token, Part::List)
            .await
            .is_err()
        {
            return Ok(true);
        }
        let response = self.ask_json(node, job, token, Part::HandOver(heirs)).await;
        response.map_err(|_| "it runs an older release, or has stopped responding")?
    }

    /// Serves [`Part::HandOver`].
    pub(super) async fn continue_copying(&self, heirs: &[u64]) -> io::Result<bool> {
        let deadline = Instant::now() + WAIT;
        let (Ok(mut task), Some(data_dir)) = (self.copying.try_lock(), &self.data_dir) else {
            return Ok(self.data_dir.is_none());
        };
        while let Ok(ended) = timeout_at(deadline, task.join_next()).await {
            let mut copied = ended.transpose()?.transpose()?.unwrap_or_default();
            let (this, heirs, data_dir) = (self.clone(), heirs.to_vec(), data_dir.clone());
            // Jobs may have ended meanwhile.
            let mut rest = spawn_blocking(move || folders(&data_dir)).await?;
            rest.retain(|folder| !copied.contains(folder));
            if rest.is_empty() {
                return Ok(true);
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
        'files: for StoredFile {
            artifact,
            executable,
        } in all
        {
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

/// Lists the folders of all attempts that have ended. Blocks.
fn folders(data_dir: &Path) -> Vec<Folder> {
    let (jobs, mut folders) = (
        BTreeSet::from_iter(cleanup::jobs_with_files(data_dir)),
        Vec::new(),
    );
    for kind in [Kind::Artifacts, Kind::Output] {
        for job in &jobs {
            let entries = data_dir.join(kind.folder()).join(&job.0).read_dir();
            for entry in entries.into_iter().flatten().flatten() {
                let (job, path) = (job.clone(), entry.path());
                if let Ok(token) = entry
                    .file_name()
                    .to_string_lossy()
                    .parse()
                    .map(FencingToken)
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
