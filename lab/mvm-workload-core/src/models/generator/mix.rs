//! The variation of a workload between episodes, known as swarm testing. One operation may repair
//! or hide the effect of another, so some bugs need a run that lacks it.

use std::{collections::BTreeMap, fmt};

use fastrand::Rng;
use mvm_text::counted;
use serde::{Deserialize, Serialize};

use crate::{load::Load, models::Model};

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
    pub(crate) fn draw(model: &Model, seed: u64) -> Mix {
        use Load::{Idle, Normal, Saturated};
        let (mut mix, mut random) = (Mix::default(), Rng::with_seed(seed));
        if let Some((verb, _)) = random.choice(&model.weights)
            && model.never_favoured != Some(verb.function)
        {
            mix.factors.insert(verb.name.into(), 1 << random.u8(0..4));
        }
        // A check needs reads and one kind of change.
        if let [_, changes @ ..] = &model.weights[..]
            && changes.len() > 1
            && let Some((verb, _)) = changes.get(random.usize(..=changes.len()))
        {
            mix.factors.insert(verb.name.into(), 0);
        }
        mix.factors.retain(|_, factor| *factor != 1);
        if let usual @ 1.. = model.keys.usual {
            mix.keys = [model.keys.fewest, usual, 3 * usual][random.usize(..3)];
        }
        mix.age = (model.keys.age)(&mut random);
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
