//! Loads tests, adds up the episodes of hunts, and turns failures into regression tests.

pub mod directories;
pub mod failure;
mod guards;
pub mod hunt;
mod load;
mod pytest;
pub mod regression;

pub use self::{
    guards::{Guards, TestBody},
    load::{LoadError, Test, Wanted, workload_of},
    pytest::run_pytest,
};
