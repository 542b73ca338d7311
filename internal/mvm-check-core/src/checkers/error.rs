//! The error of a single checker. `analyze` adds the position in the file to it.

use mvm_text::quoted;

/// Why a history cannot be judged by a model.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckError {
    /// It belongs to another model.
    #[error("the model has no operation {}, which event {event} calls", quoted(.function))]
    Function {
        /// What was called.
        function: &'static str,
        /// Where.
        event: u32,
    },
    /// An operation lacks what it needs.
    #[error("event {event} has the wrong value for {function}: {value}")]
    Value {
        /// What was called.
        function: &'static str,
        /// Where.
        event: u32,
        /// What it has.
        value: String,
    },
    /// The model does not support the consistency level.
    #[error("the model does not support this consistency level")]
    Consistency,
    /// The model is not judged event by event.
    #[error("only registers and strings can be checked event by event")]
    Online,
}
