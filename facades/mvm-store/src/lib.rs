//! The released interface of `mvm-store`. The implementation is in `mvm-store-core`.

mod replica;
mod wire;

pub use mvm_store_core::{
    Answer, Compared, Disk, DiskFile, ENTRY_BYTES_MAX, Ended, Folder, ImportError, Incarnation,
    NoAnswer, OpenError, Options, Rejected, Sending, Unconfirmed, View, WriteError, is_hiqlite,
    migrate, restore, tune,
};

pub use self::{
    replica::{Replica, rebuild},
    wire::Wire,
};
