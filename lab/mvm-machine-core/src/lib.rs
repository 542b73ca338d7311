//! One virtual machine: what the host has, a kernel, an image, disks, and QEMU around them.
//!
//! Several machines, their network and faults in time live in `mvm-lab-core`; what runs inside the guest and
//! the protocol to it live in `mvm-agent`.

pub mod arch;
pub mod host;

pub mod agent_binary;
pub mod apt;
pub mod cache;
pub mod container;
pub mod data_disk;
pub mod deb;
pub mod debian;
pub mod descriptors;
pub mod elf;
pub mod files;
pub mod guests;
pub mod image;
pub mod kept_disk;
pub mod kernel;
pub mod path_variable;
pub mod status;

mod codec;
mod initramfs;
mod packer;
mod recording;
mod shared_image;
mod state_pipe;

pub mod accelerator;
pub mod boot_tokens;
pub mod console;
pub mod machine;
pub mod pool;
pub mod process;
pub mod qmp;
pub mod recorded;
pub mod snapshot;
pub mod stepping;

mod build_machine;
mod qemu;

// Only the build script needs it, for the path of its sources.
use mvm_voidstar as _;
