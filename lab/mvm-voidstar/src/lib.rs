//! `libvoidstar.so`, which Antithesis SDKs load for messages, random numbers and thread pauses.
//!
//! It imports no symbol, so it loads with any C library. It keeps no descriptor and takes no lock,
//! so programs may fork and close descriptors at any time. The build script of `mvm-machine-core`
//! compiles it, and `mvm_agent::sdk` describes the files that it uses.

#![no_std]
// The optimiser must not turn loops into calls of `memcpy`.
#![no_builtins]

#[cfg(feature = "preload")]
#[allow(unsafe_code, reason = "it implements a C interface")]
mod edges;
#[cfg(feature = "preload")]
#[allow(unsafe_code, reason = "it implements a C interface")]
mod exports;
#[cfg(feature = "preload")]
mod pauses;
#[cfg(feature = "preload")]
#[allow(unsafe_code, reason = "it makes system calls without a C library")]
mod system;
