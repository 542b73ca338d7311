//! Our end of the pipe to which a program writes.
//!
//! Even a nonblocking read waits for the pipe's lock, and no signal ends that wait. A writer holds
//! the lock while it waits for a socket in sendfile(2) or splice(2), as BusyBox's `cat` does. So
//! another thread reads the pipes that still have a writer.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, Write};
use std::mem;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;

use rustix::buffer::spare_capacity;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, ioctl_fionbio};

use super::{launch, share};

/// After this wait for one read, its thread relays that pipe for good.
const READ_TIME: Duration = Duration::from_secs(1);
const RELAY_BYTES: usize = 64 << 10;

thread_local! {
    static READER: Cell<Option<Reader>> = const { Cell::new(None) };
}

#[derive(Debug)]
pub(super) struct Output {
    pipe: Arc<OwnedFd>,
    /// The program's own pipe, if a thread relays it to `pipe`.
    source: Option<Arc<OwnedFd>>,
}

impl Output {
    /// Also returns the program's end.
    pub(super) fn open() -> io::Result<(Output, OwnedFd)> {
        let ((pipe, theirs), source) = (open_pipe()?, None);
        Ok((Output { pipe, source }, theirs))
    }

    /// Returns nothing at the end, and `AGAIN` if there is nothing yet.
    pub(super) fn read(&mut self, bytes_max: usize) -> Result<Vec<u8>, Errno> {
        // The last output of a program that has ended may be on its way.
        let has_ended = self.source.as_deref().is_some_and(lacks_writers);
        let wait = if has_ended { READ_TIME } else { Duration::ZERO };
        let events = events(&self.pipe, Some(wait))?;
        if events.is_empty() {
            return Err(Errno::AGAIN);
        }
        let may_be_locked = self.source.is_none() && !events.contains(PollFlags::HUP);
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
            if let Ok((relayed, writer)) = open_pipe() {
                let _ = reader.relay.send(writer.into());
                self.source = Some(mem::replace(&mut self.pipe, relayed));
                return Err(Errno::AGAIN);
            }
        }
    }
}

impl Drop for Output {
    /// Closing takes the lock too, so a thread waits for it.
    fn drop(&mut self) {
        let pipe = self.source.take().unwrap_or_else(|| Arc::clone(&self.pipe));
        if !lacks_writers(&pipe)
            && let Ok(none) = launch::nothing()
        {
            self.pipe = Arc::new(none);
            let _ = thread::Builder::new().spawn(move || drop(pipe));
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
        share::spawn_with_our_priority(serve).ok()?;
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

fn open_pipe() -> io::Result<(Arc<OwnedFd>, OwnedFd)> {
    let (reader, writer) = launch::pipe_for_any_user()?;
    ioctl_fionbio(&reader, true)?;
    Ok((Arc::new(reader), writer))
}

fn lacks_writers(pipe: &OwnedFd) -> bool {
    events(pipe, Some(Duration::ZERO)).is_ok_and(|events| events.contains(PollFlags::HUP))
}

/// This takes no lock.
fn events(pipe: &OwnedFd, timeout: Option<Duration>) -> Result<PollFlags, Errno> {
    let timeout = timeout.and_then(|it| Timespec::try_from(it).ok());
    let mut interest = [PollFd::new(pipe, PollFlags::IN)];
    poll(&mut interest, timeout.as_ref()).map(|_| interest[0].revents())
}

fn read(pipe: &OwnedFd, bytes_max: usize) -> Result<Vec<u8>, Errno> {
    let mut bytes = Vec::with_capacity(bytes_max);
    rustix::io::read(pipe, spare_capacity(&mut bytes)).map(|_| bytes)
}
