//! The file of the host that a service's output goes to.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

/// A rotating log keeps at least so much, and at most twice as much.
const KEPT_BYTES: usize = 512 << 10;

pub(crate) struct ServiceLog {
    file: File,
    path: PathBuf,
    /// Whether old output is dropped, so that a guest cannot fill the host's disk.
    rotates: bool,
}

impl ServiceLog {
    pub(crate) fn open(path: &Path, rotates: bool) -> io::Result<ServiceLog> {
        Ok(ServiceLog {
            file: File::options().create(true).append(true).open(path)?,
            path: path.to_owned(),
            rotates,
        })
    }

    /// Only warns of an error, which is no reason to stop following the service.
    pub(crate) fn write(&mut self, bytes: &[u8]) {
        if let Err(error) = self.file.write_all(bytes).and_then(|()| self.rotate()) {
            tracing::warn!(%error, "could not write a service's log");
        }
    }

    /// Replaces the file, so that a reader sees all of either the old one or the new one.
    fn rotate(&mut self) -> io::Result<()> {
        if self.rotates && self.file.metadata()?.len() > 2 * KEPT_BYTES as u64 {
            let all = fs::read(&self.path)?;
            let next = self.path.with_extension("next");
            fs::write(&next, &all[all.len().saturating_sub(KEPT_BYTES)..])?;
            fs::rename(next, &self.path)?;
            *self = ServiceLog::open(&self.path, true)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rotating_log_drops_old_output() {
        let folder = tempfile::tempdir().unwrap();
        let output = String::from_iter((0..400_000).map(|number| format!("{number}\n")));
        let [whole, end] = [false, true].map(|rotates| {
            let path = folder.path().join(rotates.to_string());
            let mut log = ServiceLog::open(&path, rotates).unwrap();
            for chunk in output.as_bytes().chunks(50_000) {
                log.write(chunk);
            }
            fs::read_to_string(path).unwrap()
        });
        assert!(whole == output && output.ends_with(&end));
        assert!((KEPT_BYTES..=2 * KEPT_BYTES).contains(&end.len()));
    }
}
