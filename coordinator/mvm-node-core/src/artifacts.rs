//! Artifacts and long output are on the disk of one node. Other nodes pass requests on, so clients
//! and workers need to reach only one node.

mod cleanup;
mod handover;
mod lookup;
pub(crate) mod outputs;
mod uploads;

use std::{
    fs::{self, File},
    io::{self, Read as _, Seek as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use mvm_api_core::{Artifact, ArtifactUpload};
use mvm_job_core::{
    order::{ARTIFACTS, artifacts_folder},
    retention::used_bytes,
};
use mvm_queue_core::{FencingToken, JobId};
use serde::{Deserialize, Serialize};

pub(crate) use self::{
    lookup::{NodeError, is_remote},
    uploads::{UploadError, relative_path},
};
use self::{
    outputs::{OUTPUTS, Outputs},
    uploads::Uploads,
};
use crate::{
    config::Config,
    protocol,
    store::{Exchange, Peers},
};

const PIECE_BYTES: u64 = 256 * 1024;
/// The time that a request waits for a node that hangs. Clients wait for 5 s.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// The artifacts of a cluster; none by default.
#[derive(Clone, Debug, Default)]
pub(crate) struct Artifacts {
    node: u64,
    data_dir: Option<PathBuf>,
    pub(crate) peers: Option<Arc<Peers>>,
    uploads: Arc<Uploads>,
    handover: Arc<handover::Handover>,
}

/// The kinds of an attempt's files. Each has its own folder and limits.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Kind {
    Artifacts,
    Output,
}

impl Kind {
    pub(crate) fn part(self, part: Part) -> Part {
        match self {
            Self::Artifacts => part,
            Self::Output => Part::Output(Box::new(part)),
        }
    }

    const fn folder(self) -> &'static str {
        match self {
            Self::Artifacts => ARTIFACTS,
            Self::Output => OUTPUTS,
        }
    }
}

/// A request to the node that has the files of an attempt.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Request {
    pub(crate) job: JobId,
    pub(crate) attempt: FencingToken,
    pub(crate) part: Part,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) enum Part {
    /// Each [`StoredFile`], as JSON.
    List,
    /// The size of a file as JSON; null if there is none.
    Size(String),
    /// Some bytes of a file, from an offset on.
    Piece(String, u64),
    /// Stores pieces, and returns a `Result<bool, UploadError>` as JSON: whether all have arrived.
    Upload(ArtifactUpload),
    /// Removes the artifacts and the long output of all attempts.
    RemoveJob,
    /// The bytes that the node can add before it removes old files, as JSON.
    Room,
    /// Copies the files of all jobs to these nodes. Returns a `Result<bool, String>` as JSON:
    /// whether that is finished.
    HandOver(Vec<u64>),
    /// The same for long output. Older nodes refuse it, whereas they would ignore a field.
    Output(Box<Self>),
}

#[derive(Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
struct StoredFile {
    #[serde(flatten)]
    artifact: Artifact,
    /// Older nodes do not send it.
    #[serde(default)]
    executable: bool,
}

impl Artifacts {
    /// A node without `[machines]` applies the default limits to uploads.
    pub(crate) fn new(config: &Config, peers: Arc<Peers>) -> Self {
        let limits = config.machines.clone().unwrap_or_default();
        Self {
            node: config.node_id,
            data_dir: Some(config.data_dir.clone()),
            peers: Some(peers),
            handover: Arc::default(),
            uploads: Arc::new(Uploads::new(&config.data_dir, limits)),
        }
    }

    pub(crate) fn configure(&self, config: &Config) {
        let limits = config.machines.clone().unwrap_or_default();
        self.uploads.limits.set(limits);
    }

    pub(crate) async fn ask(&self, node: u64, request: Request) -> io::Result<Bytes> {
        match self.peers.is_some() && node != self.node {
            true => self.ask_peer(node, request).await,
            false => self.answer(request).await,
        }
    }

    async fn ask_peer(&self, node: u64, request: Request) -> io::Result<Bytes> {
        let peers = self.peers.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        let body = serde_json::to_vec(&mvm_queue_core::Versioned::new(request))?;
        match peers
            .raw(
                node,
                protocol::ARTIFACTS,
                body.into(),
                Instant::now() + PEER_TIMEOUT,
            )
            .await
        {
            Exchange::Answered(bytes) => Ok(bytes),
            Exchange::NotSent { detail } => Err(io::Error::other(detail)),
            Exchange::Lost => Err(io::Error::other("it does not respond")),
        }
    }

    /// Serves a request from this node's disk.
    pub(crate) async fn answer(
        &self,
        Request { job, attempt, part }: Request,
    ) -> io::Result<Bytes> {
        let (kind, part) = match part {
            Part::HandOver(heirs) => {
                let result = self.continue_copying(&heirs).await;
                return Ok(serde_json::to_vec(&result.map_err(|it| it.to_string()))?.into());
            }
            Part::Output(part) => (Kind::Output, *part),
            part => (Kind::Artifacts, part),
        };
        if matches!(part, Part::Room) && !self.heirs().is_empty() {
            return Err(io::Error::other("this node is leaving too"));
        }
        let folder = self.data_dir.as_ref().and_then(|data_dir| match kind {
            Kind::Artifacts => artifacts_folder(data_dir, &job, attempt),
            Kind::Output => Outputs::new(data_dir).of_attempt(&job, attempt),
        });
        let (data_dir, uploads) = (self.data_dir.clone(), Arc::clone(&self.uploads));
        let reading = move || {
            let root = folder
                .as_ref()
                .and_then(|folder| folder.canonicalize().ok());
            // A path with `..` or a link is not its own canonical form.
            let find = |path: &str| {
                let (root, file) = root.as_ref().map(|root| (root, root.join(path)))?;
                (file.starts_with(root) && file.canonicalize().ok()? == file && file.is_file())
                    .then_some(file)
            };
            match part {
                Part::List => Ok(serde_json::to_vec(
                    &root.as_deref().map_or(Ok(Vec::new()), list)?,
                )?),
                Part::Size(path) => Ok(serde_json::to_vec(
                    &find(&path)
                        .map(fs::metadata)
                        .transpose()?
                        .map(|file| file.len()),
                )?),
                Part::Upload(upload) => Ok(serde_json::to_vec(&match folder {
                    Some(folder) => uploads.receive(kind, &folder, &upload),
                    None => Err(UploadError::Invalid(
                        "this job cannot have artifacts".into(),
                    )),
                })?),
                Part::Room => {
                    let total = match kind {
                        Kind::Artifacts => {
                            u64::from(uploads.limits.get().artifacts_total_mib) << 20
                        }
                        Kind::Output => outputs::TOTAL_BYTES_MAX,
                    };
                    let used = data_dir.map_or(total, |it| used_bytes(&it.join(kind.folder())));
                    Ok(serde_json::to_vec(&total.saturating_sub(used))?)
                }
                Part::HandOver(_) | Part::Output(_) => Err(io::ErrorKind::InvalidInput.into()),
                Part::RemoveJob => data_dir
                    .map_or(Ok(()), |data_dir| cleanup::remove(&data_dir, &job))
                    .map(|()| Vec::new()),
                Part::Piece(path, offset) => {
                    read(&find(&path).ok_or(io::ErrorKind::NotFound)?, offset)
                }
            }
        };
        Ok(tokio::task::spawn_blocking(reading).await??.into())
    }
}

fn list(root: &Path) -> io::Result<Vec<StoredFile>> {
    let (mut open, mut files) = (vec![PathBuf::new()], Vec::new());
    while let Some(folder) = open.pop() {
        for entry in fs::read_dir(root.join(&folder))? {
            let entry = entry?;
            let (path, metadata) = (folder.join(entry.file_name()), entry.metadata()?);
            if metadata.is_dir() {
                open.push(path);
            } else if metadata.is_file() {
                files.push(StoredFile {
                    artifact: Artifact {
                        path: path.to_string_lossy().into_owned(),
                        bytes: metadata.len(),
                    },
                    executable: metadata.mode() & 0o100 != 0,
                });
            }
        }
    }
    files.sort();
    Ok(files)
}

fn read(path: &Path, offset: u64) -> io::Result<Vec<u8>> {
    let (mut file, mut piece) = (File::open(path)?, Vec::new());
    file.seek(io::SeekFrom::Start(offset))?;
    match file.take(PIECE_BYTES).read_to_end(&mut piece)? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(piece),
    }
}
