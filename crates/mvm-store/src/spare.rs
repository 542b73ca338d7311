//! Work that can wait a moment, in the processor time that other work leaves.
//!
//! A follower's answers to its leader hold up every write of the cluster, and its database holds up none. On a small host the two
//! compete, so the database is brought up to date by a thread of low priority. Linux still lets such a thread run for milliseconds
//! at a time, so it also gives way between statements. It would starve beside jobs that keep all processors busy: once it has
//! been slow, it is not used for a while.

use std::{
    cell::Cell,
    io,
    panic::{self, AssertUnwindSafe},
    sync::{Mutex, PoisonError, mpsc},
    thread,
    time::{Duration, Instant},
};

use rustix::process::{getpriority_process, setpriority_process};
use tokio::sync::oneshot;

use crate::blocking::{aside, has_threads};

/// Added to the niceness of the process: a tenth of another thread's share.
const NICENESS: i32 = 10;
/// Work gives way to other threads until it is so old.
const PATIENCE: Duration = Duration::from_millis(60);
/// Work that took longer has been kept waiting.
const SLOW: Duration = Duration::from_millis(250);
/// For so long after that, work has the usual priority.
const PAUSE: Duration = Duration::from_secs(60);

type Work = Box<dyn FnOnce() + Send>;

thread_local! {
    /// When the work of this thread was handed in, if it is the thread for spare time.
    static BEGAN: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Lets other threads run first, if this is work for spare time that can still wait.
pub(crate) fn give_way() {
    if can_wait(Instant::now) {
        thread::yield_now();
    }
}

fn can_wait(now: impl FnOnce() -> Instant) -> bool {
    BEGAN.get().is_some_and(|began| now() < began + PATIENCE)
}

/// The thread starts with the first work, and ends with this.
#[derive(Debug, Default)]
pub(crate) struct SpareTime(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    thread: Option<mpsc::Sender<Work>>,
    was_slow: Option<Instant>,
}

impl SpareTime {
    /// Does work that takes some milliseconds, as [`aside`] does.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let Some(thread) = self.thread() else {
            return aside(work).await;
        };
        let began = Instant::now();
        let (tell, told) = oneshot::channel();
        let work = move || {
            BEGAN.set(Some(began));
            drop(tell.send(panic::catch_unwind(AssertUnwindSafe(work))));
        };
        thread
            .send(Box::new(work))
            .expect("the thread outlives its senders");
        let done = told.await.expect("the thread does all work");
        if began.elapsed() > SLOW {
            self.0
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .was_slow = Some(Instant::now());
        }
        done.unwrap_or_else(|panic| panic::resume_unwind(panic))
    }

    /// The way to the thread, if it is to be used.
    fn thread(&self) -> Option<mpsc::Sender<Work>> {
        let mut inner = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !has_threads() || inner.was_slow.is_some_and(|at| at.elapsed() < PAUSE) {
            return None;
        }
        if inner.thread.is_none() {
            inner.thread = start().ok();
        }
        inner.thread.clone()
    }
}

fn start() -> io::Result<mpsc::Sender<Work>> {
    let (sender, works) = mpsc::channel::<Work>();
    let runtime = tokio::runtime::Handle::current();
    thread::Builder::new()
        .name("spare-time".into())
        .spawn(move || {
            let _inside = runtime.enter();
            // On Linux, each thread has a niceness of its own. Where it cannot be set, the work is done all the same.
            let _ = getpriority_process(None)
                .and_then(|usual| setpriority_process(None, usual + NICENESS));
            works.into_iter().for_each(|work| work());
        })?;
    Ok(sender)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn work_has_a_low_priority_until_it_is_slow() {
        let niceness = || getpriority_process(None).unwrap();
        let (spare, usual) = (SpareTime::default(), niceness());
        let slowly = move || {
            thread::sleep(SLOW + PATIENCE);
            niceness()
        };
        assert_eq!(spare.run(slowly).await, (usual + NICENESS).min(19));
        assert_eq!(spare.run(niceness).await, usual);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn only_work_for_spare_time_gives_way_and_not_for_long() {
        let before = Instant::now();
        let asked = move || [before, Instant::now() + PATIENCE].map(|now| can_wait(|| now));
        assert_eq!(SpareTime::default().run(asked).await, [true, false]);
        assert_eq!(aside(asked).await, [false, false]);
    }
}
