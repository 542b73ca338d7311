//! Sends a folder of artifacts to a node, in requests that pass the usual limits of proxies.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use mvm_api_core::{Artifact, ArtifactPiece, ArtifactUpload, ArtifactsReceived, UPLOAD_PIECES_MAX};
use mvm_queue_core::{FencingToken, JobId};
use reqwest::Method;
use tokio::task::spawn_blocking;

use crate::{calls::Client, error::ClientError, exchange::Call};

/// With base64 and paths, a request stays below 1 MiB.
const BATCH_BYTES: u64 = 512 * 1024;
/// Enough to reduce requests to 32 KiB, and to lose a node too.
const TRIES_MAX: usize = 4;

impl Client {
    /// Sends the regular files below `folder` to one node, as the artifacts of a running attempt.
    /// The node keeps all or none. If it is lost meanwhile, the upload starts again at another.
    ///
    /// # Errors
    ///
    /// If the folder cannot be read, or the upload fails. The error of a request is wrapped as a
    /// [`ClientError`].
    pub async fn upload_artifacts(
        &self,
        job: &JobId,
        attempt: FencingToken,
        folder: &Path,
    ) -> io::Result<()> {
        self.upload_files(job, attempt, "artifacts", folder).await
    }

    /// The same for the route `artifacts` or `output`. Only for the command `mvm-ci`.
    #[doc(hidden)]
    pub async fn upload_files(
        &self,
        job: &JobId,
        attempt: FencingToken,
        route: &str,
        folder: &Path,
    ) -> io::Result<()> {
        let folder = folder.to_owned();
        let mut reader = spawn_blocking(|| BatchReader::open(folder)).await??;
        if reader.files.is_empty() {
            return Ok(());
        }
        let mut last_error = io::Error::other("the node has lost a part of the upload");
        for _ in 0..TRIES_MAX {
            let error = match self.upload_once(job, attempt, route, reader.clone()).await {
                Ok(true) => return Ok(()),
                Ok(false) => continue,
                Err(error) => error.downcast::<ClientError>()?,
            };
            match &error {
                ClientError::Refused { problem, .. } => match (problem.status, &*problem.r#type) {
                    (503, _) | (_, "urn:mvm-ci:upload-gap") => {}
                    // The link is slow, or a proxy has a lower limit.
                    (408, _) | (413, "") => reader.batch_bytes /= 4,
                    _ => return Err(io::Error::other(error)),
                },
                ClientError::Unreachable { .. }
                | ClientError::OutcomeUnknown { .. }
                | ClientError::Violation { .. } => reader.batch_bytes /= 4,
            }
            last_error = io::Error::other(error);
        }
        Err(last_error)
    }

    /// Sends every piece, and returns whether the node has them all.
    async fn upload_once(
        &self,
        job: &JobId,
        token: FencingToken,
        route: &str,
        mut reader: BatchReader,
    ) -> io::Result<bool> {
        let mut upload = ArtifactUpload {
            token,
            node: None,
            files: u32::try_from(reader.files.len()).unwrap_or(u32::MAX),
            bytes: reader.files.iter().map(|file| file.bytes).sum(),
            pieces: Vec::new(),
        };
        while !reader.files.is_empty() {
            let read = move || reader.next_batch().map(|pieces| (reader, pieces));
            (reader, upload.pieces) = spawn_blocking(read).await??;
            // Pieces may be repeated, so the request needs no key.
            let call = Call {
                method: Method::POST,
                body: Some(serde_json::to_vec(&upload)?),
                ..Call::get(["api", "v1", "jobs", &job.0, route])
            };
            let received: ArtifactsReceived = self.read(call).await.map_err(io::Error::other)?;
            if received.complete {
                return Ok(true);
            }
            upload.node = Some(received.node);
        }
        Ok(false)
    }
}

/// Splits the files of a folder into the pieces of requests. Its methods block.
#[derive(Clone)]
struct BatchReader {
    root: PathBuf,
    /// The remaining files. The last one is read next, from `offset`.
    files: Vec<Artifact>,
    offset: u64,
    batch_bytes: u64,
}

impl BatchReader {
    fn open(root: PathBuf) -> io::Result<Self> {
        let (mut folders, mut files) = (vec![PathBuf::new()], Vec::new());
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(root.join(&folder))? {
                let entry = entry?;
                let (path, metadata) = (folder.join(entry.file_name()), entry.metadata()?);
                if metadata.is_dir() {
                    folders.push(path);
                } else if metadata.is_file() {
                    let (path, bytes) = (path.to_string_lossy().into_owned(), metadata.len());
                    files.push(Artifact { path, bytes });
                }
            }
        }
        Ok(Self {
            root,
            files,
            offset: 0,
            batch_bytes: BATCH_BYTES,
        })
    }

    fn next_batch(&mut self) -> io::Result<Vec<ArtifactPiece>> {
        let (mut pieces, mut budget) = (Vec::new(), self.batch_bytes);
        while let Some(file) = self.files.last()
            && budget > 0
            && pieces.len() < UPLOAD_PIECES_MAX
        {
            let length = budget.min(file.bytes - self.offset);
            let mut content = vec![0; length as usize];
            let opened = File::open(self.root.join(&file.path))?;
            opened.read_exact_at(&mut content, self.offset)?;
            pieces.push(ArtifactPiece {
                path: file.path.clone(),
                offset: self.offset,
                base64: STANDARD.encode(content),
                executable: opened.metadata()?.mode() & 0o100 != 0,
            });
            budget -= length;
            self.offset += length;
            if self.offset == file.bytes {
                self.files.pop();
                self.offset = 0;
            }
        }
        Ok(pieces)
    }
}
