//! Property tests of the rules of the prefixes.

use std::collections::BTreeSet;

use proptest::{collection::vec, prelude::*, sample::select, test_runner::RngSeed};

use super::*;

const DRIVERS: [CommandPrefix; 3] = [ParallelDriver, SerialDriver, SingletonDriver];

/// Follows a schedule, and checks each start against the table of the manual.
struct Referee {
    schedule: Schedule,
    now: Duration,
    running: Vec<Start>,
    /// Without those that did not start.
    ended: Vec<(usize, Ending)>,
}

impl Referee {
    fn new(prefixes: &[CommandPrefix], turn: u64, places: u16) -> Referee {
        Referee {
            schedule: Schedule::new(prefixes.to_vec(), turn, turn, places),
            now: Duration::ZERO,
            running: Vec::new(),
            ended: Vec::new(),
        }
    }

    fn has(&self, wanted: &[CommandPrefix]) -> bool {
        self.schedule.prefixes.iter().any(|p| wanted.contains(p))
    }

    fn has_run(&self, wanted: &[CommandPrefix]) -> bool {
        let mut ended = self.ended.iter();
        ended.any(|(command, _)| wanted.contains(&self.schedule.prefixes[*command]))
    }

    fn all_completed(&self) -> bool {
        self.ended.iter().all(|(_, how)| *how == Ending::Completed)
    }

    fn start_all(&mut self) {
        while let Some(start) = self.schedule.next(self.now) {
            let prefixes = &self.schedule.prefixes;
            let prefix = prefixes[start.command];
            let beside: &[CommandPrefix] = match prefix {
                First | Eventually | Finally => &[],
                ParallelDriver => &[ParallelDriver, Anytime],
                SerialDriver | SingletonDriver => &[Anytime],
                Anytime => &[ParallelDriver, SerialDriver, SingletonDriver, Anytime],
            };
            let others = Vec::from_iter(self.running.iter().map(|other| prefixes[other.command]));
            assert!(others.iter().all(|other| beside.contains(other)));
            let parallel = others.iter().filter(|other| **other == ParallelDriver);
            assert!(parallel.count() <= 2 * self.schedule.places_max);
            assert!(!self.has_run(&[Eventually, Finally]));
            assert_eq!(
                prefix == First,
                self.has(&[First]) && !self.has_run(&[First])
            );
            assert!(match prefix {
                First => self.ended.is_empty(),
                SingletonDriver => !self.has_run(&DRIVERS),
                ParallelDriver | SerialDriver | Anytime => !self.has_run(&[SingletonDriver]),
                Eventually => self.has_run(&DRIVERS) == self.has(&DRIVERS),
                Finally => self.all_completed(),
            });
            self.running.push(start);
        }
    }

    fn end(&mut self, place: usize, ending: Ending) {
        if let Some(place) = place.checked_rem(self.running.len()) {
            let start = self.running.remove(place);
            self.schedule.end(start, ending);
            if ending != Ending::NotStarted {
                self.ended.push((start.command, ending));
            }
        }
    }

    fn complete(&mut self, count: usize) {
        for _ in 0..count {
            self.start_all();
            self.end(0, Ending::Completed);
        }
    }

    fn finish(&mut self, ending: Ending) {
        self.schedule.close();
        assert_eq!(self.schedule.next(self.now), None);
        while !self.running.is_empty() {
            self.end(0, ending);
        }
        self.schedule.conclude();
        self.complete(2);
    }
}

fn template() -> impl Strategy<Value = Vec<CommandPrefix>> {
    vec(select(CommandPrefix::ALL.to_vec()), 1..12)
}

fn ending() -> impl Strategy<Value = Ending> {
    prop_oneof![
        20 => Just(Ending::Completed),
        1 => Just(Ending::Interrupted),
        4 => Just(Ending::NotStarted),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(29), ..ProptestConfig::default() })]

    #[test]
    fn every_run_keeps_the_rules_of_the_prefixes(
        prefixes in template(),
        turn: u64,
        places in 1..5u16,
        steps in vec((0..30u64, 0..9usize, ending()), 0..40),
        is_killed: bool,
    ) {
        let mut referee = Referee::new(&prefixes, turn, places);
        for (seconds, place, ending) in steps {
            referee.now += Duration::from_secs(seconds);
            referee.start_all();
            referee.end(place, ending);
        }
        referee.complete(2);
        referee.finish(if is_killed { Ending::Interrupted } else { Ending::Completed });
        prop_assert_eq!(referee.has_run(&DRIVERS), referee.has(&DRIVERS));
        let can_end = referee.has(&[Eventually]) || referee.has(&[Finally]) && referee.all_completed();
        let has_load = referee.has(&DRIVERS) || referee.has(&[Anytime]);
        prop_assert_eq!(referee.has_run(&[Eventually, Finally]), can_end && has_load);
    }

    #[test]
    fn consecutive_turns_run_every_command(mut prefixes in template(), first in 0..1000u64) {
        prefixes.push(ParallelDriver);
        let mut seen = BTreeSet::new();
        for turn in first..first + 2 * prefixes.len() as u64 {
            let mut referee = Referee::new(&prefixes, turn, 3);
            referee.complete(60);
            referee.finish(Ending::Completed);
            seen.extend(referee.ended.iter().map(|(command, _)| *command));
        }
        prop_assert_eq!(seen.len(), prefixes.len());
    }
}

#[test]
fn a_parallel_driver_overlaps_with_itself() {
    let mut referee = Referee::new(&[ParallelDriver], 1, 3);
    referee.start_all();
    assert!(referee.running.len() > 1);
}

#[test]
fn a_driver_that_never_ends_does_not_starve_the_others() {
    for turn in 0..20 {
        let mut referee = Referee::new(&[ParallelDriver, ParallelDriver, SerialDriver], turn, 2);
        for second in 0..100 {
            referee.now = Duration::from_secs(second);
            referee.start_all();
            if let Some(place) = referee.running.iter().position(|start| start.command > 0) {
                referee.end(place, Ending::Completed);
            }
        }
        assert!(referee.ended.len() > 50, "turn {turn}");
    }
}

#[test]
fn choices_of_the_same_size_meet_in_all_combinations() {
    let pair = |turn| [1, 3].map(|purpose| rotate(&[0, 1], turn, purpose));
    assert_eq!(BTreeSet::from_iter((0..100).map(pair)).len(), 4);
}

#[test]
fn half_of_the_turns_avoid_interruptions_for_a_finally_command() {
    for (last, expected) in [
        (&[Finally][..], 6),
        (&[Finally, Eventually], 6),
        (&[Eventually], 0),
    ] {
        let schedules = (0..12).map(|turn| Schedule::new(last.to_vec(), turn, 0, 1));
        assert_eq!(
            schedules.filter(Schedule::avoids_interruptions).count(),
            expected
        );
    }
}
