//! Choices about the meaning of a history that its file does not state.

use super::HistoryLimits;

/// How a history is read.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct ReadOptions {
    /// How large it may be.
    pub limits: HistoryLimits,
    /// Whether its values are pairs of a key and a value; guessed if `None`.
    pub keys: Option<Keys>,
    /// The meaning of a failed `cas` without an error; that of its format if `None`.
    pub failed_cas: Option<FailedCas>,
    /// Whether values mean nothing to us, so that none may be completed.
    pub(crate) is_verbatim: bool,
}

/// How operations name their objects, unless they have a field `key`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[non_exhaustive]
pub enum Keys {
    /// Each value is [key, value], as with jepsen.independent
    Independent,
    /// There is one object, and pairs are its values
    Single,
}

/// The meaning of a `cas` that failed without an error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[non_exhaustive]
pub enum FailedCas {
    /// The register had another value
    #[default]
    Mismatch,
    /// The operation did not happen, for any reason
    NoEffect,
}
