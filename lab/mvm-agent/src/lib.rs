//! The guest agent of mvm-ci: how the host talks to a machine it booted.
//!
//! - [`boot`]: what the host writes into the initramfs for the agent as PID 1.
//! - [`wire`], [`protocol`]: the agent channel, on any byte stream.
//! - `container`: how a machine runs a container image.
//! - `fault`: orders for faults that a process in the guest carries out.
//! - `trace`: orders for the tracer, which holds a service at a file call.
//! - `sdk`: the files through which Antithesis SDKs report to the host.
//! - [`client`]: the host's side of it (feature `client`).
//! - [`daemon`]: the guest's side (feature `daemon`), which the `mvm-agent` binary runs.
//! - [`watch`]: the orders for the watcher, a mode of the same binary that cleans up after a runner that
//!   was killed.
//!
//! Not here: QEMU, images and everything else about starting a machine; that is `mvm-machine-core`.

pub mod boot;
#[doc(hidden)]
pub mod container;
#[doc(hidden)]
pub mod fault;
pub mod protocol;
#[doc(hidden)]
pub mod sdk;
#[doc(hidden)]
pub mod trace;
pub mod watch;
pub mod wire;

#[cfg(feature = "client")]
pub mod client;
#[cfg(feature = "daemon")]
pub mod daemon;
