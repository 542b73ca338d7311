//! Histories of any system: the invocations and completions of its clients, in Jepsen's terms.
//!
//! This module has values, events, their pairing to operations, readers and a writer;
//! [`crate::checkers`] checks them. Files, compression and encodings other than UTF-8 are the
//! caller's business.
//!
//! ```text
//!                 +-> maps (JSON, EDN) -+
//! read -> window -+                     +-> entries -> builder -> clock, completions, keys -> History
//!                 +-> log --------------+
//! ```

mod atom;
mod builder;
mod clock;
mod completions;
mod entries;
mod event;
mod history;
mod keys;
mod log;
mod maps;
mod options;
mod parse;
mod read;
mod scanner;
mod source;
#[cfg(test)]
mod tests;
mod timing;
mod value;
mod window;

pub(crate) use self::source::{Dialect, ErrorTexts, Position, Source};
pub use self::{
    builder::{Builder, HistoryLimits, PairError, mark_final_reads, push_named},
    event::{Event, Function, Kind, event_line},
    history::{History, Operation, Outcome},
    options::{FailedCas, Keys, ReadOptions},
    read::{CutOff, ReadError, read, read_with},
    value::Value,
};
