//! A disk that hangs: it gives no answer, and no error either.
//!
//! Nothing can be taken back from it. So whatever may wait for the disk does so in a thread of its own, and after some seconds
//! the replica ends, as it does after an error, so that another node leads. Its files are opened again once the disk answers.
//!
//! Reads have no thread of their own, because they find almost everything in the page cache.

use std::{
    future::Future,
    pin::pin,
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::{sync::watch, time::timeout};

use crate::{blocking::Workers, disk::Disk};

/// A slow disk under load takes a second or two, and an election costs as much. So a leader is not given up for less than both.
pub(crate) const LOG_PATIENCE: Duration = Duration::from_secs(5);
/// A commit of the database may write 16 MiB in small pieces.
pub(crate) const DATABASE_PATIENCE: Duration = Duration::from_secs(10);

/// Patience is lost in so many steps. A time in which this process stood still, as with a machine that is paused, is one at
/// most. A step does not count if the work is only short of processor time at its end.
const STEPS: u32 = 10;

/// Whether the disk of a replica has been waited for too long.
#[derive(Clone, Debug)]
pub(crate) struct Hang {
    disk: Arc<dyn Disk>,
    since: watch::Sender<Option<SystemTime>>,
    workers: Workers,
}

impl Hang {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Self {
        Self {
            disk,
            since: watch::Sender::default(),
            workers: Workers::default(),
        }
    }

    /// Waits for what takes the disk, however long that is, and tells the others when it is too long.
    pub(crate) async fn watch<T>(&self, patience: Duration, work: impl Future<Output = T>) -> T {
        let began = SystemTime::now();
        let mut work = pin!(async {
            if cfg!(test) {
                self.disk.answers().await;
            }
            self.workers.track(work).await
        });
        let mut steps = 0;
        while steps < STEPS {
            if let Ok(done) = timeout(patience / STEPS, &mut work).await {
                return done;
            }
            steps += u32::from(!self.workers.is_runnable());
        }
        self.since.send_if_modified(|since| {
            let is_first = since.is_none();
            if is_first {
                *since = Some(began);
            }
            is_first
        });
        work.await
    }

    /// Whether it has been too long. That stays: the replica ends.
    pub(crate) fn is_long(&self) -> bool {
        self.since.borrow().is_some()
    }

    /// Waits until it has been too long, and says since when there is no answer.
    pub(crate) async fn begun(&self) -> SystemTime {
        let mut since = self.since.subscribe();
        let found = since
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|since| *since);
        match found {
            Some(since) => since,
            // The sender lives as long as this.
            None => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::{blocking::aside, tests::SimulatedDisk};

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn work_that_needs_the_processor_does_not_blame_the_disk() {
        const PATIENCE: Duration = Duration::from_millis(200);
        let hang = Hang::new(Arc::new(SimulatedDisk::default()));
        let computing = aside(|| {
            let began = std::time::Instant::now();
            while began.elapsed() < 4 * PATIENCE {}
        });
        hang.watch(PATIENCE, computing).await;
        assert!(!hang.is_long());

        let (release, blocked) = std::sync::mpsc::channel::<()>();
        let waiting = hang.watch(PATIENCE, aside(move || blocked.recv()));
        let releasing = async {
            hang.begun().await;
            drop(release);
        };
        let (received, ()) = tokio::join!(waiting, releasing);
        received.unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_that_stood_still_does_not_blame_the_disk() {
        let hang = Hang::new(Arc::new(SimulatedDisk::default()));
        let mut watching = pin!(hang.watch(LOG_PATIENCE, std::future::pending::<()>()));
        assert!(watching.as_mut().now_or_never().is_none());
        tokio::time::advance(10 * LOG_PATIENCE).await;
        assert!(watching.as_mut().now_or_never().is_none());
        assert!(!hang.is_long());
        assert!(timeout(LOG_PATIENCE, watching).await.is_err());
        assert!(hang.is_long());
    }
}
