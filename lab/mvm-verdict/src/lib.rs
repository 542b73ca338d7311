//! Evidence, and the policy that turns it into a verdict. This crate does no I/O.
//!
//! The parts of the lab report what they saw as [`Evidence`]. [`decide`] applies the table in
//! `table.rs` and a test's [`Policy`] to it, and every output shows the resulting [`Conclusion`].

#![forbid(unsafe_code)]

mod conclusion;
mod decide;
mod evidence;
mod policy;
mod row;
mod table;
#[cfg(test)]
mod tests;
mod text;
mod verdict;

pub use self::{
    conclusion::{Conclusion, Finding},
    decide::{decide, decide_hunt},
    evidence::{Context, Evidence},
    policy::{Level, Policy, Rule, Scope, Syntax},
    row::Effect,
    table::Code,
    text::MANUAL_PAGE,
    verdict::{EXIT_CODES, Verdict, worst},
};
