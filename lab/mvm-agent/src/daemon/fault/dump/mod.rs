//! Saves cores in the shared directory, where they survive the machine and use none of its disks.
//!
//! The kernel's own core is of no use within a limit: through a pipe it has all untouched pages,
//! and the main stack comes last. So only its notes are used, and `memory` chooses the pages.

mod crash;
mod elf;
mod live;
mod memory;
mod store;

pub(super) use self::{
    crash::handle_crash,
    live::{describe_threads, save_live},
    store::complete,
};
