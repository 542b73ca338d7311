//! Regression tests: schedules with a measured rate of failure. Nothing here runs machines.

mod file;
mod race;
mod series;
#[cfg(test)]
mod tests;

pub use self::{
    file::{Regression, RegressionError},
    race::{Race, UNSHRUNK_FILE, candidates, reseedable},
    series::{Series, runs_needed},
};
