//! Reads artifacts from the disk of the node that has them. Other nodes pass them on, so clients need to reach only one node.

use std::{
    fs::{self, File},
    io::{self, Read as _, Seek as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use mvm_api_core::Artifact;
use mvm_job_core::order::artifacts_folder;
use mvm_queue_core::{FencingToken, JobId};
use serde::{Deserialize, Serialize};

use crate::{
    protocol,
    store::{Exchange, Peers},
};

const PIECE_BYTES: u64 = 256 * 1024;
/// A job's page waits so long for a node that hangs.
const PEER_TIMEOUT: Duration = Duration::from_secs(4);

/// The artifacts of a cluster; none by default.
#[derive(Clone, Debug, Default)]
pub(crate) struct Artifacts {
    pub(crate) node: u64,
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) peers: Option<Arc<Peers>>,
}

/// A request to the node that ran an attempt.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Request {
    pub(crate) job: JobId,
    pub(crate) attempt: FencingToken,
    pub(crate) part: Part,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) enum Part {
    /// All files, as JSON.
    List,
    /// The size of a file as JSON; null if there is none.
    Size(String),
    /// Some bytes of a file, from an offset on.
    Piece(String, u64),
}

impl Artifacts {
    pub(crate) async fn ask(&self, node: u64, request: Request) -> io::Result<Bytes> {
        let Some(peers) = self.peers.as_ref().filter(|_| node != self.node) else {
            return self.answer(request).await;
        };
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

    /// Reads from this node's disk.
    pub(crate) async fn answer(
        &self,
        Request { job, attempt, part }: Request,
    ) -> io::Result<Bytes> {
        let folder = self
            .data_dir
            .as_ref()
            .and_then(|data_dir| artifacts_folder(data_dir, &job, attempt));
        let reading = move || {
            let root = folder.and_then(|folder| folder.canonicalize().ok());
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
                Part::Piece(path, offset) => {
                    read(&find(&path).ok_or(io::ErrorKind::NotFound)?, offset)
                }
            }
        };
        Ok(tokio::task::spawn_blocking(reading).await??.into())
    }
}

fn list(root: &Path) -> io::Result<Vec<Artifact>> {
    let (mut open, mut files) = (vec![PathBuf::new()], Vec::new());
    while let Some(folder) = open.pop() {
        for entry in fs::read_dir(root.join(&folder))? {
            let entry = entry?;
            let (path, metadata) = (folder.join(entry.file_name()), entry.metadata()?);
            if metadata.is_dir() {
                open.push(path);
            } else if metadata.is_file() {
                files.push(Artifact {
                    path: path.to_string_lossy().into_owned(),
                    bytes: metadata.len(),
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
