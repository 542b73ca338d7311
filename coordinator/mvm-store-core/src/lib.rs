//! A SQLite database that is replicated across a cluster.
//!
//! ```text
//!   write ──▶ Raft ──▶ log (synced on a majority) ──▶ database of each node ──▶ read
//!               └── wire: messages between nodes, over the caller's transport
//! ```
//!
//! An acknowledged write is on the disks of a majority, and in the database of the next leader. A
//! replica that cannot apply an entry stops ([`Ended`]), and recovers from its log or from another
//! node.
//!
//! Not here: what the statements do ([`mvm_queue_core`]), HTTP, when a node may found a cluster or
//! join one.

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
pub mod properties;
mod raft_types;
mod rebuild;
mod record;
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
    record::{Address, Addresses, Listing, Record, Stage, removal_notice},
    replica::{
        Compared, ENTRY_BYTES_MAX, Ended, OpenError, Rejected, Replica, Unconfirmed, View,
        WriteError,
    },
    restore::{members_of_backup, restore, restore_alone},
    room::{SHORT_BYTES, free_bytes},
    salvage::{Loss, Salvaged, reach, salvage},
    set_aside::SetAside,
    state::database_bytes,
    tune::tune,
    types::{Answer, Incarnation, Reach},
    wire::{ChangeOutcome, MemberChange, NoAnswer, Sending, Wire},
};
