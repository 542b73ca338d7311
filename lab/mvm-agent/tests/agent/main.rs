//! The daemon and the watcher as real processes, and the client.

// Helpers of tests may unwrap as tests do.
#![allow(clippy::unwrap_used)]

mod clock;
mod conversations;
mod parting;
mod requests;
mod services;
mod support;
mod terminals;
mod trace;
mod watcher;
