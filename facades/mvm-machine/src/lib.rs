//! The released interface of `mvm-machine`. The implementation is in `mvm-machine-core`.

#![forbid(unsafe_code)]

pub use mvm_machine_core::{
    agent_binary, apt, boot_tokens, cache, console, data_disk, deb, debian, descriptors, elf,
    files, guests, host, image, kept_disk, kernel, machine, pool, process, qmp, snapshot,
};

/// See [`mvm_machine_core::accelerator`].
pub mod accelerator {
    pub use mvm_machine_core::accelerator::{Accelerator, Choice, choose};
}
