//! The mvm-ci node: a job queue that is replicated by Raft, behind an HTTP interface.
//!
//! ```text
//!   config ──▶ serve ──▶ http ──▶ store ──▶ mvm-store-core
//!                          └────────┴── mvm-queue-core: the rules, without I/O
//! ```
//!
//! - [`consensus`]: the store's responses.
//! - `protocol`: the routes and headers by which nodes talk to each other.
//! - [`store`]: the replicated store and its guarantees under partition.
//! - [`http`]: the interface that clients and other nodes speak.
//! - [`auth`]: tokens and their scopes.
//! - [`tls`]: certificates of the HTTP interface.
//! - [`metrics`]: metrics for Prometheus.
//! - [`join`]: whether a node without data founds a cluster, joins one, or waits.
//! - [`config`]: settings from file, environment and flags.
//! - [`restore`]: the checks before a cluster is started from a backup.
//! - [`flow`]: runs workflows, by `mvm-flow-core`.
//! - [`worker`]: runs jobs on this host, by `mvm-exec`, for this node or for a cluster elsewhere.
//! - `lease`: renews the leases of jobs, tasks and workflows.
//! - [`repository`]: the configured repositories and their jobs.
//! - `forge`: webhooks, the jobs of pushes, and commit statuses.
//! - `artifacts`: receives, reads and removes the files that jobs have kept, on any node.
//! - `notify`: reports the node's status to systemd.
//! - [`serve`]: runs a node until shutdown.
//!
//! Not here: virtual machines, the command line.

mod artifacts;
pub mod auth;
mod cancellation;
pub mod config;
pub mod consensus;
mod descriptors;
mod disk;
pub mod flow;
mod forge;
pub mod http;
mod id;
pub mod join;
mod lease;
pub mod metrics;
mod notify;
mod protocol;
mod reload;

mod request;
pub mod restore;
mod serve;
pub mod store;
mod succession;
pub mod tls;
pub mod worker;

pub use mvm_push::{TASK_KIND, repository};

pub use self::serve::{Reload, ServeError, serve};
