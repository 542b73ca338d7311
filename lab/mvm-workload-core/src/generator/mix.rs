//! The variation of a workload between episodes, known as swarm testing. One operation may repair
//! or hide the effect of another, so some bugs need a run that lacks it.

use std::{collections::BTreeMap, fmt};

use fastrand::Rng;
use mvm_check_core::{
    checkers::{DataModel, function_name},
    operations::Function,
};
use mvm_text::counted;
use serde::{Deserialize, Serialize};

use crate::load::Load;

/// The differences between a run's workload and the usual one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Mix {
    /// Multipliers of the operations' weights, by name.
    pub(crate) factors: BTreeMap<String, u8>,
    /// The number of keys in use at a time; 0 for the usual one.
    pub(crate) keys: u8,
    /// The number of changes after which data is overwritten or deleted; 0 for the usual one.
    pub(crate) age: u32,
    pub(crate) load: Load,
}

impl Mix {
    pub(crate) fn draw(kind: DataModel, seed: u64) -> Mix {
        use DataModel::{Counter, Kv, Register, RwRegister, Set, Stream};
        use Load::{Idle, Normal, Saturated};
        let (mut mix, mut random) = (Mix::default(), Rng::with_seed(seed));
        let name = |function| function_name(kind, function).to_owned();
        // Appends to a string without reads between them have too many orders to check.
        if let Some(&(function, _)) = random.choice(weights(kind))
            && (kind, function) != (Kv, Function::Append)
        {
            mix.factors.insert(name(function), 1 << random.u8(0..4));
        }
        // A check needs reads and one kind of change.
        if let [_, changes @ ..] = weights(kind)
            && changes.len() > 1
            && let Some(&(function, _)) = changes.get(random.usize(..=changes.len()))
        {
            mix.factors.insert(name(function), 0);
        }
        mix.factors.retain(|_, factor| *factor != 1);
        if let usual @ 1.. = usual_keys(kind) {
            // Where the checker searches for an order, no key gets over half of the operations.
            let fewest = 2 - u8::from(matches!(kind, Set | Counter | Stream));
            mix.keys = [fewest, usual, 3 * usual][random.usize(..3)];
        }
        if kind == Stream {
            // A client that goes round up to four sorts of change then meets the same sort again.
            mix.age = 12 << random.u32(0..=4);
        } else if matches!(kind, Register | Kv | RwRegister) && random.bool() {
            mix.age = 1 << random.u32(0..=8);
        }
        mix.load = [Idle, Normal, Normal, Normal, Saturated][random.usize(..5)];
        mix
    }
}

impl fmt::Display for Mix {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self.load {
            Load::Idle => "nearly idle",
            Load::Normal => "normal load",
            Load::Saturated => "unlimited load",
        })?;
        for (name, factor) in &self.factors {
            match factor {
                0 => write!(out, ", without {name}")?,
                _ => write!(out, ", {name} x{factor}")?,
            }
        }
        if self.keys > 0 {
            write!(out, ", {}", counted(u64::from(self.keys), "key", "keys"))?;
        }
        if self.age > 0 {
            let age = counted(u64::from(self.age), "change", "changes");
            write!(out, ", data aged for {age}")?;
        }
        Ok(())
    }
}

/// Returns the usual weights of the operations, or of the parts of transactions. Locks and ids
/// leave no choice.
pub(super) const fn weights(kind: DataModel) -> &'static [(Function, u32)] {
    use Function::{Add, Append, Cas, Dequeue, Enqueue, Get, Put, Read, Transfer, Write};
    match kind {
        DataModel::Register => &[(Read, 50), (Write, 30), (Cas, 20)],
        // A put hides the loss of all earlier appends, so it is rare.
        DataModel::Kv => &[(Get, 50), (Put, 10), (Append, 40)],
        DataModel::Set | DataModel::Counter => &[(Read, 1), (Add, 9)],
        DataModel::Bank => &[(Read, 1), (Transfer, 2)],
        DataModel::Queue | DataModel::FifoQueue => &[(Enqueue, 52), (Dequeue, 48)],
        DataModel::Stream => &[(Read, 1), (Append, 3)],
        DataModel::Append => &[(Read, 1), (Append, 1)],
        DataModel::RwRegister => &[(Read, 1), (Write, 1)],
        _ => &[],
    }
}

pub(super) const fn usual_keys(kind: DataModel) -> u8 {
    match kind {
        DataModel::Register | DataModel::Kv => 5,
        DataModel::Append | DataModel::RwRegister => 4,
        DataModel::Lock | DataModel::Mutex => 3,
        DataModel::Set | DataModel::Counter | DataModel::Stream => 2,
        _ => 0,
    }
}
