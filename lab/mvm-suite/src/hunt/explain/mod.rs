//! The search for the time at which the failure of a deterministic run became certain.

pub mod findings;
mod path;
mod samples;

pub use self::{
    path::branch_path,
    samples::{Sample, Samples},
};
