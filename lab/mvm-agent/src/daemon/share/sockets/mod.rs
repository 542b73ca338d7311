//! The thread that relays the Unix sockets of shared volumes (`docs/design/shared-volumes.md`).
//!
//! A kernel finds a listener by its inode, so the client's agent binds one of its own to that
//! inode: the lab answers the `mknod` of an unlisted alias with the existing node. The agent holds
//! each lookup until the server's agent has said whether the socket listens.
//!
//! A named pipe is not relayed: the agent watches it with `inotify`, and reports an `open`.

mod local;
mod stream;

use std::fs::File;
use std::io::Write;
use std::os::fd::OwnedFd;
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, Result};
use rustix::net::{self, SocketType};

use self::stream::{RelayedStream, StreamState};
use crate::container::{SocketEvent, SocketMessage};
use crate::daemon::sys;

/// A machine that is silent for so long may be paused, and a paused server takes connections.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(20);
/// A new socket gets so many retries to listen, since this thread can overtake its server.
const LISTEN_RETRIES: usize = 10;
/// The oldest listener beyond these is closed until its next lookup.
const LISTENERS_MAX: usize = 1024;
/// Further connections wait in the listener's backlog until the server has taken these.
const OPENING_MAX: usize = 128;
/// Leaves descriptors to the rest of the agent.
const STREAMS_MAX: usize = 4096;

pub(super) struct SocketRelay<'a> {
    kernel: File,
    send: &'a dyn Fn(Vec<u8>),
    lookups: Vec<HeldLookup>,
    /// They stand in for the sockets of other machines, and as `RAW` for their pipes.
    listeners: Vec<(SocketMessage, SocketType, OwnedFd)>,
    streams: Vec<RelayedStream>,
    last_stream: u64,
    newest_probed: u64,
}

/// A lookup whose probe is under way.
struct HeldLookup {
    address: SocketMessage,
    user: (u32, u32),
    began: Instant,
    /// `None` after the timeout.
    reply: Option<Vec<u8>>,
}

impl<'a> SocketRelay<'a> {
    /// Relays until `inbox` is closed. `news` is an event counter that announces its messages.
    pub(super) fn run(
        kernel: File,
        news: &OwnedFd,
        inbox: &Receiver<Vec<u8>>,
        send: &'a dyn Fn(Vec<u8>),
    ) {
        let mut relay = Self {
            kernel,
            send,
            lookups: Vec::new(),
            listeners: Vec::new(),
            streams: Vec::new(),
            last_stream: 0,
            newest_probed: 0,
        };
        let files = 2 * STREAMS_MAX as u64;
        let _ = sys::set_limit(rustix::process::Resource::Nofile as u32, files, files);
        loop {
            let _ = rustix::io::read(news, &mut [0; 8]);
            loop {
                let message = match inbox.try_recv() {
                    Ok(message) => message,
                    Err(TryRecvError::Empty) => break,
                    Err(TryRecvError::Disconnected) => return,
                };
                if let Some((header, content)) = SocketMessage::decode(&message) {
                    relay.receive(header, content);
                }
            }
            let retries = relay.connect_streams() | relay.release_late_lookups();
            relay.streams.retain(|it| it.state != StreamState::Closed);
            relay.poll(news, RETRY.try_into().ok().filter(|_| retries));
        }
    }

    fn receive(&mut self, mut address: SocketMessage, content: &[u8]) {
        address.stream ^= 1;
        let SocketMessage {
            peer,
            node,
            stream,
            event,
        } = address;
        match event {
            SocketEvent::Lookup(user) => {
                let lookup = HeldLookup {
                    address,
                    user,
                    began: Instant::now(),
                    reply: Some(content.to_vec()),
                };
                let mut late = self.lookups.iter().filter(|it| it.reply.is_none());
                if late.any(|it| it.address.node == node) {
                    self.release(lookup, Some(self.assumed_kind(node)));
                } else {
                    self.tell(address, SocketEvent::Probe);
                    self.lookups.push(lookup);
                }
            }
            SocketEvent::Pipe => {
                if self.listeners.iter().all(|it| it.0.node != node) {
                    let listener = |it| (address, SocketType::RAW, it);
                    match local::watch_pipe(node) {
                        Ok(both) => self.listeners.extend(both.map(listener)),
                        Err(_) => self.tell(address, SocketEvent::Unsupported),
                    }
                }
                let _ = self.kernel.write_all(content);
            }
            SocketEvent::Probe => {
                let mut kind = local::probe(node);
                for _ in 0..LISTEN_RETRIES {
                    if kind.is_none() && node > self.newest_probed {
                        std::thread::sleep(RETRY);
                        kind = local::probe(node);
                    }
                }
                self.newest_probed = self.newest_probed.max(node);
                self.tell(address, SocketEvent::State(kind.map(SocketType::as_raw)));
            }
            SocketEvent::State(kind) => {
                if let Some(index) = self.lookups.iter().position(|it| it.address.node == node) {
                    let lookup = self.lookups.remove(index);
                    self.release(lookup, kind.map(SocketType::from_raw));
                }
            }
            SocketEvent::Gone => {
                self.listeners.retain(|it| it.0.peer != peer);
                self.streams.retain(|it| it.address.peer != peer);
                while let Some(index) = self.lookups.iter().position(|it| it.address.peer == peer) {
                    let lookup = self.lookups.remove(index);
                    self.release(lookup, None);
                }
            }
            SocketEvent::Open(user) => {
                let added = local::socket(SocketType::STREAM)
                    .and_then(|socket| self.add(socket, address, StreamState::Connecting(user)));
                if added.is_err() {
                    self.tell(address, SocketEvent::Unsupported);
                    self.tell(address, SocketEvent::Close);
                }
            }
            _ => (self.streams.iter_mut())
                .filter(|it| (it.address.peer, it.address.stream) == (peer, stream))
                .for_each(|it| it.receive(event, content)),
        }
    }

    /// Makes the node listen or refuse as its server does, and then lets the lookup return.
    fn release(&mut self, lookup: HeldLookup, kind: Option<SocketType>) {
        let HeldLookup { address, user, .. } = lookup;
        let known = self.listeners.iter().find(|it| it.0.node == address.node);
        match (known, kind) {
            (_, None) => self.listeners.retain(|it| it.0.node != address.node),
            (Some(known), Some(kind)) if known.1 == kind => {}
            // The assumed type was wrong, and its clients have failed unseen.
            (Some(_), Some(_)) => self.tell(address, SocketEvent::Unsupported),
            (None, Some(kind)) => match local::listen(address.node, kind, user) {
                Ok(socket) => self.listeners.push((address, kind, socket)),
                // The socket was removed meanwhile.
                Err(Errno::STALE) => {}
                Err(_) => self.tell(address, SocketEvent::Unsupported),
            },
        }
        if self.listeners.len() > LISTENERS_MAX {
            self.listeners.remove(0);
        }
        // The caller may have been killed.
        let _ = self.kernel.write_all(&lookup.reply.unwrap_or_default());
    }

    fn assumed_kind(&self, node: u64) -> SocketType {
        let known = self.listeners.iter().find(|it| it.0.node == node);
        known.map_or(SocketType::STREAM, |it| it.1)
    }

    /// Returns whether others still wait.
    fn release_late_lookups(&mut self) -> bool {
        let is_late =
            |it: &&mut HeldLookup| it.reply.is_some() && it.began.elapsed() > PROBE_TIMEOUT;
        while let Some(late) = self.lookups.iter_mut().find(is_late) {
            let (reply, node) = (late.reply.take(), late.address.node);
            let lookup = HeldLookup { reply, ..*late };
            self.release(lookup, Some(self.assumed_kind(node)));
        }
        self.lookups.iter().any(|it| it.reply.is_some())
    }

    /// Returns whether a server's backlog is full. No event tells when it has room again.
    fn connect_streams(&mut self) -> bool {
        let mut full = Vec::new();
        for stream in &mut self.streams {
            let node = stream.address.node;
            if let StreamState::Connecting(user) = stream.state
                && !full.contains(&node)
            {
                let event;
                (stream.state, event) = match local::connect(&stream.socket, node, user) {
                    Ok(()) => (StreamState::Reading, SocketEvent::Taken),
                    Err(Errno::AGAIN) => {
                        full.push(node);
                        continue;
                    }
                    Err(_) => (StreamState::Closed, SocketEvent::Close),
                };
                (self.send)(stream.address.encode(event, &[]));
            }
        }
        !full.is_empty()
    }

    fn poll(&mut self, news: &OwnedFd, timeout: Option<Timespec>) {
        let mut interests = vec![PollFd::new(news, PollFlags::IN)];
        for (address, _, socket) in &self.listeners {
            let opening = (self.streams.iter())
                .filter(|it| (it.state, it.address.node) == (StreamState::Opening, address.node));
            let mut flags = PollFlags::empty();
            flags.set(PollFlags::IN, opening.count() < OPENING_MAX);
            interests.push(PollFd::new(socket, flags));
        }
        let mut polled = Vec::from_iter(&mut self.streams);
        polled.retain(|it| !it.interests().is_empty());
        interests.extend(
            polled
                .iter()
                .map(|it| PollFd::new(&it.socket, it.interests())),
        );
        let _ = poll(&mut interests, timeout.as_ref());
        let ready = Vec::from_iter(interests.iter().map(PollFd::revents));
        let (listeners, streams) = ready[1..].split_at(self.listeners.len());
        for (stream, ready) in polled.into_iter().zip(streams) {
            if !ready.is_empty() {
                stream.advance(*ready, self.send);
            }
        }
        for (index, ready) in listeners.iter().enumerate().rev() {
            if !ready.is_empty() && self.accept(index).is_err() {
                let (address, ..) = self.listeners.remove(index);
                self.tell(address, SocketEvent::Unsupported);
            }
        }
    }

    /// Listeners of other types than streams exist only to notice their use.
    fn accept(&mut self, index: usize) -> Result<()> {
        let (mut address, kind, ref listener) = self.listeners[index];
        match kind {
            SocketType::STREAM => {}
            SocketType::RAW if local::is_removal(listener) => return Ok(()),
            _ => return Err(Errno::PROTOTYPE),
        }
        let socket = net::accept_with(listener, local::FLAGS)?;
        let client = net::sockopt::socket_peercred(&socket)?;
        let user = (client.uid.as_raw(), client.gid.as_raw());
        self.last_stream += 2;
        address.stream = self.last_stream;
        self.add(socket, address, StreamState::Opening)?;
        self.tell(address, SocketEvent::Open(user));
        Ok(())
    }

    fn add(&mut self, socket: OwnedFd, address: SocketMessage, state: StreamState) -> Result<()> {
        if self.streams.len() >= STREAMS_MAX {
            return Err(Errno::MFILE);
        }
        self.streams.push(RelayedStream {
            socket,
            address,
            state,
            unwritten: Vec::new(),
        });
        Ok(())
    }

    fn tell(&self, address: SocketMessage, event: SocketEvent) {
        (self.send)(address.encode(event, &[]));
    }
}
