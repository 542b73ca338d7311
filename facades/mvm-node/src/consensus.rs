//! The store's responses, with parsed JSON.

#![allow(missing_docs, reason = "each type links to its documented counterpart")]

pub use mvm_node_core::consensus::{Barrier, Unavailable};
use mvm_node_core::consensus::{Proposal as RawProposal, Reading as RawReading};
use mvm_queue::{Answer, Effect, Outcome, Refusal};
use serde::{Deserialize, Serialize};

/// The result of a proposed command: see [`mvm_node_core::consensus::Proposal`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(tag = "proposal", rename_all = "snake_case")]
pub enum Proposal {
    Committed { effect: Effect },
    Rejected { refusal: Refusal },
    Unavailable { cause: Unavailable },
    Unknown,
    Broken { detail: String },
}

impl From<Outcome> for Proposal {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Ok(effect) => Self::Committed { effect },
            Err(refusal) => Self::Rejected { refusal },
        }
    }
}

/// The result of a read: see [`mvm_node_core::consensus::Reading`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(tag = "reading", rename_all = "snake_case")]
pub enum Reading {
    Done { answer: Answer, log_index: u64 },
    Unavailable { cause: Unavailable },
    Broken { detail: String },
}

macro_rules! conversions {
    ($proposal:ident => $new_proposal:ident, $reading:ident => $new_reading:ident) => {
        impl From<$proposal> for $new_proposal {
            fn from(proposal: $proposal) -> Self {
                match proposal {
                    $proposal::Committed { effect } => Self::Committed {
                        effect: effect.into(),
                    },
                    $proposal::Rejected { refusal } => Self::Rejected {
                        refusal: refusal.into(),
                    },
                    $proposal::Unavailable { cause } => Self::Unavailable { cause },
                    $proposal::Unknown => Self::Unknown,
                    $proposal::Broken { detail } => Self::Broken { detail },
                }
            }
        }

        impl From<$reading> for $new_reading {
            fn from(reading: $reading) -> Self {
                match reading {
                    $reading::Done { answer, log_index } => Self::Done {
                        answer: answer.into(),
                        log_index,
                    },
                    $reading::Unavailable { cause } => Self::Unavailable { cause },
                    $reading::Broken { detail } => Self::Broken { detail },
                }
            }
        }
    };
}

conversions!(Proposal => RawProposal, Reading => RawReading);
conversions!(RawProposal => Proposal, RawReading => Reading);
