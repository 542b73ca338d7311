//! The released [`NetworkFault`].

use std::{
    fmt::{self, Display, Formatter},
    time::Duration,
};

use mvm_fault_core::{Directions, JitterShape, seconds};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{FaultKind, convert::same_variants};

/// A cut or an impairment of links.
///
/// `Cut`, `OneWay`, `Isolate` and `Flap` add to other cuts. The partitions, from `Partition` to `RandomMinority`, take the
/// place of earlier cuts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum NetworkFault {
    /// Cuts both directions between two machines.
    Cut { one: String, other: String },
    /// Cuts the direction from one machine to another.
    OneWay { from: String, to: String },
    /// Cuts each of these machines off from every other machine.
    Isolate { machines: Vec<String> },
    /// Leaves a link `up` and then cuts it for `down`, repeatedly.
    Flap {
        one: String,
        other: String,
        #[serde(with = "seconds")]
        #[schemars(with = "f64")]
        up: Duration,
        #[serde(with = "seconds")]
        #[schemars(with = "f64")]
        down: Duration,
    },
    /// Cuts the links between groups. Machines that are not named form one more group.
    Partition { groups: Vec<Vec<String>> },
    /// Splits the machines into two halves in the order of their names. The first half is the smaller one.
    Halves,
    /// Splits all other machines into two halves that both reach this machine.
    Bridge { machine: String },
    /// Cuts the links between two groups. All other machines reach both.
    BridgeBetween {
        first: Vec<String>,
        second: Vec<String>,
    },
    /// Lets each machine receive from a different majority.
    MajoritiesRing,
    /// Cuts off the largest minority, which the run's seed chooses.
    RandomMinority,
    /// Delays each frame by `delay`, which varies by `jitter` in the given `shape`.
    Delay {
        directions: Directions,
        #[serde(with = "seconds")]
        #[schemars(with = "f64")]
        delay: Duration,
        #[serde(default, with = "seconds")]
        #[schemars(with = "f64")]
        jitter: Duration,
        #[serde(default)]
        shape: JitterShape,
    },
    /// Drops each frame with this `probability`.
    Loss {
        directions: Directions,
        probability: f64,
    },
    /// Drops frames in bursts (Gilbert-Elliott). With each frame, a burst begins with probability `enter` and ends with
    /// probability `leave`. A frame is lost with probability `bad` in a burst, and `good` otherwise.
    BurstLoss {
        directions: Directions,
        enter: f64,
        leave: f64,
        good: f64,
        bad: f64,
    },
    /// Duplicates each frame with this `probability`.
    Duplicate {
        directions: Directions,
        probability: f64,
    },
    /// Flips one bit of each frame's payload with this `probability`.
    Corrupt {
        directions: Directions,
        probability: f64,
    },
    /// Holds each frame back for `extra` with this `probability`, so that later frames overtake it.
    Reorder {
        directions: Directions,
        probability: f64,
        #[serde(with = "seconds")]
        #[schemars(with = "f64")]
        extra: Duration,
    },
    /// Limits the rate. Frames are dropped while more than `queue_bytes` wait.
    Rate {
        directions: Directions,
        bits_per_second: u64,
        queue_bytes: u32,
    },
    /// Drops frames whose payload is larger than `bytes`.
    Mtu { directions: Directions, bytes: u32 },
    #[doc(hidden)]
    #[serde(skip)]
    NonExhaustive(std::convert::Infallible),
}

same_variants! {
    NetworkFault:
    Cut { one, other },
    OneWay { from, to },
    Isolate { machines },
    Flap { one, other, up, down },
    Partition { groups },
    Halves {},
    Bridge { machine },
    BridgeBetween { first, second },
    MajoritiesRing {},
    RandomMinority {},
    Delay { directions, delay, jitter, shape },
    Loss { directions, probability },
    BurstLoss { directions, enter, leave, good, bad },
    Duplicate { directions, probability },
    Corrupt { directions, probability },
    Reorder { directions, probability, extra },
    Rate { directions, bits_per_second, queue_bytes },
    Mtu { directions, bytes },
}

impl NetworkFault {
    pub(crate) fn kind(&self) -> Option<FaultKind> {
        match self {
            NetworkFault::Cut { .. }
            | NetworkFault::OneWay { .. }
            | NetworkFault::Isolate { .. }
            | NetworkFault::Flap { .. }
            | NetworkFault::Partition { .. }
            | NetworkFault::Halves
            | NetworkFault::Bridge { .. }
            | NetworkFault::BridgeBetween { .. }
            | NetworkFault::MajoritiesRing
            | NetworkFault::RandomMinority => Some(FaultKind::Partition),
            NetworkFault::Delay { .. }
            | NetworkFault::Loss { .. }
            | NetworkFault::BurstLoss { .. }
            | NetworkFault::Duplicate { .. }
            | NetworkFault::Corrupt { .. }
            | NetworkFault::Reorder { .. }
            | NetworkFault::Rate { .. }
            | NetworkFault::Mtu { .. } => None,
            NetworkFault::NonExhaustive(never) => match *never {},
        }
    }
}

impl Display for NetworkFault {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        mvm_fault_core::NetworkFault::from(self.clone()).fmt(formatter)
    }
}
