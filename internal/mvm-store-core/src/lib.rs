//! A SQLite database that a cluster of nodes has in common.
//!
//! ```text
//!   write ──▶ Raft ──▶ log (synced on a majority) ──▶ database of each node ──▶ read
//!               └── wire: what nodes say to one another; how it gets there is the caller's
//! ```
//!
//! What is acknowledged is on the disks of a majority, and in the database of the next leader. A replica that cannot
//! apply an entry stops ([`Ended`]), and what it lacks comes from its log or from another node.
//!
//! Not here: what the statements do ([`mvm_queue_core`]), HTTP, when a node may found a cluster or join one.

mod admit;
mod blocking;
mod codec;
mod compact;
mod compare;
mod disk;
mod elect;
mod hang;
mod hiqlite;
mod lead;
mod log;
mod majority;
mod members;
mod memory;
mod open;
mod planted;
mod rebuild;
mod replica;
mod restore;
mod room;
mod salvage;
mod set_aside;
mod state;
#[cfg(test)]
mod tests;
mod tune;
mod types;
mod wire;
mod write;

pub use self::{
    compare::Compared,
    disk::{Disk, DiskFile, Folder},
    hiqlite::{ImportError, is_hiqlite, is_migrated, migrate},
    lead::Unconfirmed,
    rebuild::rebuild,
    replica::{ENTRY_BYTES_MAX, Ended, OpenError, Options, Replica, View, WriteError},
    restore::restore,
    room::free_bytes,
    salvage::{Loss, Salvaged, reach, salvage},
    set_aside::SetAside,
    tune::tune,
    types::{Answer, Incarnation, Reach},
    wire::{NoAnswer, Rejected, Sending, Wire},
};
