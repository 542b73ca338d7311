//! Changes without a restart: values that a reload replaces, and files that are watched.

use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::sync::watch;

/// A value that a reload of the configuration may replace. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Live<T>(watch::Sender<T>);

impl<T: Clone> Live<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(watch::Sender::new(value))
    }

    pub(crate) fn get(&self) -> T {
        self.0.borrow().clone()
    }

    pub(crate) fn set(&self, value: T) {
        self.0.send_replace(value);
    }

    /// Changes the value. Readers wait until `change` has returned.
    pub(crate) fn update(&self, change: impl FnOnce(&mut T)) {
        self.0.send_modify(change);
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<T> {
        self.0.subscribe()
    }

    /// Runs `task` with the value. Each change drops the task and starts it again.
    pub(crate) async fn follow<F: Future>(&self, mut task: impl FnMut(T) -> F) -> F::Output {
        let mut changes = self.subscribe();
        loop {
            tokio::select! {
                biased;
                // `self` is a sender, so the channel stays open.
                _ = changes.changed() => {}
                output = task(self.get()) => return output,
            }
        }
    }
}

/// How often files are looked at.
const PERIOD: Duration = Duration::from_secs(1);

/// What changes when a file is written, replaced or removed. Unlike mtime, ctime cannot be kept.
pub(crate) type Stamp = Option<(u64, u64, u64, i64, i64)>;

/// The files as they were when somebody last looked.
#[derive(Debug)]
pub(crate) struct Watch {
    files: Vec<PathBuf>,
    seen: Vec<Stamp>,
}

impl Watch {
    /// Looks at the files for the first time. To be called before they are read, so that no change is missed.
    pub(crate) fn new(files: Vec<PathBuf>) -> Self {
        let seen = stamps(&files);
        Self { files, seen }
    }

    /// Waits for one period, and returns whether a file has changed. Cancel safe.
    pub(crate) async fn poll(&mut self) -> bool {
        tokio::time::sleep(PERIOD).await;
        self.changed()
    }

    fn changed(&mut self) -> bool {
        let now = stamps(&self.files);
        let changed = now != self.seen;
        self.seen = now;
        changed
    }
}

fn stamps(files: &[PathBuf]) -> Vec<Stamp> {
    files.iter().map(|file| stamp(file)).collect()
}

pub(crate) fn stamp(file: &Path) -> Stamp {
    let metadata = file.metadata().ok()?;
    Some((
        metadata.dev(),
        metadata.ino(),
        metadata.size(),
        metadata.ctime(),
        metadata.ctime_nsec(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_changes_when_it_is_replaced_or_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        std::fs::write(path("a"), "one").unwrap();
        let mut watch = Watch::new(vec![path("a"), path("b")]);
        assert!(!watch.changed());
        std::fs::write(path("new"), "two").unwrap();
        std::fs::rename(path("new"), path("a")).unwrap();
        assert!(watch.changed() && !watch.changed());
        std::fs::write(path("b"), "").unwrap();
        assert!(watch.changed() && !watch.changed());
        std::fs::remove_file(path("a")).unwrap();
        assert!(watch.changed() && !watch.changed());
    }
}
