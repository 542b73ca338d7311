//! The search for the time at which the failure of a deterministic run became certain.

mod failure;
pub mod findings;
mod path;
mod samples;

pub use self::{
    failure::FailureSignature,
    path::branch_path,
    samples::{BranchOutcome, Sample, Samples},
};
