//! The messages with which agents relay the Unix sockets of shared volumes. They travel on the
//! [`super::VolumeLink`] of each machine, and the lab passes them on.

use serde::{Deserialize, Serialize};

/// This and a node's number are an unlisted name of a socket in [`super::SHARED_VOLUMES`]. The
/// socket's machine connects to that name, and the others bind it.
pub const SOCKET_ALIAS: &str = "socket:";
/// No FUSE request has this length, and no other message of the host has this first byte.
const MARKER: [u8; 4] = [2, 0, 0, 0];

/// The index of a machine, and the number of its boot.
pub type BootId = (usize, u64);

/// The header of a message.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct SocketMessage {
    /// The receiver on the way to the lab, and the sender afterwards.
    pub peer: BootId,
    /// The socket's inode.
    pub node: u64,
    /// The receiver's number for the connection, or 0. The sender's differs in the lowest bit.
    pub stream: u64,
    /// The meaning of the message.
    pub event: SocketEvent,
}

/// The kinds of messages. `Open` and `Data` each wait for `Taken` or `Rejected`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SocketEvent {
    /// From the lab: the content replies to a lookup of a socket that this user and group bound.
    Lookup((u32, u32)),
    /// From the lab: the content replies to a lookup of another machine's named pipe.
    Pipe,
    /// From the lab: the peer has stopped.
    Gone,
    /// To the lab: a program used the node in a way that cannot be relayed.
    Unsupported,
    /// Asks for `State`.
    Probe,
    /// The socket's type, unless it refuses connections.
    State(Option<u32>),
    /// A client with this user and group has connected.
    Open((u32, u32)),
    /// The content is the next part of the stream.
    Data,
    /// The receiver may send more.
    Taken,
    /// The program reads no more.
    Rejected,
    /// The program writes no more.
    End,
    /// The connection is over.
    Close,
}

impl SocketMessage {
    /// Encodes a message of the lab itself.
    pub fn of_lab(peer: BootId, node: u64, event: SocketEvent, content: &[u8]) -> Vec<u8> {
        Self {
            peer,
            node,
            stream: 0,
            event,
        }
        .encode(event, content)
    }

    /// Encodes a message with this address.
    pub fn encode(self, event: SocketEvent, content: &[u8]) -> Vec<u8> {
        let header = postcard::to_vec(&Self { event, ..self }).expect("numbers can be encoded");
        [&MARKER, &header[..], content].concat()
    }

    /// Returns the header and the content, if a message of a link concerns sockets.
    pub fn decode(message: &[u8]) -> Option<(Self, &[u8])> {
        postcard::take_from_bytes(message.strip_prefix(&MARKER)?).ok()
    }
}
