//! The holds of a restored cluster.

use mvm_queue_core::Change;

use super::{
    files::PLAIN,
    run::{BASE, Run},
    state::State,
};
use crate::{DRILL, RESTORED, Status};

#[test]
fn only_a_user_ends_the_hold_of_a_restore() {
    let mut run = Run::new(State::new(0), "github", PLAIN);
    let (set, key, value) = (DRILL.into(), DRILL.into(), Some("true".into()));
    run.state
        .get()
        .apply(Change::SetRecord { set, key, value })
        .unwrap();
    let mut head = BASE;
    let mut push = |run: &mut Run| {
        head = run.push("main", head, PLAIN);
        run.pass(60_000);
        let state = run.state.get();
        let jobs = state.truth.jobs.values().map(|it| it.id.clone());
        Vec::from_iter(jobs.filter(|id| state.job(id).paused.is_some()))
    };
    push(&mut run);
    let held = push(&mut run);
    assert_eq!(held.len(), 2);
    let is_shown = |it: &Status| matches!(it, Status::Waiting(text) if text.contains(RESTORED));
    assert!(run.state.get().forge.statuses.values().any(is_shown));
    run.release(held[0].clone());
    run.pass(2_000);
    assert_eq!(push(&mut run), held[1..]);
    assert_eq!(run.state.get().truth.deployed().count(), 1);
}
