//! A lock that has an owner and may end by itself at any time.
//!
//! An acquire is always possible, since the last lease may just have ended. An accepted release proves that its process still held
//! the lock, from the completion of its acquire to the invocation of that release. These spans must not overlap, every other
//! acquire needs a moment outside of them, and the tokens must rise in the resulting order.

use super::{
    heirs::{self, Lives, Stray},
    in_order, place_of,
    tokens::{self, Token},
};
use crate::{
    checkers::{Analysis, Limits, anomalies::LockAnomaly, hashing::QuickMap},
    operations::{Function, Operation, Outcome, Value},
};

/// So many holds are examined at most while excuses are tried; about a second.
const WORK_MAX: usize = 5_000_000;
/// So many releases are excused at most, which bounds the recursion.
const EXCUSED_MAX: usize = 200;

/// Operations of one process between which no other process can have had the lock.
#[derive(Clone, Copy)]
struct Hold<'a> {
    /// The acquire; or a release, if an acquire of unknown outcome took effect just before it.
    first: &'a Operation,
    /// The last acquire that returned the same token, or else `first`.
    renewal: &'a Operation,
    release: Option<&'a Operation>,
}

impl<'a> Hold<'a> {
    fn of(first: &'a Operation) -> Hold<'a> {
        Hold {
            first,
            renewal: first,
            release: None,
        }
    }

    fn last(&self) -> &'a Operation {
        self.release.unwrap_or(self.renewal)
    }

    /// It began before this event.
    fn begun(&self) -> u32 {
        self.first.returned
    }

    /// It lasted beyond this event.
    fn lasted(&self) -> u32 {
        self.last().called
    }
}

/// Holds that contradict each other, by their places.
enum Conflict {
    Overlap { holder: usize, other: usize },
    TokenOrder(Vec<usize>),
}

/// The holds of one lock.
#[derive(Default)]
struct Lease<'a> {
    holds: Vec<Hold<'a>>,
    /// The invocations of the acquires of unknown outcome, by process. Each may explain one later release.
    unknown: QuickMap<u64, Vec<u32>>,
    /// The invocations of the releases that are explained so, by process and in order.
    excused: QuickMap<u64, Vec<u32>>,
    /// Whether the tokens have passed their own check, so that they order the holds.
    has_token_order: bool,
}

/// Checks the operations of one lock that did not fail.
pub(super) fn check(
    key: &Value,
    operations: &[&Operation],
    lives: &Lives,
    limits: &Limits<'_>,
    analysis: &mut Analysis,
) {
    let (mut lease, strays) = Lease::of(operations);
    heirs::check(key, operations, strays, lives, analysis);
    let acquires = lease.holds.iter().map(|hold| hold.first);
    lease.has_token_order = tokens::check(key, acquires, analysis);
    // What remains if every release that might be excused is, needs no search.
    let certain = lease.lenient();
    let conflicts = certain.conflicts();
    if !conflicts.is_empty() {
        return certain.report(key, conflicts, analysis);
    }
    match lease.can_be_excused(EXCUSED_MAX, &mut { WORK_MAX }, limits) {
        Some(true) => {}
        Some(false) => {
            lease.report(key, lease.conflicts(), analysis);
            let note = "acquires of unknown outcome can explain some of the lock's anomalies, but not all of them at once";
            if !analysis.notes.iter().any(|other| other == note) {
                analysis.note(note.to_owned());
            }
        }
        None => analysis.doubt(
            key,
            operations.len(),
            "leases overlap unless acquires of unknown outcome took effect late, and the search among those reached its limit; \
             give a client a new process number after each unknown outcome",
        ),
    }
}

impl<'a> Lease<'a> {
    /// Pairs releases with acquires, and returns those that have none.
    fn of(operations: &[&'a Operation]) -> (Lease<'a>, Vec<Stray<'a>>) {
        let (mut lease, mut strays) = (Lease::default(), Vec::new());
        let mut held: QuickMap<u64, usize> = QuickMap::default();
        let mut released: QuickMap<u64, &Operation> = QuickMap::default();
        for &operation in operations {
            let process = operation.process;
            match (operation.function, operation.outcome) {
                (Function::Acquire, Outcome::Ok) => {
                    let token = Token::of(operation);
                    match held.get(&process).map(|place| &mut lease.holds[*place]) {
                        Some(hold) if token.is_some() && token == Token::of(hold.first) => {
                            hold.renewal = operation;
                        }
                        _ => {
                            held.insert(process, lease.holds.len());
                            lease.holds.push(Hold::of(operation));
                        }
                    }
                }
                (Function::Acquire, _) => {
                    let unknown = lease.unknown.entry(process).or_default();
                    unknown.push(operation.called);
                }
                (_, Outcome::Ok) => {
                    let earlier = released.insert(process, operation);
                    if let Some(place) = held.remove(&process) {
                        lease.holds[place].release = Some(operation);
                    } else if !lease.excuse(operation) {
                        strays.push(Stray {
                            release: operation,
                            earlier,
                        });
                    }
                }
                // A release of unknown outcome does nothing that the end of the lease could not do.
                _ => {}
            }
        }
        (lease, strays)
    }

    /// Whether an acquire of unknown outcome is left for a release; if so, its place among those that are excused.
    fn spare_for(&self, release: &Operation) -> Option<usize> {
        let unknown = self.unknown.get(&release.process)?;
        let excused = self.excused.get(&release.process);
        let excused = excused.map_or(&[][..], Vec::as_slice);
        let place = excused.partition_point(|called| *called < release.called);
        // The later releases each move on to the next acquire.
        let mut releases = [&release.called].into_iter().chain(&excused[place..]);
        let mut acquires = unknown.iter().skip(place);
        let fits = releases.all(|release| acquires.next().is_some_and(|one| one < release));
        fits.then_some(place)
    }

    /// Makes a release a hold of its own, if an acquire of unknown outcome is left for it.
    fn excuse(&mut self, release: &'a Operation) -> bool {
        let Some(place) = self.spare_for(release) else {
            return false;
        };
        let excused = self.excused.entry(release.process).or_default();
        excused.insert(place, release.called);
        self.holds.push(Hold::of(release));
        true
    }

    /// The holds if each acquire of unknown outcome could explain any number of releases.
    fn lenient(&self) -> Lease<'a> {
        let mut holds = self.holds.clone();
        let mut excused = Vec::new();
        for hold in &mut holds {
            let release = hold.release.take_if(|one| self.spare_for(one).is_some());
            excused.extend(release.map(Hold::of));
        }
        holds.append(&mut excused);
        Lease {
            holds,
            has_token_order: self.has_token_order,
            ..Lease::default()
        }
    }

    /// Whether excusing up to `depth` more releases ends all conflicts; `None` at a limit.
    fn can_be_excused(
        &mut self,
        depth: usize,
        work: &mut usize,
        limits: &Limits<'_>,
    ) -> Option<bool> {
        let places = match self.conflicts().into_iter().next() {
            None => return Some(true),
            Some(Conflict::Overlap { holder, other }) => vec![holder, other],
            Some(Conflict::TokenOrder(places)) => places,
        };
        *work = work.checked_sub(self.holds.len())?;
        let depth = depth.checked_sub(1).filter(|_| !limits.is_over())?;
        for place in places {
            let Some(release) = self.holds[place].release.filter(|one| self.excuse(one)) else {
                continue;
            };
            self.holds[place].release = None;
            if self.can_be_excused(depth, work, limits)? {
                return Some(true);
            }
            self.holds[place].release = Some(release);
            self.holds.pop();
            let excused = self.excused.entry(release.process).or_default();
            excused.retain(|called| *called != release.called);
        }
        Some(false)
    }

    fn conflicts(&self) -> Vec<Conflict> {
        let holds = &self.holds;
        let (mut long, short): (Vec<usize>, Vec<usize>) =
            (0..holds.len()).partition(|place| holds[*place].begun() < holds[*place].lasted());
        long.sort_unstable_by_key(|place| holds[*place].begun());
        let mut conflicts = Vec::new();
        // The long holds that last beyond all that began before them.
        let mut spans: Vec<usize> = Vec::new();
        for other in long {
            let lasted = spans.last().map_or(0, |holder| holds[*holder].lasted());
            if let Some(&holder) = spans.last().filter(|_| holds[other].begun() < lasted) {
                conflicts.push(Conflict::Overlap { holder, other });
            }
            if lasted < holds[other].lasted() {
                spans.push(other);
            }
        }
        for other in short {
            let holder = self.span_at(&spans, holds[other].lasted());
            let holder = holder.filter(|holder| holds[other].begun() < holds[*holder].lasted());
            conflicts.extend(holder.map(|holder| Conflict::Overlap { holder, other }));
        }
        match conflicts.is_empty() && self.has_token_order {
            true => self.token_conflicts(&spans),
            false => conflicts,
        }
    }

    /// The span that covers an event, which may be its own last one.
    fn span_at(&self, spans: &[usize], event: u32) -> Option<usize> {
        let begun = spans.partition_point(|place| self.holds[*place].begun() < event);
        let last = spans[..begun].last().copied();
        last.filter(|place| event <= self.holds[*place].lasted())
    }

    /// The holds that began before one with a lower token can have ended.
    fn token_conflicts(&self, spans: &[usize]) -> Vec<Conflict> {
        let tokens = self.holds.iter().map(|hold| Token::of(hold.first)).zip(0..);
        let mut tokens: Vec<(Option<Token<'_>>, usize)> =
            tokens.filter(|(token, _)| token.is_some()).collect();
        tokens.sort_unstable();
        let mut conflicts = Vec::new();
        // Of the holds so far: the latest end, its hold, and the hold that this one had to wait for.
        let mut latest = None;
        for (_, place) in tokens {
            if let Some((end, lower, awaited)) = latest
                && self.holds[place].begun() < end
            {
                conflicts.push(Conflict::TokenOrder(vec![lower, awaited, place]));
            }
            let awaited = self.span_at(spans, self.holds[place].lasted());
            let awaited = awaited.unwrap_or(place);
            latest = latest.max(Some((self.holds[awaited].lasted(), place, awaited)));
        }
        conflicts
    }

    fn report(&self, key: &Value, conflicts: Vec<Conflict>, analysis: &mut Analysis) {
        let shown = |places: &[usize]| {
            let holds = places.iter().map(|place| &self.holds[*place]);
            in_order(holds.flat_map(|hold| [hold.first, hold.last()]))
        };
        for conflict in conflicts {
            match conflict {
                Conflict::Overlap { holder, other } => {
                    let shown = shown(&[holder, other]);
                    let place = place_of(self.holds[other].first, &shown);
                    let proof = place_of(self.holds[holder].last(), &shown);
                    analysis.report(LockAnomaly::TwoHolders { place, proof }, key, shown);
                }
                Conflict::TokenOrder(places) => {
                    analysis.report(LockAnomaly::TokenOrder, key, shown(&places));
                }
            }
        }
    }
}
