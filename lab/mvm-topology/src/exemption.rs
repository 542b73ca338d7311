//! The classes of faults that a machine can be exempt from.

use mvm_fault_core::NemesisKind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A class of faults. The names are those of the label com.antithesis.exclude_from_faults.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Exemption {
    /// All faults of its links, also those that aim at the other end.
    Network,
    /// Kills, crashes, power losses, and full or damaged disks.
    Kill,
    /// All that pauses or slows it, or changes its clock.
    Pause,
    /// SIGSTOP, and the shutdowns for changes of members and versions.
    Stop,
}

impl Exemption {
    /// All classes.
    pub const ALL: [Exemption; 4] = [Self::Network, Self::Kill, Self::Pause, Self::Stop];

    /// Returns its name in topologies and labels.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Network => "network",
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Stop => "stop",
        }
    }

    /// Returns whether a kind is in this class. Declared operations are in none.
    pub fn covers(self, kind: NemesisKind) -> bool {
        use NemesisKind::*;
        match kind {
            Partition | Bridge | Ring | OneWay | ClientCut | Delay | Loss | SlowLink => {
                self == Self::Network
            }
            Kill | Crash | Power | DiskErrors | DiskFull | Corrupt | DiskLie => self == Self::Kill,
            Pause | Hang | Clock | Cpu | SlowDisk | DiskStall | ThreadPause => self == Self::Pause,
            Stop => matches!(self, Self::Pause | Self::Stop),
            RemoveMember | ReplaceMember | AddMember | Upgrade | Downgrade => self == Self::Stop,
            Operation(_) => false,
        }
    }
}
