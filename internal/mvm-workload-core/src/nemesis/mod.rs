//! Injects a schedule. `timeline` decides when each fault begins and ends, and `machines` does it to the lab.

mod machines;
mod position;
mod timeline;

pub(crate) use self::{
    machines::Machines,
    timeline::{Nemesis, Progress},
};
