//! Decides when each command of a template runs, by the rules of its prefix. It does no I/O.
//!
//! Commands are known by their index in the template.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use fastrand::Rng;
use mvm_topology::CommandPrefix::{
    self, Anytime, Eventually, Finally, First, ParallelDriver, SerialDriver, SingletonDriver,
};

/// A command that has run for this long may never end, so others no longer wait for its place.
const LONG: Duration = Duration::from_secs(20);
/// The places for parallel drivers until one has completed. More might keep all from starting up.
const FIRST_PLACES: usize = 2;
/// The places for `anytime_` commands.
const ANYTIME_PLACES: usize = 2;

/// The way in which an execution has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// By itself, with any exit code.
    Completed,
    /// By a fault, with its container, or to make way for an `eventually_` command.
    Interrupted,
    /// Its machine or container was down.
    NotStarted,
}

/// One execution of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Start {
    /// Counts the executions of a run, from 1.
    pub(super) number: u64,
    pub(super) command: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    First(usize),
    Driving,
    /// No further driver starts.
    Closing,
    Last(usize),
    Done,
}

/// Draws commands without replacement, so that each has its turn.
struct Deck {
    commands: Vec<usize>,
    /// The last one is next.
    left: Vec<usize>,
}

impl Deck {
    /// Returns the next command, and passes over those that are `blocked`.
    fn peek(&mut self, rng: &mut Rng, blocked: impl Fn(usize) -> bool) -> Option<usize> {
        self.left.retain(|command| !blocked(*command));
        if self.left.is_empty() {
            self.left.clone_from(&self.commands);
            self.left.retain(|command| !blocked(*command));
            rng.shuffle(&mut self.left);
        }
        self.left.last().copied()
    }
}

/// The commands of one run.
pub(super) struct Schedule {
    prefixes: Vec<CommandPrefix>,
    turn: u64,
    rng: Rng,
    phase: Phase,
    drivers: Deck,
    anytime: Deck,
    /// The places for parallel drivers: at most, and at present.
    places_max: usize,
    places: usize,
    /// With the times of their starts.
    running: BTreeMap<Start, Duration>,
    starts: u64,
    has_driven: bool,
    has_completed: bool,
    was_interrupted: bool,
}

impl Schedule {
    /// Consecutive turns go through all commands of which a run can have only one.
    pub(super) fn new(prefixes: Vec<CommandPrefix>, turn: u64, seed: u64, places: u16) -> Schedule {
        let with = |wanted: &[CommandPrefix]| having(&prefixes, wanted);
        let mut choices = vec![with(&[ParallelDriver, SerialDriver])];
        choices.extend(with(&[SingletonDriver]).into_iter().map(|one| vec![one]));
        choices.retain(|drivers| !drivers.is_empty());
        let deck = |commands| Deck {
            commands,
            left: Vec::new(),
        };
        Schedule {
            phase: rotate(&with(&[First]), turn, 1).map_or(Phase::Driving, Phase::First),
            drivers: deck(rotate(&choices, turn, 2).unwrap_or_default()),
            anytime: deck(with(&[Anytime])),
            prefixes,
            turn,
            rng: Rng::with_seed(seed),
            places_max: places.into(),
            places: places.into(),
            running: BTreeMap::new(),
            starts: 0,
            has_driven: false,
            has_completed: false,
            was_interrupted: false,
        }
    }

    /// Makes the next choices from another seed.
    pub(super) fn reseed(&mut self, seed: u64) {
        self.rng.seed(seed);
    }

    /// Returns the command that must now run alone: a `first_`, `eventually_` or `finally_` one.
    pub(super) fn alone(&self) -> Option<usize> {
        match self.phase {
            Phase::First(command) | Phase::Last(command) => Some(command),
            Phase::Driving | Phase::Closing | Phase::Done => None,
        }
    }

    pub(super) fn has_singleton(&self) -> bool {
        matches!(self.drivers.commands[..], [one] if self.prefixes[one] == SingletonDriver)
    }

    pub(super) fn is_closing(&self) -> bool {
        self.phase == Phase::Closing
    }

    /// Returns whether a command has run between the first and the last: a driver, if there is any.
    pub(super) fn has_driven(&self) -> bool {
        self.has_driven
    }

    /// Returns whether such a command has ended by itself.
    pub(super) fn has_completed(&self) -> bool {
        self.has_completed
    }

    pub(super) fn running(&self) -> impl Iterator<Item = usize> {
        self.running.keys().map(|start| start.command)
    }

    /// Returns the next execution, if one may start at the time `now`.
    pub(super) fn next(&mut self, now: Duration) -> Option<Start> {
        let command = match self.phase {
            Phase::Driving => self.next_driver(now).or_else(|| self.next_anytime(now)),
            _ => self.alone().filter(|_| self.running.is_empty()),
        }?;
        self.starts += 1;
        let number = self.starts;
        self.running.insert(Start { number, command }, now);
        Some(Start { number, command })
    }

    fn next_driver(&mut self, now: Duration) -> Option<usize> {
        let [young, old] = self.by_age(&self.drivers, now);
        let is_parallel = |command: usize| self.prefixes[command] == ParallelDriver;
        let blocked = |command| old.contains(&command) || !old.is_empty() && !is_parallel(command);
        let command = self.drivers.peek(&mut self.rng, blocked)?;
        let running = young.len() + old.len();
        let may_overlap = is_parallel(command)
            && young.iter().chain(&old).copied().all(is_parallel)
            && young.len() < self.places
            && (self.has_completed || young.len() < FIRST_PLACES)
            && running < 2 * self.places_max;
        if running > 0 && !may_overlap {
            return None;
        }
        // One that stays on top meets a copy of itself.
        if !is_parallel(command) || self.rng.u8(..4) > 0 {
            self.drivers.left.pop();
        }
        if self.rng.u8(..16) == 0 {
            self.places = self.rng.usize(1..=2 * self.places_max).min(self.places_max);
        }
        Some(command)
    }

    fn next_anytime(&mut self, now: Duration) -> Option<usize> {
        let [young, old] = self.by_age(&self.anytime, now);
        if young.len() >= ANYTIME_PLACES {
            return None;
        }
        let blocked = |command| young.contains(&command) || old.contains(&command);
        self.anytime.peek(&mut self.rng, blocked)?;
        self.anytime.left.pop()
    }

    /// Returns the running commands of a deck: those younger than [`LONG`], and the others.
    fn by_age(&self, deck: &Deck, now: Duration) -> [Vec<usize>; 2] {
        let mut ages = [Vec::new(), Vec::new()];
        for (start, began) in &self.running {
            if deck.commands.contains(&start.command) {
                ages[usize::from(now >= *began + LONG)].push(start.command);
            }
        }
        ages
    }

    pub(super) fn end(&mut self, start: Start, ending: Ending) {
        self.running.remove(&start);
        if ending == Ending::NotStarted {
            return;
        }
        self.was_interrupted |= ending == Ending::Interrupted;
        let load = if self.drivers.commands.is_empty() {
            &self.anytime
        } else {
            &self.drivers
        };
        if load.commands.contains(&start.command) {
            self.has_driven = true;
            self.has_completed |= ending == Ending::Completed;
        }
        match self.prefixes[start.command] {
            First => self.phase = Phase::Driving,
            Eventually | Finally => self.phase = Phase::Done,
            SingletonDriver => self.phase = Phase::Closing,
            ParallelDriver | SerialDriver | Anytime => {}
        }
    }

    /// Starts no further drivers.
    pub(super) fn close(&mut self) {
        self.phase = Phase::Closing;
    }

    /// Returns the command that would end the run now. A `finally_` one yields to an `eventually_`
    /// one once any command was interrupted.
    pub(super) fn last(&self) -> Option<usize> {
        let among = |wanted| rotate(&having(&self.prefixes, wanted), self.turn, 3);
        among(&[Eventually, Finally])
            .filter(|last| !self.was_interrupted || self.prefixes[*last] == Eventually)
            .or_else(|| among(&[Eventually]))
    }

    /// Returns whether kills should spare commands, so that a `finally_` one can run. If no other
    /// command can end a run, every second turn does so.
    pub(super) fn avoids_interruptions(&self) -> bool {
        self.last()
            .is_some_and(|last| self.prefixes[last] == Finally)
            && (self.prefixes.contains(&Eventually) || self.turn.is_multiple_of(2))
    }

    /// Moves on to the last command. All others must have ended.
    pub(super) fn conclude(&mut self) {
        let last = self.last().filter(|_| self.has_driven);
        self.phase = last.map_or(Phase::Done, Phase::Last);
    }
}

fn having(prefixes: &[CommandPrefix], wanted: &[CommandPrefix]) -> Vec<usize> {
    Vec::from_iter((0..prefixes.len()).filter(|index| wanted.contains(&prefixes[*index])))
}

/// Returns the choice of a turn. After every three rounds the order shifts at random, so that each
/// choice meets those of other `purpose`s.
fn rotate<T: Clone>(choices: &[T], turn: u64, purpose: u64) -> Option<T> {
    let count = choices.len() as u64;
    let shift = Rng::with_seed(turn.checked_div(3 * count)? ^ (purpose << 60)).u64(..count);
    Some(choices[((turn % count + shift) % count) as usize].clone())
}
