//! The released interface of `mvm-workload`. The implementation is in `mvm-workload-core`.

#![forbid(unsafe_code)]

pub mod clients;
pub mod generator;
pub mod judge;
pub mod plan;
pub mod saved;
pub mod schedule;
pub mod shrink;

mod kind;
mod scripted;

pub use self::{
    plan::{Order, Plan, PlanError, run, scenario},
    scripted::Scripted,
};
