//! Schedules of faults as data, and the planner that draws them from a seed. `nemesis` injects
//! them.
//!
//! Times are on the schedule's own clock, which stops whenever the run waits for the system: for a
//! restart, a failover, or the first successful change after a fault. So a schedule means the same
//! on a quick and on a slow host.

mod action;
mod aim;
mod burst;
mod casting;
mod continuation;
mod costs;
mod cover;
mod eligibility;
mod failover;
mod long_cuts;
mod operations;
mod planned;
mod planner;
mod repetition;
mod scope;
mod sites;
mod sparing;
mod target;
#[cfg(test)]
mod tests;
mod windows;

pub use self::{
    action::{Action, Victim},
    aim::Aim,
    planned::PlannedFault,
    planner::{Planner, Shape, machines_needed},
    repetition::Round,
    target::Target,
};
pub(crate) use self::{
    action::{FaultLayer, among},
    aim::{AIMED_KINDS, Activity, AimBudget, AimPlanner},
    casting::Casting,
    costs::{Costs, Weights, cost_clock, emulated},
    cover::split_off_reboots,
    eligibility::{has_root_disk, have_one_role},
    failover::{Failovers, SearchRound},
    planned::{millis, without_clients},
    repetition::repeat,
    sites::{Site, Sites},
};
