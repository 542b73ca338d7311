//! Receives the artifacts of remote workers. The route is in `http/artifacts.rs`.
//!
//! Pieces collect in `uploads/`. Once all announced files and bytes are there, the folder is
//! renamed into `artifacts/`, so readers see all files or none. A piece may arrive any number of
//! times. Unfinished uploads do not survive a restart.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use mvm_api_core::{ArtifactPiece, ArtifactUpload, UPLOAD_PIECES_MAX};
use mvm_job_core::Machines;
use mvm_text::quoted;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::Kind;
use crate::reload::Live;

/// The limit on an attempt's files, and on its folders. The limits on files and paths are those of
/// a job's runner.
const ENTRIES_MAX: u32 = 10_000;
const PATH_BYTES_MAX: usize = 1024;
const DEPTH_MAX: usize = 32;
/// Two streams of 32 MiB, with the remarks on their gaps.
const OUTPUT_MIB_MAX: u64 = 65;
/// Bounds the number of inodes that unfinished uploads take.
const UPLOADS_MAX: usize = 256;
/// After this silence, the worker has died or moved to another node.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// The reason why an upload was discarded.
#[derive(Debug, Deserialize, PartialEq, Serialize)]
pub(crate) enum UploadError {
    Invalid(String),
    TooLarge(String),
    /// Earlier pieces are missing, so the worker must start again.
    Gap,
    Disk(String),
}

impl From<io::Error> for UploadError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::IsADirectory | ErrorKind::NotADirectory | ErrorKind::InvalidFilename => {
                Self::Invalid(format!("a path cannot be used: {error}"))
            }
            _ => Self::Disk(error.to_string()),
        }
    }
}

/// The unfinished uploads of a node.
#[derive(Debug, Default)]
pub(super) struct Uploads {
    folder: PathBuf,
    pub(super) limits: Live<Machines>,
    /// By target folder, each with the time of its last request.
    open: Mutex<BTreeMap<PathBuf, (Arc<Upload>, Instant)>>,
    next_folder: AtomicU64,
    pub(super) completed: Notify,
}

impl Uploads {
    /// Removes the leftovers of an earlier process. The caller must have locked the data directory.
    pub(super) fn new(data_dir: &Path, limits: Machines) -> Self {
        let folder = data_dir.join("uploads");
        // It is missing until the first upload.
        let _ = fs::remove_dir_all(&folder);
        Self {
            folder,
            limits: Live::new(limits),
            ..Self::default()
        }
    }

    /// Stores pieces, and returns whether `target` now has all files. Blocks.
    pub(super) fn receive(
        &self,
        kind: Kind,
        target: &Path,
        request: &ArtifactUpload,
    ) -> Result<bool, UploadError> {
        let received = self.store(kind, target, request);
        if received != Ok(false) {
            // Its folder is removed after the lock is released.
            let ended = self.open.lock().remove(target);
            drop(ended);
        }
        received
    }

    /// Discards the uploads that their workers have abandoned, and counts the others. Blocks.
    pub(super) fn expire(&self, now: Instant) -> usize {
        let mut open = self.open.lock();
        open.retain(|_, (_, used)| now.saturating_duration_since(*used) < IDLE_MAX);
        open.len()
    }

    fn store(
        &self,
        kind: Kind,
        target: &Path,
        request: &ArtifactUpload,
    ) -> Result<bool, UploadError> {
        if target.exists() {
            return Ok(true);
        }
        self.check_limits(kind, request)?;
        let upload = self.find_or_begin(target, request)?;
        let mut progress = upload.progress.lock();
        // A repetition of this request may have held the lock.
        if target.exists() {
            return Ok(true);
        }
        self.check_free_space(upload.bytes - progress.bytes)?;
        for piece in &request.pieces {
            upload.write(&mut progress, piece)?;
        }
        if (progress.files, progress.bytes) != (upload.files, upload.bytes) {
            return Ok(false);
        }
        let parent = target.with_file_name("");
        fs::create_dir_all(&parent)?;
        fs::rename(&upload.folder, target)?;
        File::open(parent)?.sync_all()?;
        self.completed.notify_one();
        Ok(true)
    }

    fn check_limits(&self, kind: Kind, request: &ArtifactUpload) -> Result<(), UploadError> {
        let mib = self.limits.get().artifacts_mib;
        if kind == Kind::Output {
            let is_stream = |piece: &ArtifactPiece| matches!(&*piece.path, "stdout" | "stderr");
            if request.bytes > OUTPUT_MIB_MAX << 20 || !request.pieces.iter().all(is_stream) {
                return Err(UploadError::Invalid(format!(
                    "output is the files stdout and stderr, of at most {OUTPUT_MIB_MAX} MiB"
                )));
            }
        } else if request.bytes > u64::from(mib) << 20 || request.files > ENTRIES_MAX {
            return Err(UploadError::TooLarge(format!(
                "the artifacts exceed {mib} MiB (the node's artifacts_mib) or {ENTRIES_MAX} files"
            )));
        }
        if !(1..=UPLOAD_PIECES_MAX).contains(&request.pieces.len()) {
            return Err(UploadError::Invalid(format!(
                "a request must have 1 to {UPLOAD_PIECES_MAX} pieces"
            )));
        }
        Ok(())
    }

    fn find_or_begin(
        &self,
        target: &Path,
        request: &ArtifactUpload,
    ) -> Result<Arc<Upload>, UploadError> {
        let now = Instant::now();
        self.expire(now);
        let mut open = self.open.lock();
        if let Some((upload, used)) = open.get_mut(target) {
            if (upload.files, upload.bytes) != (request.files, request.bytes) {
                return Err(UploadError::Invalid(
                    "an earlier request announced other totals".into(),
                ));
            }
            *used = now;
            return Ok(Arc::clone(upload));
        }
        let reserved: u64 = open.values().map(|(upload, _)| upload.bytes).sum();
        if open.len() >= UPLOADS_MAX
            || reserved + request.bytes > u64::from(self.limits.get().artifacts_total_mib) << 20
        {
            return Err(UploadError::Disk(format!(
                "unfinished uploads are limited to {UPLOADS_MAX}, and to artifacts_total_mib"
            )));
        }
        let number = self.next_folder.fetch_add(1, Ordering::Relaxed);
        let folder = self.folder.join(number.to_string());
        fs::create_dir_all(&self.folder)?;
        fs::create_dir(&folder)?;
        let upload = Arc::new(Upload {
            folder,
            files: request.files,
            bytes: request.bytes,
            progress: Mutex::default(),
        });
        open.insert(target.to_owned(), (Arc::clone(&upload), now));
        Ok(upload)
    }

    /// The queue is on the same disk, and must not run out of space for artifacts.
    fn check_free_space(&self, needed_bytes: u64) -> Result<(), UploadError> {
        let disk = rustix::fs::statvfs(&self.folder).map_err(io::Error::from)?;
        let mib = self.limits.get().reserve_mib;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < needed_bytes + (u64::from(mib) << 20) {
            return Err(UploadError::Disk(format!(
                "they would leave less than {mib} MiB free (reserve_mib)"
            )));
        }
        Ok(())
    }
}

/// One attempt's upload, with its announced totals. Dropping it removes its folder.
#[derive(Debug)]
struct Upload {
    folder: PathBuf,
    files: u32,
    bytes: u64,
    progress: Mutex<Progress>,
}

/// Counts only files and bytes that are safely on disk.
#[derive(Debug, Default)]
struct Progress {
    files: u32,
    bytes: u64,
    folders: u32,
}

impl Upload {
    fn write(&self, progress: &mut Progress, piece: &ArtifactPiece) -> Result<(), UploadError> {
        let path = self.folder.join(relative_path(&piece.path)?);
        let content = STANDARD
            .decode(&piece.base64)
            .map_err(|error| UploadError::Invalid(format!("base64 is invalid: {error}")))?;
        let length = path.metadata().ok().map(|file| file.len());
        let overlap = length.unwrap_or(0).checked_sub(piece.offset);
        let growth = (content.len() as u64).saturating_sub(overlap.ok_or(UploadError::Gap)?);
        let files = progress.files + u32::from(length.is_none());
        let bytes = progress.bytes + growth;
        if files > self.files || bytes > self.bytes {
            return Err(UploadError::Invalid(
                "the pieces exceed the announced files or bytes".into(),
            ));
        }
        let missing = path.ancestors().skip(1).take_while(|it| !it.exists());
        for folder in Vec::from_iter(missing).into_iter().rev() {
            progress.folders += 1;
            if progress.folders > ENTRIES_MAX {
                return Err(UploadError::TooLarge(format!(
                    "the artifacts exceed {ENTRIES_MAX} directories"
                )));
            }
            fs::create_dir(folder)?;
        }
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(if piece.executable { 0o777 } else { 0o666 })
            .open(path)?;
        file.write_all_at(&content, piece.offset)?;
        file.sync_data()?;
        (progress.files, progress.bytes) = (files, bytes);
        Ok(())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        // A complete upload has been moved away. After an error, the next start tries again.
        let _ = fs::remove_dir_all(&self.folder);
    }
}

pub(crate) fn relative_path(path: &str) -> Result<&Path, UploadError> {
    let is_name = |part: &str| !matches!(part, "" | "." | "..") && !part.contains('\0');
    if path.len() <= PATH_BYTES_MAX
        && path.split('/').count() <= DEPTH_MAX
        && path.split('/').all(is_name)
    {
        return Ok(Path::new(path));
    }
    Err(UploadError::Invalid(format!(
        "the path {} must be relative, without . or .., and have at most {PATH_BYTES_MAX} bytes \
         and {DEPTH_MAX} levels",
        quoted(path)
    )))
}

#[cfg(test)]
mod tests {
    use mvm_queue_core::FencingToken;
    use tempfile::TempDir;

    use super::*;

    fn uploads(reserve_mib: u32) -> (TempDir, Uploads, PathBuf) {
        let folder = tempfile::tempdir().unwrap();
        let limits = Machines {
            artifacts_mib: 1,
            artifacts_total_mib: 1,
            reserve_mib,
            ..Machines::default()
        };
        let uploads = Uploads::new(folder.path(), limits);
        let target = folder.path().join("artifacts/A/1");
        (folder, uploads, target)
    }

    fn request(files: u32, bytes: u64, pieces: &[(&str, u64, &str)]) -> ArtifactUpload {
        let pieces = pieces.iter().map(|&(path, offset, text)| ArtifactPiece {
            path: path.into(),
            offset,
            base64: STANDARD.encode(text),
            executable: false,
        });
        ArtifactUpload {
            token: FencingToken(1),
            node: None,
            files,
            bytes,
            pieces: pieces.collect(),
        }
    }

    #[test]
    fn files_appear_together_and_repetitions_change_nothing() {
        let (_folder, uploads, target) = uploads(0);
        for (piece, is_complete) in [
            (("a/b", 0, "12"), false),
            (("a/b", 0, "12"), false),
            (("a/b", 1, "234"), false),
            (("empty", 0, ""), true),
            (("a/b", 0, "late"), true),
        ] {
            let received = uploads.receive(Kind::Artifacts, &target, &request(2, 4, &[piece]));
            assert_eq!((received, target.exists()), (Ok(is_complete), is_complete));
        }
        assert_eq!(fs::read(target.join("a/b")).unwrap(), b"1234");
    }

    #[test]
    fn a_refused_upload_leaves_nothing() {
        let (folder, uploads, target) = uploads(0);
        let check = |request: ArtifactUpload, expected: &str| {
            let error = uploads
                .receive(Kind::Artifacts, &target, &request)
                .unwrap_err();
            assert!(format!("{error:?}").contains(expected), "{error:?}");
            assert_eq!(crate::artifacts::list(folder.path()).unwrap(), []);
        };
        let absolute = folder.path().join("outside").display().to_string();
        for path in ["", "../x", "a/./b", "a\0", &absolute, &["a"; 33].join("/")] {
            check(request(1, 1, &[(path, 0, "x")]), "must be relative");
        }
        check(request(2, 0, &[("a", 0, ""), ("a/b", 0, "")]), "Invalid");
        check(request(1, 0, &[("a", 0, ""), ("b", 0, "")]), "announced");
        check(request(1, 1, &[("a", 0, "12")]), "announced");
        check(request(1, 9, &[("a", u64::MAX, "x")]), "Gap");
        check(request(1, u64::MAX, &[("a", 0, "x")]), "artifacts_mib");
        check(request(ENTRIES_MAX + 1, 1, &[("a", 0, "x")]), "TooLarge");
    }

    #[test]
    fn uploads_respect_the_reserve_and_free_their_space_when_abandoned() {
        let large = request(1, 1 << 20, &[("a", 0, "x")]);
        let lacks_space = |received| matches!(received, Err(UploadError::Disk(_)));
        let (_folder, full, target) = uploads(u32::MAX);
        assert!(lacks_space(full.receive(Kind::Artifacts, &target, &large)));

        let (_folder, uploads, target) = uploads(0);
        let other = target.with_file_name("2");
        assert_eq!(uploads.receive(Kind::Artifacts, &target, &large), Ok(false));
        assert!(lacks_space(uploads.receive(
            Kind::Artifacts,
            &other,
            &large
        )));
        uploads.expire(Instant::now() + IDLE_MAX);
        assert_eq!(uploads.receive(Kind::Artifacts, &other, &large), Ok(false));
    }
}
