//! Delivers the FUSE messages of shared volumes in order and exactly once.
//!
//! They travel on the port of the shared directory, which loses packets when a checkpoint ends its
//! session. So each end numbers its messages, keeps them until the other end acknowledges them,
//! and sends them again in the next session.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

/// Begins each packet. Those of the shared directory begin with their length, which is never 0.
const MARKER: [u8; 4] = [0; 4];

/// One end of the link between a guest's kernel and the lab.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct VolumeLink {
    received: u64,
    acknowledged: u64,
    unacknowledged: VecDeque<Vec<u8>>,
    backlog_bytes: usize,
    /// The number of the next message to send in this session.
    next: u64,
}

impl VolumeLink {
    /// Begins a guest's message about a watch or a lock: a line as in `fdinfo`. A `-` retracts it.
    pub const DESCRIPTOR: &[u8] = b"proc";
    /// The first byte of a host's message that goes to the kernel at once.
    pub const IMMEDIATE: u8 = 0;
    /// The first byte of an invalidation, or of a reply that must follow earlier invalidations.
    pub const ORDERED: u8 = 1;

    /// Returns whether a packet of the port belongs to a link.
    pub fn owns(packet: &[u8]) -> bool {
        packet.starts_with(&MARKER)
    }

    /// Queues a message.
    pub fn push(&mut self, message: Vec<u8>) {
        self.backlog_bytes += message.len();
        self.unacknowledged.push_back(message);
    }

    /// Returns the size of the messages that are kept.
    pub fn backlog_bytes(&self) -> usize {
        self.backlog_bytes
    }

    /// Returns whether [`Self::next_packet`] has a packet.
    pub fn has_unsent(&self) -> bool {
        self.next.saturating_sub(self.acknowledged) < self.unacknowledged.len() as u64
    }

    /// Begins a new session.
    pub fn rewind(&mut self) {
        self.next = self.acknowledged;
    }

    /// Returns the next packet to send.
    pub fn next_packet(&mut self) -> Option<Vec<u8>> {
        let number = self.next.max(self.acknowledged);
        let message = self
            .unacknowledged
            .get((number - self.acknowledged) as usize)?;
        self.next = number + 1;
        Some(
            [
                &MARKER[..],
                &number.to_le_bytes(),
                &self.received.to_le_bytes(),
                message,
            ]
            .concat(),
        )
    }

    /// Returns the message of a packet, unless it is a repetition or malformed.
    pub fn accept<'p>(&mut self, packet: &'p [u8]) -> Option<&'p [u8]> {
        let (number, rest) = packet.strip_prefix(&MARKER)?.split_first_chunk()?;
        let (acknowledged, message) = rest.split_first_chunk()?;
        while self.acknowledged < u64::from_le_bytes(*acknowledged) {
            self.backlog_bytes -= self.unacknowledged.pop_front()?.len();
            self.acknowledged += 1;
        }
        (u64::from_le_bytes(*number) == self.received).then(|| {
            self.received += 1;
            message
        })
    }
}

/// Encodes `FUSE_NOTIFY_INVAL_INODE`: the kernel writes a file's dirty pages, and drops all pages.
pub fn invalidation(node: u64) -> Vec<u8> {
    let header = [40_u32, 2].map(u32::to_ne_bytes);
    let fields = [0, node, 0, 0].map(u64::to_ne_bytes);
    [header.as_flattened(), fields.as_flattened()].concat()
}
