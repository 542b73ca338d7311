//! Our end of the pipe to which a program writes.
//!
//! Even a nonblocking read waits for the pipe's lock, and no signal ends that wait. A writer holds
//! the lock while it waits for a socket in sendfile(2) or splice(2), as BusyBox's `cat` does. So
//! another thread reads the pipes that still have a writer.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;

use rustix::buffer::spare_capacity;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, ioctl_fionbio};

use super::launch;

/// After this wait for one read, its thread relays that pipe for good.
const READ_TIME: Duration = Duration::from_secs(1);
const RELAY_BYTES: usize = 64 << 10;

thread_local! {
    static READER: Cell<Option<Reader>> = const { Cell::new(None) };
}

#[derive(Debug)]
pub(super) struct Output {
    pipe: Arc<OwnedFd>,
    /// Whether the only writer is a thread of ours.
    is_relayed: bool,
}

impl Output {
    /// Also returns the program's end.
    pub(super) fn open() -> io::Result<(Output, OwnedFd)> {
        let (ours, theirs) = launch::pipe_for_any_user()?;
        ioctl_fionbio(&ours, true)?;
        let (pipe, is_relayed) = (Arc::new(ours), false);
        Ok((Output { pipe, is_relayed }, theirs))
    }

    /// Returns nothing at the end, and `AGAIN` if there is nothing yet.
    pub(super) fn read(&mut self, bytes_max: usize) -> Result<Vec<u8>, Errno> {
        let events = events(&self.pipe, Some(&Timespec::default()))?;
        if events.is_empty() {
            return Err(Errno::AGAIN);
        }
        let may_be_locked = !self.is_relayed && !events.contains(PollFlags::HUP);
        let reader = may_be_locked.then(|| READER.take().or_else(Reader::start));
        let Some(reader) = reader.flatten() else {
            return read(&self.pipe, bytes_max);
        };
        let _ = reader.orders.send((Arc::clone(&self.pipe), bytes_max));
        loop {
            if let Ok(result) = reader.results.recv_timeout(READ_TIME) {
                READER.set(Some(reader));
                return result;
            }
            if let Ok((relayed, writer)) = Output::open() {
                let _ = reader.relay.send(writer.into());
                (self.pipe, self.is_relayed) = (relayed.pipe, true);
                return Err(Errno::AGAIN);
            }
        }
    }
}

impl AsFd for Output {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.pipe.as_fd()
    }
}

/// A thread that reads pipes. If its result is no longer awaited, it gets a pipe to relay to.
struct Reader {
    orders: Sender<(Arc<OwnedFd>, usize)>,
    results: Receiver<Result<Vec<u8>, Errno>>,
    relay: Sender<File>,
}

impl Reader {
    fn start() -> Option<Reader> {
        let (orders, inbox) = mpsc::channel::<(Arc<OwnedFd>, usize)>();
        let ((reply, results), (relay, target)) = (mpsc::sync_channel(0), mpsc::channel());
        let serve = move || {
            for (pipe, bytes_max) in inbox {
                if let Err(unsent) = reply.send(read(&pipe, bytes_max)) {
                    return target.recv().map_or((), |to| copy(unsent.0, &pipe, to));
                }
            }
        };
        thread::Builder::new().spawn(serve).ok()?;
        Some(Reader {
            orders,
            results,
            relay,
        })
    }
}

/// Writes the result of a read and of all further ones, until either pipe is closed.
fn copy(mut result: Result<Vec<u8>, Errno>, from: &OwnedFd, mut to: File) {
    loop {
        match result {
            Ok(bytes) if !bytes.is_empty() && to.write_all(&bytes).is_ok() => {}
            Err(Errno::AGAIN | Errno::INTR) => {}
            Ok(_) | Err(_) => return,
        }
        result = events(from, None).and_then(|_| read(from, RELAY_BYTES));
    }
}

/// This takes no lock.
fn events(pipe: &OwnedFd, timeout: Option<&Timespec>) -> Result<PollFlags, Errno> {
    let mut interest = [PollFd::new(pipe, PollFlags::IN)];
    poll(&mut interest, timeout).map(|_| interest[0].revents())
}

fn read(pipe: &OwnedFd, bytes_max: usize) -> Result<Vec<u8>, Errno> {
    let mut bytes = Vec::with_capacity(bytes_max);
    rustix::io::read(pipe, spare_capacity(&mut bytes)).map(|_| bytes)
}
