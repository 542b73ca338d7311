//! What nodes of a store say to one another, and how Raft speaks through it.
//!
//! How the bytes get there is the caller's ([`Wire`]). A message names the data directory that it is for, so that a node
//! that lost its disk hears nothing that is meant for what it was.
//!
//! ```text
//!  leader                                                     follower
//!    Append (entries, or none: a sign of life) ─────────────▶ log
//!    Fetch (there is a copy of the database)   ─────────────▶ asks for its pieces, again and again, and installs it
//!    Piece                                     ◀─────────────
//! ```

mod contacts;
mod fetch;
mod link;
mod message;
mod offer;

use std::{fmt, future::Future, pin::Pin, time::Duration};

use bytes::Bytes;

pub(crate) use self::{
    contacts::Contacts,
    fetch::{Fetching, PIECE_BYTES, download},
    link::{Links, ask},
    message::{Envelope, Progress, Request, Response, sign_of_life},
};

/// Why there is no answer.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum NoAnswer {
    /// The other node never got the message, or turned it away unread.
    #[error("{0}")]
    NotSent(String),
    /// It may have got it.
    #[error("no answer")]
    Lost,
}

/// An answer to come.
pub type Sending = Pin<Box<dyn Future<Output = Result<Bytes, NoAnswer>> + Send>>;

/// The way to other nodes, which know each other by number.
pub trait Wire: fmt::Debug + Send + Sync + 'static {
    /// Sends a message to a node, which gives it to [`crate::Replica::answer`], and brings the answer.
    fn send(&self, node: u64, message: Bytes, within: Duration) -> Sending;

    /// The number of configured members, this node included; 0 if it is not known.
    fn cluster_size(&self) -> usize {
        0
    }
}
