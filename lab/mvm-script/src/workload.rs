//! The interface through which a script runs a workload. `mvm-workload-core` implements it.

use std::pin::Pin;

use mvm_lab_core::scenario::{Outcome, Run};
use serde_json::Value;

/// The implementation of a script's `workload.run()`.
pub trait Workload: Send + Sync {
    /// Runs the workload with the script's arguments, and returns the result for the script.
    fn run<'a>(&'a self, run: &'a Run, arguments: Value) -> WorkloadFuture<'a>;

    /// [`Workload::run`] as a script calls it. A violation may be returned as `{"violation":
    /// "safety" or another kind, "message": ...}`, from which the script gets an exception of that
    /// class. The optional key `evidence` becomes the script's error, unless it catches that.
    fn run_for_script<'a>(&'a self, run: &'a Run, arguments: Value) -> WorkloadFuture<'a> {
        self.run(run, arguments)
    }
}

/// A future that [`Workload::run`] returns.
pub type WorkloadFuture<'a> = Pin<Box<dyn Future<Output = Outcome<Value>> + Send + 'a>>;
