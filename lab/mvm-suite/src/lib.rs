//! Loads tests, and adds up the episodes of hunts.

mod guards;
pub mod hunt;
mod load;

pub use self::{
    guards::{Guards, TestBody},
    load::{LoadError, Test, Wanted, workload_of},
};
