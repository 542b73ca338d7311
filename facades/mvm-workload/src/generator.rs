//! Draws the operations of clients from a seed.

use mvm_check::{
    checkers::WorkloadKind,
    operations::{Kind, Value},
};
use mvm_workload_core::generator as inner;
pub use mvm_workload_core::generator::{Asked, BALANCE};

use crate::kind::model_of;

/// Chooses operations.
pub struct Generator(inner::Generator);

impl Generator {
    /// Operations of a kind; the same seed and the same answers make the same operations.
    pub fn new(kind: WorkloadKind, seed: u64) -> Generator {
        Generator(inner::Generator::new(model_of(kind), seed))
    }

    /// The accounts of a bank; none of other kinds.
    pub fn accounts(kind: WorkloadKind) -> Vec<String> {
        inner::Generator::accounts(model_of(kind))
    }

    /// What a client asks next.
    pub fn next(&mut self, client: usize) -> Asked {
        self.0.next(client)
    }

    /// Hears how an operation ended.
    pub fn told(&mut self, client: usize, asked: &Asked, end: Kind, answer: &Value) {
        self.0.told(client, asked, end, answer);
    }

    /// What is asked when all else is over: what no client reads is not judged.
    pub fn last(&self) -> Vec<Asked> {
        self.0.last()
    }
}
