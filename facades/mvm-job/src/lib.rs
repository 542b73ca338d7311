//! The released interface of `mvm-job`. The implementation is in `mvm-job-core`.

#![forbid(unsafe_code)]
#![allow(missing_docs, reason = "mvm-job-core documents these items")]

mod host;
pub mod order;
mod payload;

pub use mvm_job_core::{
    KIND, Network, RepositoryUrl, Size, Source, read_secret, script_command, size_label,
};

pub use self::{host::Machines, payload::MachineJob};

/// See [`mvm_job_core::retention`].
pub mod retention {
    use std::{io, path::Path};

    pub use mvm_job_core::retention::used_bytes;

    pub fn enforce(machines: &crate::Machines, data_dir: &Path) -> io::Result<()> {
        mvm_job_core::retention::enforce(&machines.to_core(), data_dir)
    }
}
