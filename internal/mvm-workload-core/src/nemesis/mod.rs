//! Injects a schedule. `timeline` decides when each fault begins and ends, and `injector` applies
//! it to the lab.

mod injector;
mod position;
mod timeline;

pub(crate) use self::{
    injector::FaultInjector,
    timeline::{Nemesis, ScheduleOutcome},
};
