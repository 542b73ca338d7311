//! The pages, as text and in a browser.

// Helpers of tests may unwrap as tests do.
#![allow(clippy::unwrap_used)]

mod branches;
mod browser;
mod busy;
mod checks;
mod conclusion;
mod documents;
mod failover;
mod pictures;
mod properties;
mod sample;
mod text;
mod workload;
