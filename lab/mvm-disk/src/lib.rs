//! Disks for virtual machines that lose power, fail, stall and lie: a server of network block devices (NBD).
//!
//! One thread serves all disks of a lab over socket pairs. QEMU is the client, with
//! `-blockdev driver=nbd,server.type=fd,server.str=N,export=NAME`. When machines are started and disturbed is decided
//! elsewhere (`mvm-machine-core`, `mvm-lab-core`).
//!
//! ```text
//!  QEMU ──socket──▶ session ──▶ faults ──▶ volatile writes ──flush──▶ top layer      (one disk's own)
//!                                               │                         │ seal
//!                                               │ cut                     ▼
//!                                               ▼                    sealed layers   (a Chain, shared by forks)
//!                                    choose: some survive                 │
//!                                    in the top layer                     ▼
//!                                                                    raw file, or zeroes
//! ```
//!
//! A read sees the newest data, from left to right and top to bottom.
//!
//! ```
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use mvm_disk::{Chain, Disk, PowerLoss, Server};
//!
//! # let folder = tempfile::tempdir()?;
//! # let folder = folder.path();
//! let server = Server::start()?;
//! let disk = server.add("a", Disk::new(Chain::empty(1 << 30), folder)?)?;
//! let for_qemu = server.connect(disk)?;
//! // ... the machine runs ...
//! let fork = Disk::new(server.seal(disk)?, folder)?;
//! for cut in server.cut(&[disk], PowerLoss::Draw, 7)? {
//!     assert_eq!(cut.to_string(), "a lost 0 of 0 writes");
//! }
//! # drop((fork, for_qemu));
//! # Ok(())
//! # }
//! ```
//!
//! # Power loss
//!
//! Every write stays in memory until a flush, or until [`VOLATILE_BYTES_MAX`] or [`VOLATILE_WRITES_MAX`] is passed:
//! then the oldest are written back, and are safe. Keeping the new data costs less than saving the old, which would
//! have to be read first. A flush means that the host's kernel has the data, not its disk: it is the guest that loses
//! power here, not the host. So a flush is cheaper than with a file under QEMU's `cache=writeback`, which syncs.
//!
//! QEMU's `stop` flushes all disks. Cut the power *before* the machine is stopped, or nothing is lost.
//!
//! # Checkpoints
//!
//! [`Server::seal`] gives a [`Chain`]. [`Layer::store`] keeps each layer that is not raw, and [`Layer::load`] and
//! [`Chain::new`] bring them back; a [`Disk::new`] over the chain goes on from there. Each seal may add a layer, so call
//! [`Server::merge`] now and then, where nobody waits for it.
//!
//! # Invariants
//!
//! - After a cut, no answer leaves a disk. Disks that are cut together are cut between the same two requests.
//! - A write that was answered before a flush was sent, and the flush answered, is never lost; except by a lying flush.
//! - No power loss tears the superblock of ext4 or a control block of its journal. If a [`Choice`]
//!   would, that write survives whole.
//! - Sealed layers never change.
//! - Memory is bounded per disk, whatever a client sends: the volatile writes, sixteen waiting requests, one write on
//!   its way, its answers, and a few spare buffers.
//! - A killed client loses nothing that was received: a disk outlives its client.
//!
//! # What is deliberately absent
//!
//! No forced unit access: guests flush instead. No second connection to a disk, no encryption, no change of size. A
//! write never goes to a wrong place. Answers keep their order, so a slow read delays the next.

#![forbid(unsafe_code)]

mod chain;
mod chance;
mod disk;
mod ext4;
mod faults;
mod handshake;
mod layer;
mod power;
mod presence;
mod protocol;
mod served;
mod server;
mod session;
mod volatile;
mod worker;

pub use chain::{Chain, LAYERS_MAX};
pub use disk::Disk;
pub use faults::{Faults, IoErrors, Likelihood, LikelihoodError, Operation};
pub use layer::{DISK_BYTES_MAX, Layer, LayerError};
pub use power::{Choice, Cut, PowerLoss, SECTOR_BYTES, Survivor, choose};
pub use served::Counters;
pub use server::{DiskId, Server, ServerError};
pub use volatile::{VOLATILE_BYTES_MAX, VOLATILE_WRITES_MAX, WriteKind, WriteSummary};
