//! Injects a schedule. `timeline` decides when each fault begins and ends, and `injector` applies
//! it to the lab. `operator` runs the steps of operations and member changes beside them.

mod admission;
mod aiming;
mod changes;
mod injector;
mod operator;
mod position;
mod quiet;
mod services;
mod timeline;
mod traffic;
mod waits;
mod wrong_server;

pub(crate) use self::{
    changes::Origin,
    injector::{FaultInjector, SupervisedService},
    operator::Operator,
    quiet::QuietPeriods,
    timeline::{Nemesis, ScheduleOutcome},
    traffic::{CommandTraffic, Traffic},
};
