//! Tests of distributed systems on virtual machines, with faults, from `cargo test`.
//!
//! ```no_run
//! use mvm_test::{Fault, MachineSpec, Topology, test_cluster};
//!
//! let topology = Topology::new().machine(MachineSpec::new("node").count(2));
//! test_cluster(topology, async |cluster| {
//!     cluster.start_all().await?;
//!     let cut = cluster.inject(Fault::isolate(["node1"])).await?;
//!     cluster.machine("node2").fail("ping -c 1 -W 1 node1").await?;
//!     cluster.revert(cut).await?;
//!     Ok(())
//! });
//! ```
//!
//! - A [`Topology`] describes the machines, in code or by a topology or compose file.
//! - [`test_cluster`] runs a closure on a [`Cluster`] of [`Machine`]s, into which it can inject any
//!   [`Fault`].
//! - [`test_topology`] runs the topology's own [`Workload`] or script, as `mvm-ci test` does.
//! - A [`Checker`] checks a history, as `mvm-ci check` does.
//!
//! Builders have methods for the common settings, and `set` for any setting by its name in the
//! manual. They report mistakes when their result is used. The host needs QEMU; see
//! `docs/rust-tests.md`.

// Public items are stable, so none may name a type of another crate, except those of `std`.
#![deny(clippy::exhaustive_structs, clippy::exhaustive_enums)]
#![deny(missing_debug_implementations)]
#![forbid(unsafe_code)]

mod checker;
mod cluster;
mod document;
mod error;
mod fault;
mod machine;
mod runner;
mod sections;
mod topology;
mod value;

pub use self::{
    checker::{Analysis, Checker, Validity},
    cluster::{Capture, Cluster},
    error::{Error, ErrorKind, Result, TestResult},
    fault::{Fault, FaultId, Links},
    machine::{Hold, Machine, Output, PortForward},
    runner::{test_cluster, test_topology},
    sections::{MachineSpec, Workload},
    topology::Topology,
    value::Value,
};
