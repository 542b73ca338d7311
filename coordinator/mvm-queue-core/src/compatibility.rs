//! Requests in a cluster that still has nodes of an earlier release, or its schema.
//!
//! A node serves on versions 4 and 5 until every member is upgraded. Version 4 has no records,
//! deletes no jobs, and takes log chunks one by one. Before version 6, look-ups scan, leases have
//! no stored length, and deployments are ordinary jobs.

use std::collections::BTreeMap;

use crate::{
    command::{Change, Command, OutputChunk},
    effect::{Effect, Outcome},
    query::{Answer, Query},
    refusal::Refusal,
    sql::{RECORDS_VERSION, SERVING_VERSION_MIN, VERSION},
};

impl Change {
    /// Returns the first version of the schema whose leaders know this change.
    pub fn version(&self) -> i64 {
        match self {
            Self::All { changes } => changes.iter().map(Self::version).max().unwrap_or(0),
            Self::Claim {
                lease_ms,
                confined_to,
                ..
            } if lease_ms.is_some() || !confined_to.is_empty() => VERSION,
            Self::LogChunks { .. } | Self::Delete { .. } | Self::SetRecord { .. } => {
                RECORDS_VERSION
            }
            _ => SERVING_VERSION_MIN,
        }
    }

    /// Removes the fields of version 6. A confined claim then asks for a kind that no job has.
    pub fn downgrade_claims(&mut self) {
        match self {
            Self::All { changes } => changes.iter_mut().for_each(Self::downgrade_claims),
            Self::Claim {
                kinds,
                lease_ms,
                confined_to,
                ..
            } => {
                *lease_ms = None;
                if !std::mem::take(confined_to).is_empty() {
                    *kinds = [String::new()].into();
                }
            }
            _ => {}
        }
    }
}

impl Command {
    /// Replaces a command of [version](Change::version) 5 by several older changes with the same
    /// effect, or refuses it. Its outcome is their [`Effect::last_outcome`].
    pub fn fallback(self) -> Result<Self, Refusal> {
        let Change::LogChunks {
            job,
            token,
            first,
            chunks,
        } = self.change
        else {
            return Err(Refusal::NotUpgraded);
        };
        let log = |(OutputChunk { stream, bytes }, number)| Change::Log {
            job: job.clone(),
            token,
            number,
            stream,
            bytes,
        };
        let changes = chunks.into_iter().zip(first..=u32::MAX).map(log).collect();
        Ok(Self {
            change: Change::All { changes },
            ..self
        })
    }
}

impl Effect {
    /// Returns the outcome of the last change that was tried.
    pub fn last_outcome(mut self) -> Outcome {
        if let Self::All { outcomes } = &mut self
            && let Some(last) = outcomes.pop()
        {
            return last;
        }
        Ok(self)
    }
}

impl Query {
    /// Returns the first version of the schema whose leaders know this query.
    pub const fn version(&self) -> i64 {
        match self {
            Self::Record { .. } | Self::SchemaVersion | Self::Lanes { .. } | Self::Find { .. } => {
                VERSION
            }
            Self::Ready { confined_to, .. } if !confined_to.is_empty() => VERSION,
            Self::Records { .. } => RECORDS_VERSION,
            _ => SERVING_VERSION_MIN,
        }
    }

    /// Returns the answer, if it follows from the schema's version alone.
    pub fn fallback(&self, version: i64) -> Option<Answer> {
        let records = BTreeMap::new();
        match self {
            Self::SchemaVersion => Some(Answer::SchemaVersion { version }),
            Self::Records { .. } | Self::Record { .. } => {
                (version < RECORDS_VERSION).then_some(Answer::Records { records })
            }
            _ => None,
        }
    }
}
