//! Operations on one SQLite file: its position in the log, integrity checks, copies and shrinking.
//! [`crate::state`] applies entries to it.

pub(crate) mod copy;
mod health;
mod position;
pub(crate) mod reclaim;

pub(crate) use self::{
    copy::{Copy, CopyInfo, OwnCopy, Source, create_private, hashed, settle},
    health::{Check, Health, Stuck, check, is_broken},
    position::Position,
    reclaim::{Size, Step},
};
