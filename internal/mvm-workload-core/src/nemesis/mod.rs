//! Injects a schedule. `timeline` decides when each fault begins and ends, and `machines` does it to the lab.

mod failover;
mod machines;
mod position;
mod timeline;

pub(crate) use self::{
    failover::Failovers,
    machines::Machines,
    timeline::{Nemesis, Progress},
};
