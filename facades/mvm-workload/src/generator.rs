//! Draws the operations of clients from a seed.

use mvm_check::{
    checkers::WorkloadKind,
    operations::{Function, Kind, Value},
};
use mvm_workload_core::generator as inner;
pub use mvm_workload_core::generator::BALANCE;

use crate::kind::model_of;

/// An operation for a client to invoke.
#[derive(Clone, Debug, PartialEq)]
pub struct Asked {
    /// The function to invoke.
    pub function: Function,
    /// The key, if the model has several objects.
    pub key: Option<Value>,
    /// The argument.
    pub value: Value,
}

impl Asked {
    /// Returns the request as a line of JSON, without the newline.
    pub fn line(&self) -> String {
        self.to_core().line()
    }

    /// Returns whether it is read-only, so that a missing response can count as a failure.
    pub fn is_read(&self) -> bool {
        self.to_core().is_read()
    }

    /// The operations of released kinds have the names of their functions.
    fn from_core(invocation: inner::Invocation) -> Asked {
        Asked {
            function: invocation.function,
            key: invocation.key,
            value: invocation.value,
        }
    }

    fn to_core(&self) -> inner::Invocation {
        inner::Invocation::new(self.function, self.key.clone(), self.value.clone())
    }
}

/// Chooses operations.
pub struct Generator(inner::Generator);

impl Generator {
    /// Creates a generator. The same seed and the same results yield the same operations.
    pub fn new(kind: WorkloadKind, seed: u64) -> Generator {
        Generator(inner::Generator::new(model_of(kind), seed))
    }

    /// Returns the account names of a bank; empty for other workloads.
    pub fn accounts(kind: WorkloadKind) -> Vec<String> {
        inner::Generator::accounts(model_of(kind))
    }

    /// Returns the next operation of a client.
    pub fn next(&mut self, client: usize) -> Asked {
        Asked::from_core(self.0.draw(client).expect("a built-in model always draws"))
    }

    /// Records the outcome of an operation.
    pub fn told(&mut self, client: usize, asked: &Asked, end: Kind, answer: &Value) {
        self.0
            .record_completion(client, &asked.to_core(), end, answer);
    }

    /// Returns the final operations. They read everything, since unread data cannot be checked.
    pub fn last(&self) -> Vec<Asked> {
        let last = self.0.final_operations().into_iter();
        last.map(Asked::from_core).collect()
    }
}
