//! The released command, whose methods name the released [`Outcome`].

use std::borrow::Cow;

use mvm_queue_core::{RequestId, UnixMillis};
use serde::{Deserialize, Serialize};

use crate::{Change, Effect, Outcome};

/// A change to the queue that has the same effect on every replica.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Command {
    /// The request that it serves.
    pub request: RequestId,
    /// The time at which a node accepted the request. It is only recorded.
    pub at: UnixMillis,
    /// The change to apply.
    pub change: Change,
}

impl Command {
    /// Returns one command for each change of a [`Change::All`], or else this command.
    pub fn parts(&self) -> Vec<Cow<'_, Self>> {
        let command = mvm_queue_core::Command::from(self.clone());
        let parts = command.parts().into_iter().map(|part| match part {
            Cow::Borrowed(_) => Cow::Borrowed(self),
            Cow::Owned(part) => Cow::Owned(part.into()),
        });
        parts.collect()
    }

    /// Returns the parts that were tried, each with its outcome.
    pub fn outcomes<'a>(&'a self, outcome: &'a Outcome) -> Vec<(Cow<'a, Self>, &'a Outcome)> {
        match outcome {
            Ok(Effect::All { outcomes }) => self.parts().into_iter().zip(outcomes).collect(),
            other => vec![(Cow::Borrowed(self), other)],
        }
    }
}

impl From<Command> for mvm_queue_core::Command {
    fn from(command: Command) -> Self {
        Self {
            request: command.request,
            at: command.at,
            change: command.change.into(),
        }
    }
}

impl From<mvm_queue_core::Command> for Command {
    fn from(command: mvm_queue_core::Command) -> Self {
        Self {
            request: command.request,
            at: command.at,
            change: command.change.into(),
        }
    }
}
