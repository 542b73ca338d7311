//! The interface between a workflow's module (the guest) and its [`Host`]. Commands and answers
//! are defined in [`crate::abi`].

#[cfg(not(feature = "engine"))]
mod no_engine;
#[cfg(feature = "engine")]
mod wasm;

use futures_util::future::BoxFuture;

#[cfg(not(feature = "engine"))]
pub use self::no_engine::{Guests, Runnable};
#[cfg(feature = "engine")]
pub use self::wasm::{Guests, Runnable};
pub use crate::limits::GuestLimits as Limits;
use crate::{
    abi::{Answer, Command},
    execution::Halt,
    journal::{Refused, Wait},
};

/// Whether this build can compile and run modules, which needs the feature `engine`.
pub const HAS_ENGINE: bool = cfg!(feature = "engine");

/// The error message of a build without the feature `engine`.
pub const NO_ENGINE_MESSAGE: &str = "this build of mvm-ci has no workflow engine; `cargo build -p mvm-ci` builds the complete program";

/// What a guest's commands come to.
pub trait Host: Send + 'static {
    /// Answers a command, or stops the guest.
    fn submit(&mut self, command: Command) -> BoxFuture<'_, Result<Answer, Stopped>>;
}

/// Why the host stopped a guest.
#[derive(Debug, thiserror::Error)]
pub enum Stopped {
    /// The core says so.
    #[error(transparent)]
    Halt(#[from] Halt),
    /// It waits, and need not be in memory meanwhile.
    #[error("it waits")]
    Waits(Wait),
    /// It waits for a secret, and is looked at again.
    #[error("{0}")]
    Lacks(String),
    /// Somebody wants it to be paused.
    #[error("it is paused")]
    Paused,
    /// The store does not take what it does.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// It did what workflows must not do.
    #[error("{0}")]
    Misbehaved(String),
}

/// How a guest ended.
#[derive(Debug)]
pub enum End {
    /// The workflow returned.
    Returned,
    /// The host stopped it.
    Stopped(Stopped),
    /// It trapped, as a panic does.
    Trapped {
        /// What the trap says.
        trap: String,
        /// What it did wrong before, which may be the reason.
        complaint: Option<String>,
    },
}

/// Modules cannot be run here.
#[derive(Debug, thiserror::Error)]
#[error("{what}: {why}")]
pub struct CannotRun {
    pub(crate) what: &'static str,
    pub(crate) why: String,
}

impl<H> std::fmt::Debug for Guests<H> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Guests").finish_non_exhaustive()
    }
}

impl<H> std::fmt::Debug for Runnable<H> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Runnable").finish_non_exhaustive()
    }
}
