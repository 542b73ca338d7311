//! Jobs that run in a machine. The node and the lab do not depend on each other; both sides use these types.
//!
//! ```text
//!  MachineJob (payload) ─┐
//!                        ├─▶ Order ─▶ `mvm-ci run --job FOLDER` ─▶ Ending
//!  Machines (the host) ──┘
//! ```

mod host;
pub mod order;
mod payload;
mod repository;
pub mod retention;
#[cfg(test)]
mod tests;

pub use self::{
    host::{Machines, Size, Source},
    order::may_be_violation,
    payload::{
        Checkout, KEPT_FIELD, KIND, MachineJob, Network, SIZE_PREFIX, Shard, TIME_LIMIT_MS,
        read_secret, script_command, size_label,
    },
    repository::{RepositoryUrl, submodule_url},
};
