//! The messages between replicas, and Raft's network layer on top of them.
//!
//! The caller provides the transport ([`Wire`]). Each message names the incarnation that it is for,
//! so a node that lost its disk rejects messages to its previous identity.
//!
//! ```text
//!  leader                                                     follower
//!    Append (entries, or none: a heartbeat)    ─────────────▶ log
//!    Fetch (there is a copy of the database)   ─────────────▶ fetches its pieces and installs it
//!    Piece                                     ◀─────────────
//! ```

mod change;
mod contacts;
mod fetch;
mod link;
mod message;
mod offer;

use std::{fmt, future::Future, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;

pub use self::change::{ChangeOutcome, MemberChange};
pub(crate) use self::{
    contacts::Contacts,
    fetch::{Fetching, PIECE_BYTES, download},
    link::{Links, ask},
    message::{AppendEntriesResponse, Envelope, Progress, Request, Response, heartbeat_request},
};
use crate::record::Addresses;

/// A request got no response.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum NoAnswer {
    /// The other node did not receive the message, or rejected it without processing it.
    #[error("{0}")]
    NotSent(String),
    /// The other node may have processed the message.
    #[error("no answer")]
    Lost,
}

/// A pending response.
pub type Sending = Pin<Box<dyn Future<Output = Result<Bytes, NoAnswer>> + Send>>;

/// The transport to other nodes, which are addressed by number.
pub trait Wire: fmt::Debug + Send + Sync + 'static {
    /// Sends a message to a node, and returns the result of its [`crate::Replica::answer`].
    fn send(&self, node: u64, message: Bytes, within: Duration) -> Sending;

    /// The members that this node's configuration lists, itself included; empty if not known.
    fn configured(&self) -> Arc<Addresses> {
        Arc::default()
    }

    /// Whether messages go to a node's configured address, because it has left the recorded one.
    fn has_moved(&self, _node: u64) -> bool {
        false
    }
}
