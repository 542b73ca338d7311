//! Relays the stdout and stderr of a program as one stream of frames, in the order of its writes.
//!
//! The pipes are in packet mode, which keeps writes apart, and each write queues a real-time signal
//! that names its pipe. The program does not wait for its writes to be read. Signals only decide
//! the order: if they do not match the packets, as after a long write, nothing is lost.

use std::io::{self, BufWriter, Write};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::process::ExitStatusExt;
use std::process::Command;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Mode, fchmod};
use rustix::io::{Errno, ioctl_fionread, read};
use rustix::pipe::{PipeFlags, fcntl_setpipe_size, pipe_with};
use rustix::process::{Resource, getrlimit, setrlimit};

use super::KILL;
use crate::daemon::sys;

/// A packet takes a page, so this is room for 1,024 writes.
const PIPE_BYTES: usize = 4 << 20;
/// Output that has no signal is relayed after this time.
const SIGNAL_TIMEOUT: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 10_000_000,
};
const RECORD_BYTES: usize = size_of::<libc::signalfd_siginfo>();

/// Runs the command until both outputs are closed, and returns its exit code.
pub(super) fn run(mut command: Command) -> io::Result<u8> {
    // `SIGIO` says that the queue was full, and `KILL` is meant for the command.
    let signals = sys::signal_fd(&[libc::SIGRTMIN(), libc::SIGIO, KILL])?;
    let [(stdout, their_stdout), (stderr, their_stderr)] = [Pipe::new(1)?, Pipe::new(2)?];
    let mut child = command.stdout(their_stdout).stderr(their_stderr).spawn()?;
    drop(command);
    // All processes of a user share this quota.
    let mut limit = getrlimit(Resource::Sigpending);
    limit.current = limit.current.map(|signals| signals / 2);
    setrlimit(Resource::Sigpending, limit)?;
    relay(&signals, vec![stdout, stderr])?;
    let status = child.wait()?;
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    u8::try_from(code.unwrap_or(-1)).map_err(io::Error::other)
}

fn relay(signals: &OwnedFd, mut pipes: Vec<Pipe>) -> io::Result<()> {
    let mut frames = BufWriter::new(io::stdout().lock());
    let mut records = vec![0; 1024 * RECORD_BYTES];
    while !pipes.is_empty() {
        let sources = pipes.iter().map(|pipe| &pipe.reader).chain([signals]);
        let mut sources = Vec::from_iter(sources.map(|fd| PollFd::new(fd, PollFlags::IN)));
        poll(&mut sources, None)?;
        if let Some(ended) = sources.iter().position(|fd| fd.revents() == PollFlags::HUP) {
            pipes.remove(ended);
            continue;
        }
        poll(&mut sources[pipes.len()..], Some(&SIGNAL_TIMEOUT))?;
        let writes = signalled_writes(signals, &mut records)?;
        for pipe in &mut pipes {
            pipe.measure()?;
            if writes.is_empty() {
                pipe.relay(usize::MAX, &mut frames)?;
            }
        }
        for run in writes.chunk_by(RawFd::eq) {
            let is_named = |pipe: &&mut Pipe| pipe.reader.as_raw_fd() == run[0];
            if let Some(pipe) = pipes.iter_mut().find(is_named) {
                pipe.relay(run.len(), &mut frames)?;
            }
        }
        frames.flush()?;
    }
    Ok(())
}

/// Returns the descriptor that each queued signal names; 0 if it is not about a write.
fn signalled_writes(signals: &OwnedFd, records: &mut [u8]) -> io::Result<Vec<RawFd>> {
    const FD: usize = std::mem::offset_of!(libc::signalfd_siginfo, ssi_fd);
    let length = match read(signals, &mut *records) {
        Err(Errno::AGAIN) => 0,
        other => other?,
    };
    let records = records[..length].chunks_exact(RECORD_BYTES);
    let fields = records.filter_map(|record| record[FD..].first_chunk().copied());
    Ok(fields.map(RawFd::from_ne_bytes).collect())
}

struct Pipe {
    stream: u8,
    reader: OwnedFd,
    /// Reads ask for exactly this much, because one that ends within a packet discards its rest.
    unread: usize,
    buffer: Vec<u8>,
}

impl Pipe {
    /// Also returns the end for writing.
    fn new(stream: u8) -> io::Result<(Self, OwnedFd)> {
        let (reader, writer) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::DIRECT)?;
        // For `/dev/stdout` after a change of user.
        fchmod(&reader, Mode::from_raw_mode(0o666))?;
        fcntl_setpipe_size(&reader, PIPE_BYTES)?;
        sys::signal_writes(&reader, libc::SIGRTMIN())?;
        let pipe = Self {
            stream,
            reader,
            unread: 0,
            buffer: Vec::new(),
        };
        Ok((pipe, writer))
    }

    fn measure(&mut self) -> io::Result<()> {
        self.unread = usize::try_from(ioctl_fionread(&self.reader)?).map_err(io::Error::other)?;
        self.buffer.resize(self.unread.max(self.buffer.len()), 0);
        Ok(())
    }

    /// Relays a packet for each write, and more while they are full, as those of a long write are.
    fn relay(&mut self, mut writes: usize, frames: &mut impl Write) -> io::Result<()> {
        while self.unread > 0 {
            let length = read(&self.reader, &mut self.buffer[..self.unread])?;
            frames.write_all(&[self.stream])?;
            frames.write_all(
                &u32::try_from(length)
                    .map_err(io::Error::other)?
                    .to_le_bytes(),
            )?;
            frames.write_all(&self.buffer[..length])?;
            self.unread -= length;
            writes = writes.saturating_sub(1);
            if length == 0 || writes == 0 && length != rustix::param::page_size() {
                break;
            }
        }
        Ok(())
    }
}
