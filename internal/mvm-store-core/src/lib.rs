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

mod blocking;
mod codec;
mod database;
mod disk;
mod entry_codec;
mod hang;
mod hiqlite;
mod log;
mod memory;
mod options;
mod planted;
mod raft_types;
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
    disk::{Disk, DiskFile, Folder},
    hiqlite::{ImportError, is_hiqlite, is_migrated, migrate},
    options::Options,
    rebuild::rebuild,
    replica::{
        Compared, ENTRY_BYTES_MAX, Ended, OpenError, Rejected, Replica, Unconfirmed, View,
        WriteError,
    },
    restore::restore,
    room::free_bytes,
    salvage::{Loss, Salvaged, reach, salvage},
    set_aside::SetAside,
    tune::tune,
    types::{Answer, Incarnation, Reach},
    wire::{NoAnswer, Sending, Wire},
};
