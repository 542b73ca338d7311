//! The command line of mvm-ci: the one place where lab and node meet.

pub mod cli;
pub mod commands;
pub mod exit_codes;
mod log_filter;
mod shipped;
