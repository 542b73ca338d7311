//! This machine's half of a relayed connection. At most one message is under way in each direction,
//! so a program that does not read blocks its peer, and nobody else.

use std::io::IoSliceMut;
use std::os::fd::OwnedFd;

use rustix::event::PollFlags;
use rustix::io::Errno;
use rustix::net::{self, RecvFlags, ReturnFlags, SendFlags, Shutdown};

use crate::container::{SocketEvent, SocketMessage};

const CHUNK_BYTES: usize = 32 * 1024;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamState {
    /// The local server has yet to take the connection of this user and group.
    Connecting((u32, u32)),
    /// The remote server has yet to take the connection.
    Opening,
    Reading,
    /// The peer has yet to take what was read.
    Sent,
    /// The program has shut down its writing half.
    Ended,
    Closed,
}

pub(super) struct RelayedStream {
    pub(super) socket: OwnedFd,
    pub(super) address: SocketMessage,
    pub(super) state: StreamState,
    pub(super) unwritten: Vec<u8>,
}

impl RelayedStream {
    pub(super) fn receive(&mut self, event: SocketEvent, content: &[u8]) {
        self.unwritten.extend(content);
        let _ = match event {
            SocketEvent::Rejected => net::shutdown(&self.socket, Shutdown::Read),
            SocketEvent::End => net::shutdown(&self.socket, Shutdown::Write),
            _ => Ok(()),
        };
        match event {
            SocketEvent::Taken | SocketEvent::Rejected => self.state = StreamState::Reading,
            SocketEvent::Close => self.state = StreamState::Closed,
            _ => {}
        }
    }

    /// Without interests the socket must not be polled, since a hang-up is always reported.
    pub(super) fn interests(&self) -> PollFlags {
        let mut flags = PollFlags::empty();
        flags.set(PollFlags::IN, self.state == StreamState::Reading);
        flags.set(PollFlags::HUP, self.state == StreamState::Ended);
        flags.set(PollFlags::OUT, !self.unwritten.is_empty());
        flags
    }

    pub(super) fn advance(&mut self, ready: PollFlags, send: &dyn Fn(Vec<u8>)) {
        let send = |event, content: &[u8]| send(self.address.encode(event, content));
        if !self.unwritten.is_empty() {
            let (count, event) = match net::send(&self.socket, &self.unwritten, SendFlags::NOSIGNAL)
            {
                Err(Errno::PIPE | Errno::CONNRESET) => {
                    (self.unwritten.len(), SocketEvent::Rejected)
                }
                written => (written.unwrap_or(0), SocketEvent::Taken),
            };
            self.unwritten = self.unwritten[count..].to_vec();
            if self.unwritten.is_empty() {
                send(event, &[]);
            }
        }
        if !matches!(self.state, StreamState::Reading | StreamState::Ended) {
            return;
        }
        let mut buffer = [0; CHUNK_BYTES];
        let parts = &mut [IoSliceMut::new(&mut buffer)];
        let control = &mut net::RecvAncillaryBuffer::default();
        let (state, event, count) =
            match net::recvmsg(&self.socket, parts, control, RecvFlags::empty()) {
                Ok(read) if read.bytes > 0 => {
                    // The kernel has discarded passed descriptors.
                    if read.flags.contains(ReturnFlags::CTRUNC) {
                        send(SocketEvent::Unsupported, &[]);
                    }
                    (StreamState::Sent, SocketEvent::Data, read.bytes)
                }
                Err(Errno::AGAIN | Errno::INTR) => return,
                Ok(_) if !ready.contains(PollFlags::HUP) => {
                    (StreamState::Ended, SocketEvent::End, 0)
                }
                _ => (StreamState::Closed, SocketEvent::Close, 0),
            };
        if std::mem::replace(&mut self.state, state) != state {
            send(event, &buffer[..count]);
        }
    }
}
