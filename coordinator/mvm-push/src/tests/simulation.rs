//! Searches seeds for violations, in the rules as they are and with planted bugs.

use std::collections::BTreeSet;

use super::{
    draw,
    forge::{is_fork, is_tag},
    state::State,
    truth::{Lane, Origin, Stage, Work},
};
use crate::world::Bug;

const SEEDS: u64 = 200;
/// Without these, the invariants would hold for lack of an occasion.
const EVENTS: [&str; 18] = [
    "a crash",
    "a lost proposal",
    "an unconfirmed proposal",
    "a forge's error",
    "a rate limit",
    "a lagging list",
    "a lost webhook",
    "a late webhook",
    "a repeated webhook",
    "a pull request",
    "a test delivery",
    "a loss before the start",
    "a late report",
    "a repeated comparison",
    "a wait for a turn",
    "a visible hold",
    "a released hold",
    "a released target",
];

/// A list that still shows a removed commit, and two returns to a commit whose jobs a task
/// cancelled before it failed. A change of the draws changes what they cover.
const RARE_SEEDS: [u64; 3] = [1166, 5173, 5954];

/// More by hand: `MVM_PUSH_SEEDS=0..5000 cargo test -p mvm-push whatever_happens`. With one seed,
/// everything is logged.
#[test]
fn whatever_happens_the_invariants_hold() {
    let seeds = std::env::var("MVM_PUSH_SEEDS").unwrap_or_else(|_| format!("0..{SEEDS}"));
    let (first, end) = seeds.split_once("..").unwrap();
    let (first, end): (u64, u64) = (first.parse().unwrap(), end.parse().unwrap());
    let (mut expected, mut seen, mut violations) =
        (BTreeSet::from(EVENTS), BTreeSet::new(), Vec::new());
    let rare = RARE_SEEDS
        .into_iter()
        .filter(|_| (first, end) == (0, SEEDS));
    for seed in (first..end).chain(rare) {
        let mut state = State::new(seed);
        state.is_logged = end - first == 1;
        let mut run = draw::run(state);
        if let Err(violation) = run.finish() {
            violations.push(format!("MVM_PUSH_SEEDS={seed}..{}: {violation}", seed + 1));
        }
        let state = run.state.get();
        seen.extend(&state.seen);
        for (name, has_occurred) in state
            .truth
            .jobs
            .values()
            .flat_map(|it| situations(&state, it))
        {
            expected.insert(name);
            seen.extend(has_occurred.then_some(name));
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    let missing = &expected - &seen;
    assert!(
        end - first < SEEDS || missing.is_empty(),
        "never drawn: {missing:?}"
    );
}

fn situations(state: &State, work: &Work) -> [(&'static str, bool); 18] {
    let has_passed = work.stage == Stage::Passed;
    let earlier = state
        .truth
        .deployed()
        .rfind(|it| it.id < work.id && it.shares_place(work));
    let replaces = |fits: &dyn Fn(&Work) -> bool| has_passed && earlier.is_some_and(fits);
    let goes_back = replaces(&|it| it.reference == work.reference && it.commit > work.commit);
    let deploys = work.definition.place.is_some();
    let error = state.job(&work.id).error.as_deref().unwrap_or_default();
    [
        ("a renamed deployment", replaces(&|it| it.name != work.name)),
        (
            "a changed target",
            replaces(&|it| it.definition.target != work.definition.target),
        ),
        (
            "a shared target",
            replaces(&|it| it.sequence() != work.sequence()),
        ),
        ("a reset", goes_back && work.origin == Origin::Event),
        (
            "a forced rollback",
            goes_back && work.origin == Origin::ForcedRerun,
        ),
        (
            "a tag's release",
            has_passed && deploys && is_tag(&work.reference),
        ),
        ("a whole chain", has_passed && work.name == "production"),
        ("a fork's job", has_passed && is_fork(&work.reference)),
        (
            "a skipped deployment",
            deploys && error.starts_with("skipped"),
        ),
        (
            "a request's skip",
            work.lane == Lane::Request && error.starts_with("skipped"),
        ),
        (
            "a request's job",
            has_passed
                && work.name == "review"
                && work.lane == Lane::Request
                && !is_fork(&work.reference),
        ),
        (
            "a scheduled job",
            has_passed && work.definition.is_scheduled,
        ),
        (
            "an approved deployment",
            has_passed && deploys && work.definition.is_manual,
        ),
        (
            "a job after a manual one",
            has_passed && work.name == "notify",
        ),
        ("a refused secret", error.contains("KEY")),
        (
            "a withdrawn deployment",
            deploys && error.starts_with("superseded"),
        ),
        ("an unknown outcome", deploys && work.stage == Stage::Lost),
        (
            "a pass after a violation",
            has_passed && state.truth.runs(work, &work.name).any(Work::is_violation),
        ),
    ]
}

#[test]
fn planted_bugs_are_found() {
    for (bug, invariant) in [
        (Bug::OrdersByName, "smoke:"),
        (Bug::DeploysUnmovedRefs, "unmoved:"),
        (Bug::DeploysInDoubt, "removed:"),
        (Bug::ComparesWithLastPush, "skip:"),
    ] {
        let verdict = |seed, bug| {
            let mut state = State::new(seed);
            state.bug = bug;
            draw::run(state).finish()
        };
        let found = (0..1_000)
            .find(|seed| verdict(*seed, Some(bug)).is_err_and(|it| it.starts_with(invariant)));
        let seed = found.unwrap_or_else(|| panic!("{bug:?} went unnoticed"));
        println!("{bug:?} was found by seed {seed}");
        assert_eq!(verdict(seed, None), Ok(()));
    }
}
