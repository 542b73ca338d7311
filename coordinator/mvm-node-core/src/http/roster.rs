//! The remote workers that have made contact with this node. It is kept in memory, and not replicated.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// With more workers, the one that has been silent longest is forgotten.
const WORKERS_MAX: usize = 1_000;

/// A worker that has been silent so long is forgotten.
const KEEP: Duration = Duration::from_hours(24);

/// What a worker last said of itself.
#[derive(Clone, Debug)]
pub(super) struct Presence {
    pub(super) worker: String,
    pub(super) slots: u32,
    pub(super) busy: u32,
    pub(super) labels: BTreeSet<String>,
    pub(super) kinds: BTreeSet<String>,
    /// False if its token confines it to labels that it does not offer.
    pub(super) may_claim: bool,
}

/// The workers by name, each with the time of its last contact.
#[derive(Debug, Default)]
pub(super) struct Roster(Mutex<BTreeMap<String, (Presence, Instant)>>);

impl Roster {
    pub(super) fn note(&self, presence: Presence, now: Instant) {
        let mut workers = self.0.lock();
        workers.insert(presence.worker.clone(), (presence, now));
        if workers.len() > WORKERS_MAX
            && let Some((name, _)) = workers.iter().min_by_key(|(_, (_, contact))| contact)
        {
            let name = name.clone();
            workers.remove(&name);
        }
    }

    /// Returns each worker with the time since its last contact, sorted by name.
    pub(super) fn list(&self, now: Instant) -> Vec<(Presence, Duration)> {
        let mut workers = self.0.lock();
        workers.retain(|_, (_, contact)| now.duration_since(*contact) < KEEP);
        let each = workers.values();
        each.map(|(presence, contact)| (presence.clone(), now.duration_since(*contact)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_are_forgotten_by_number_and_by_age() {
        let (roster, began) = (Roster::default(), Instant::now());
        let at = |seconds: usize| began + Duration::from_secs(seconds as u64);
        // Worker 0 makes contact again, so worker 1 has been silent longest.
        let contacts = (0..WORKERS_MAX).chain([0, WORKERS_MAX]);
        for (second, number) in contacts.enumerate() {
            let presence = Presence {
                worker: format!("{number:04}"),
                slots: 1,
                busy: 0,
                labels: [].into(),
                kinds: [].into(),
                may_claim: true,
            };
            roster.note(presence, at(second));
        }
        let names = |now| -> Vec<_> {
            roster
                .list(now)
                .into_iter()
                .map(|(it, _)| it.worker)
                .collect()
        };
        let all = names(at(WORKERS_MAX + 1));
        assert_eq!(all.len(), WORKERS_MAX);
        assert_eq!(all[..2], ["0000", "0002"]);
        assert_eq!(names(at(WORKERS_MAX) + KEEP), ["1000"]);
    }
}
