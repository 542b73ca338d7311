//! The `mvm-ci` program.

use std::process::ExitCode;

use mimalloc::MiMalloc;
use mvm_ci_core::commands;

/// Requests and log entries are many small pieces of memory that threads hand to one another.
#[global_allocator]
static MEMORY: MiMalloc = MiMalloc;

fn main() -> ExitCode {
    // A node's jobs are each kept by a process that is this program again.
    mvm_exec::supervise_if_asked();
    commands::main()
}
