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
/// The same while the other pipe's signals keep coming. A write shows before its signal does, so
/// the signal can miss two rounds.
const UNSIGNALLED_ROUNDS_MAX: u8 = 2;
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
        if let Some(ended) = sources.iter().position(has_ended) {
            pipes.remove(ended);
            continue;
        }
        poll(&mut sources[pipes.len()..], Some(&SIGNAL_TIMEOUT))?;
        let writes = signalled_writes(signals, &mut records)?;
        relay_round(&mut pipes, &writes, &mut frames)?;
        frames.flush()?;
    }
    Ok(())
}

/// `IN` does not tell whether bytes are left: `poll` can miss a write just before the close, and
/// it counts the empty packet that a failed write can leave.
fn has_ended(source: &PollFd<'_>) -> bool {
    source.revents().contains(PollFlags::HUP) && ioctl_fionread(source) == Ok(0)
}

/// Relays output for which no signal will come, and then the signalled `writes`.
fn relay_round(pipes: &mut [Pipe], writes: &[RawFd], frames: &mut impl Write) -> io::Result<()> {
    for pipe in &mut *pipes {
        pipe.measure()?;
        if pipe.unread == 0 || writes.contains(&pipe.reader.as_raw_fd()) {
            pipe.unsignalled_rounds = 0;
        } else if writes.is_empty() || pipe.unsignalled_rounds == UNSIGNALLED_ROUNDS_MAX {
            pipe.unsignalled_rounds = 0;
            pipe.relay(usize::MAX, frames)?;
        } else {
            pipe.unsignalled_rounds += 1;
        }
    }
    for run in writes.chunk_by(RawFd::eq) {
        let is_named = |pipe: &&mut Pipe| pipe.reader.as_raw_fd() == run[0];
        if let Some(pipe) = pipes.iter_mut().find(is_named) {
            pipe.relay(run.len(), frames)?;
        }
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
    let (records, _) = records[..length].as_chunks::<RECORD_BYTES>();
    let fields = records
        .iter()
        .filter_map(|record| record[FD..].first_chunk().copied());
    Ok(fields.map(RawFd::from_ne_bytes).collect())
}

struct Pipe {
    stream: u8,
    reader: OwnedFd,
    /// Reads ask for exactly this much, because one that ends within a packet discards its rest.
    unread: usize,
    unsignalled_rounds: u8,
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
            unsignalled_rounds: 0,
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

#[cfg(test)]
mod tests {
    use rustix::io::write;

    use super::*;

    /// A real signal would end the test's process.
    fn pipe_without_signals(stream: u8) -> (Pipe, OwnedFd) {
        let (reader, writer) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::DIRECT).unwrap();
        let pipe = Pipe {
            stream,
            reader,
            unread: 0,
            unsignalled_rounds: 0,
            buffer: Vec::new(),
        };
        (pipe, writer)
    }

    #[test]
    fn a_busy_stream_does_not_hold_back_output_without_a_signal() {
        let [(quiet, their_quiet), (busy, their_busy)] = [1, 2].map(pipe_without_signals);
        let writes = [busy.reader.as_raw_fd()];
        let (mut pipes, mut frames) = ([quiet, busy], Vec::new());
        write(&their_quiet, b"q").unwrap();
        for _ in 0..4 {
            write(&their_busy, b"b").unwrap();
            relay_round(&mut pipes, &writes, &mut frames).unwrap();
        }
        frames.retain(u8::is_ascii_alphabetic);
        assert_eq!(frames, b"bbqbb");
    }
}
