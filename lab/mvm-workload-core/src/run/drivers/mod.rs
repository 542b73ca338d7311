//! The two kinds of work that run beside the faults. Each sets its system up, and then enters the
//! [pipeline](super::pipeline).

pub(super) mod clients;
pub(super) mod commands;
