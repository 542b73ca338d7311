//! The holds of a restored cluster.

use mvm_queue_core::{Change, Lookup};

use super::{
    files::PLAIN,
    forge::event,
    run::{BASE, Run},
    state::{Fate, State},
};
use crate::{DRILL, RESTORED, Status, World, task::key};

fn restore(run: &Run) {
    let (set, key, value) = (DRILL.into(), DRILL.into(), Some("true".into()));
    run.state
        .get()
        .apply(Change::SetRecord { set, key, value })
        .unwrap();
}

#[test]
fn a_restored_cluster_posts_only_after_a_webhook_or_a_release() {
    for is_released in [false, true] {
        let mut run = Run::new(State::new(0), "github", PLAIN);
        let commit = run.push("main", BASE, PLAIN);
        run.state
            .get()
            .fates
            .insert((commit, "test".into()), Fate::Slow);
        run.pass(20_000);
        restore(&run);
        run.state.get().forge.statuses.clear();
        run.pass(60_000);
        assert!(run.state.get().forge.statuses.is_empty());
        if is_released {
            run.on_node(0, async |node| {
                let world: &dyn World = &node;
                let gates = world.find(Lookup::UnfinishedOfGroup(key(&[DRILL]))).await;
                crate::release(world, &gates.unwrap()[0].id)
                    .await
                    .unwrap()
                    .unwrap();
            });
        } else {
            run.send(event("main", commit), None);
        }
        run.pass(60_000);
        let forge = &run.state.get().forge;
        assert_eq!(
            forge.statuses[&forge.status_key("main", commit, "test")],
            Status::Passed
        );
    }
}

#[test]
fn only_a_user_ends_the_hold_of_a_restore() {
    let mut run = Run::new(State::new(0), "github", PLAIN);
    restore(&run);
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
