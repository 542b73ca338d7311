//! The faults of one machine.
//!
//! The machine's ledger holds the settings of its faults (`state`). `inject` changes the ledger,
//! and then applies the difference to the disks, QEMU and the guest. If the machine is off or
//! paused, changes reach the guest when it runs again. Each other module implements one kind of
//! fault.

mod cable;
mod clock;
mod cpu;
mod cue;
mod disks;
mod files;
mod guard;
mod guest_request;
mod inject;
mod memory;
mod pause;
mod power;
mod processes;
mod state;
mod threads;

pub use self::{
    clock::Clock,
    disks::{Disk, Errors},
    guard::Guard,
    inject::Hit,
};
pub(crate) use self::{
    cpu::CpuLimiter,
    cue::Cue,
    disks::watch,
    inject::inject,
    state::{MachineFaults, SavedFaults},
};
