//! The stepper: a library that is preloaded into an unpatched QEMU, and runs its guest in steps of virtual time.
//!
//! With `-icount`, a guest's time is its count of instructions. What remains nondeterministic is QEMU's main thread, which serves devices
//! beside the processor's thread. The stepper parks it. The processor's thread does its work instead, and only at barriers: virtual
//! times that the host names. `docs/design/stepping.md` has the design.
//!
//! Without the feature `preload`, this crate is only the [`protocol`], for the host's side.
//!
//! A guest gets at most 64 KiB per socket and step. Only the length of disk traffic is hashed,
//! because the NBD requests of QEMU 7.2 contain addresses of the host.

pub mod protocol;
#[doc(hidden)]
pub mod request;

#[cfg(feature = "preload")]
#[allow(unsafe_code, reason = "it calls the internal functions of a C program")]
mod preload {
    mod barrier;
    mod fork;
    mod host;
    mod interposed;
    mod qemu;
    mod sandbox;
}
