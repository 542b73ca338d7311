//! The three verdicts, and the reason for an unknown one.

use std::fmt;

use crate::operations::Value;

/// Whether a history may have been so.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Validity {
    /// It may: there is an order that explains it, or no rule is broken.
    Valid,
    /// A limit ended the check before it knew.
    Unknown,
    /// It may not: no order explains it.
    Invalid,
}

impl fmt::Display for Validity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Validity::Valid => "valid",
            Validity::Unknown => "unknown",
            Validity::Invalid => "invalid",
        })
    }
}

/// What could not be decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Doubt {
    /// The object, if there are several.
    pub key: Option<String>,
    /// How many operations it has.
    pub operations: usize,
    /// Which limit ended the check.
    pub reason: String,
}

/// A key as text, nothing if there is only one object.
pub(super) fn name_of(key: &Value) -> Option<String> {
    (*key != Value::Nil).then(|| key.to_string())
}
