//! The five kinds of faults that the released interface names.

use std::{fmt, str::FromStr};

use mvm_fault_core::NemesisKind;
use mvm_text::quoted;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A kind of fault that a workload injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// Cut some machines off from the others.
    Partition,
    /// Pause machines, with or without their clocks.
    Pause,
    /// Cut the power of machines, which lose writes that were not flushed.
    Power,
    /// Make clocks jump or drift.
    Clock,
    /// Kill machines and start them again.
    Crash,
}

impl FaultKind {
    /// Every kind, in the order of the manual.
    pub const ALL: &'static [FaultKind] = &[
        FaultKind::Partition,
        FaultKind::Pause,
        FaultKind::Power,
        FaultKind::Clock,
        FaultKind::Crash,
    ];

    /// Returns the kind's name in topologies and flags.
    pub const fn name(self) -> &'static str {
        match self {
            FaultKind::Partition => "partition",
            FaultKind::Pause => "pause",
            FaultKind::Power => "power",
            FaultKind::Clock => "clock",
            FaultKind::Crash => "crash",
        }
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.name())
    }
}

/// A name is not that of a [`FaultKind`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} is not a fault kind; the kinds are {}", quoted(.0), mvm_text::listed(FaultKind::ALL))]
pub struct UnknownFaultKind(String);

/// Parses a name, which may have spaces around it.
impl FromStr for FaultKind {
    type Err = UnknownFaultKind;

    fn from_str(text: &str) -> Result<FaultKind, UnknownFaultKind> {
        let mut kinds = FaultKind::ALL.iter().copied();
        let found = kinds.find(|kind| kind.name() == text.trim());
        found.ok_or_else(|| UnknownFaultKind(text.to_owned()))
    }
}

impl From<FaultKind> for NemesisKind {
    fn from(kind: FaultKind) -> NemesisKind {
        match kind {
            FaultKind::Partition => NemesisKind::Partition,
            FaultKind::Pause => NemesisKind::Pause,
            FaultKind::Power => NemesisKind::Power,
            FaultKind::Clock => NemesisKind::Clock,
            FaultKind::Crash => NemesisKind::Crash,
        }
    }
}
