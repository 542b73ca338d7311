//! Tracks which machines serve their clients, and how the others fail.

use std::collections::BTreeMap;

use mvm_clock::Instant;

use super::{ClientSlot, PoolState};
use crate::protocol::MISSING;

impl PoolState {
    /// Returns whether a client that writes is at a machine that is not among these.
    pub(crate) fn writes_outside(&self, machines: &[String]) -> bool {
        self.slots
            .iter()
            .any(|slot| !slot.reads_only && !machines.contains(&slot.machine))
    }

    pub(crate) fn has_changed(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Returns the machines that have acknowledged a change that began at `since` or later. If a
    /// response names no machine, that of its client counts.
    pub(crate) fn changed_at(&self, since: Instant) -> impl Iterator<Item = &str> {
        let changes = self
            .changes
            .iter()
            .filter(move |(_, began)| **began >= since);
        changes.map(|(machine, _)| machine.as_str())
    }

    /// Returns whether a change that began at `since` or later was acknowledged, at a machine that
    /// is not among `except`. If no change ever was, any operation counts: such a run proves
    /// nothing, which the verdict reports.
    pub(crate) fn makes_progress(&self, since: Instant, except: &[String]) -> bool {
        let counts = |machine: &str| !except.iter().any(|name| name == machine);
        if self.has_changed() {
            return self.changed_at(since).any(counts);
        }
        let mut slots = self.slots.iter().filter(|slot| counts(&slot.machine));
        slots.any(|slot| slot.is_idle || slot.served >= Some(since))
    }

    fn unserved_slots<'a>(
        &'a self,
        since: Instant,
        except: &'a [String],
    ) -> impl Iterator<Item = &'a ClientSlot> {
        let slots = self
            .slots
            .iter()
            .filter(|slot| !slot.is_suspended && !except.contains(&slot.machine));
        slots.filter(move |slot| !slot.is_idle && slot.served < Some(since))
    }

    /// Returns whether each client has succeeded since then, except those of the machines in
    /// `except`.
    pub(crate) fn serves_all(&self, since: Instant, except: &[String]) -> bool {
        self.unserved_slots(since, except).next().is_none()
    }

    /// Like [`Self::serves_all`], but excuses the clients that wait with a mutex.
    pub(crate) fn serves_all_but_holders(&self, since: Instant, except: &[String]) -> bool {
        self.unserved_slots(since, except)
            .filter_map(|slot| self.slots.element_offset(slot))
            .all(|client| self.holders.contains(client))
    }

    /// Returns the machines with a client that has had no success after `since`, each with its last
    /// error.
    pub(crate) fn unserved(&self, since: Instant, except: &[String]) -> BTreeMap<String, String> {
        let slots = self.unserved_slots(since, except);
        slots
            .map(|slot| (slot.machine.clone(), slot.last_error.clone()))
            .collect()
    }

    /// Returns whether some clients have no success, and all of them hang in `open`. The fault may
    /// be theirs.
    pub(crate) fn lacks_only_silent_clients(&self, since: Instant, except: &[String]) -> bool {
        !self.serves_all(since, except)
            && self
                .unserved_slots(since, except)
                .all(|slot| slot.is_silent)
    }

    /// Returns whether most of the latest failures at a machine were prompt error responses, rather
    /// than timeouts or refused connections. Only attempts that ended after `since` count.
    pub(crate) fn answers_promptly(&self, machine: &str, since: Instant) -> bool {
        let slots = self.slots.iter().filter(|slot| slot.machine == machine);
        let failures = Vec::from_iter(slots.flat_map(|slot| slot.attempts.promptness(since)));
        4 * failures.iter().filter(|is_prompt| **is_prompt).count() > 3 * failures.len()
    }

    /// Returns whether a client of the machine last failed because what `setup` created is gone.
    pub(crate) fn reports_missing(&self, machine: &str) -> bool {
        let mut slots = self.slots.iter().filter(|slot| slot.machine == machine);
        slots.any(|slot| slot.last_error.split(':').next() == Some(MISSING))
    }

    /// Returns the time of the last error outside these machines, or `healed` if that is later.
    pub(crate) fn calm_since(&self, healed: Instant, except: &[String]) -> Instant {
        let slots = self
            .slots
            .iter()
            .filter(|slot| !except.contains(&slot.machine));
        slots
            .filter_map(|slot| slot.attempts.last_failure())
            .fold(healed, Instant::max)
    }
}
