//! Keeps the inputs of a run that does not pass, and gives them to later runs.
//!
//! `capture` reads the test's files when a run begins. `keep` puts them into the store of
//! `mvm-inputs`, with the images and a `manifest`. `recorded` makes a test of these again.

mod capture;
mod keep;
mod manifest;
mod recorded;
mod run;
#[cfg(test)]
mod tests;

pub(crate) use self::run::RunInputs;
pub use self::{
    manifest::TestFiles,
    recorded::{InputsError, RecordedInputs},
    run::Inputs,
};
