//! The files to which a client on the host writes its assertions.
//!
//! Some SDKs truncate their file, which fails for a FIFO. So each process has regular files of its
//! own, and the part that was read becomes a hole.

use std::{
    fs::File, io, os::unix::fs::FileExt as _, path::Path, process::Command, sync::Arc,
    time::Duration,
};

use mvm_lab_core::properties::PropertyLog;
use mvm_property::LineBuffer;
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate};
use tempfile::TempDir;

const LOCAL_OUTPUT: &str = "local.jsonl";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The limit of one read. It exceeds the largest catalog that a run keeps.
const READ_BYTES_MAX: u64 = 16 << 20;

/// The files of one process. Dropping them reads the rest, and removes them.
pub(super) struct AssertionFiles {
    reader: Arc<Mutex<Reader>>,
    _directory: TempDir,
}

struct Reader {
    files: [FollowedFile; 2],
    /// The log, and the client's name in it.
    destination: Option<(PropertyLog, String)>,
}

struct FollowedFile {
    file: File,
    offset: u64,
    begins_with_hole: bool,
    buffer: LineBuffer,
}

impl AssertionFiles {
    /// Creates the files below `parent`, and names them in the environment of `command`.
    pub(super) fn create(parent: &Path, command: &mut Command) -> io::Result<AssertionFiles> {
        let directory = TempDir::with_prefix_in(".assertions-", parent)?;
        let path = std::path::absolute(directory.path())?;
        command
            .env("ANTITHESIS_OUTPUT_DIR", &path)
            .env("ANTITHESIS_SDK_LOCAL_OUTPUT", path.join(LOCAL_OUTPUT));
        let files = [
            FollowedFile::create(&path.join(LOCAL_OUTPUT))?,
            FollowedFile::create(&path.join("sdk.jsonl"))?,
        ];
        Ok(AssertionFiles {
            reader: Arc::new(Mutex::new(Reader {
                files,
                destination: None,
            })),
            _directory: directory,
        })
    }

    /// Passes all messages to `log`, for as long as the files exist.
    pub(super) fn report_to(&self, log: PropertyLog, source: String) {
        self.reader.lock().destination = Some((log, source));
        let weak = Arc::downgrade(&self.reader);
        tokio::spawn(async move {
            loop {
                mvm_clock::sleep(POLL_INTERVAL).await;
                let Some(reader) = weak.upgrade() else { return };
                reader.lock().read();
            }
        });
    }

    /// Reads the new messages now.
    pub(super) fn read(&self) {
        self.reader.lock().read();
    }
}

impl Drop for AssertionFiles {
    fn drop(&mut self) {
        self.reader.lock().finish();
    }
}

impl Reader {
    /// Reads the rest, including a message that the end of the process has cut off.
    fn finish(&mut self) {
        self.read();
        if let Some((log, source)) = &self.destination {
            log.note_kill(source);
            for message in self
                .files
                .iter_mut()
                .filter_map(|file| file.buffer.finish())
            {
                log.receive(source, &message);
            }
        }
    }

    fn read(&mut self) {
        let Some((log, source)) = &self.destination else {
            return;
        };
        for file in &mut self.files {
            // After an error, the next poll tries the same part again.
            for message in file.read().unwrap_or_default() {
                log.receive(source, &message);
            }
        }
    }
}

impl FollowedFile {
    fn create(path: &Path) -> io::Result<FollowedFile> {
        Ok(FollowedFile {
            file: File::create_new(path)?,
            offset: 0,
            begins_with_hole: false,
            buffer: LineBuffer::default(),
        })
    }

    fn read(&mut self) -> io::Result<Vec<Vec<u8>>> {
        let mut first = [0];
        let is_rewritten =
            self.begins_with_hole && self.file.read_at(&mut first, 0)? == 1 && first != [0];
        let length = self.file.metadata()?.len();
        if is_rewritten || length < self.offset {
            self.offset = 0;
            self.buffer = LineBuffer::default();
        }
        let mut bytes = vec![0; (length - self.offset).min(READ_BYTES_MAX) as usize];
        self.file.read_exact_at(&mut bytes, self.offset)?;
        if !bytes.is_empty() {
            self.offset += bytes.len() as u64;
            let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            self.begins_with_hole = fallocate(&self.file, hole, 0, self.offset).is_ok();
        }
        Ok(self.buffer.push(&bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_file_is_read_from_its_start() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(LOCAL_OUTPUT);
        let mut file = FollowedFile::create(&path).unwrap();
        for message in [r#"{"first":1}"#, r#"{"a":2}"#, r#"{"longest":3}"#] {
            std::fs::write(&path, message).unwrap();
            assert_eq!(file.read().unwrap(), [message.as_bytes()]);
            assert!(file.read().unwrap().is_empty());
        }
    }
}
