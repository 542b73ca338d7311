//! The `mvm-ci` program.

use std::process::ExitCode;

use mimalloc::MiMalloc;

/// Requests and log entries are many small pieces of memory that threads hand to one another.
#[global_allocator]
static MEMORY: MiMalloc = MiMalloc;

fn main() -> ExitCode {
    mvm_ci_core::main()
}
