//! Runs a finished job again, as a new job.
//!
//! For a push's job, the request is stored as a [`Task::Rerun`](super::Task::Rerun). So it survives
//! its node, and never runs beside another rerun or a push of the same repository.

mod error;
mod perform;
mod request;

pub(crate) use self::perform::perform;
pub use self::{
    error::RerunError,
    request::{Requested, rerun, rerun_result, retry},
};
