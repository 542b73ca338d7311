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
    payload::service::{
        JOB_MACHINE, SERVICE_DISK_MIB, SERVICE_MEMORY_MIB, Service, service_secret,
    },
    payload::{
        BASE_BRANCH_VARIABLE, BASE_COMMIT_VARIABLE, Checkout, KEPT_FIELD, KIND, MachineJob,
        NEEDS_RESULT_VARIABLE, NEEDS_VARIABLE, Network, REQUEST_VARIABLE, SIZE_PREFIX,
        STARTER_VARIABLE, Shard, TIME_LIMIT_MS, URL_VARIABLE, read_secret, script_command,
        size_label,
    },
    repository::{RepositoryUrl, submodule_url},
};
