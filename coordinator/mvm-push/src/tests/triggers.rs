//! The invariants of pull requests, paths, schedules and manual starts.

use mvm_queue_core::JobState;

use super::{
    files::{STARTER, all_needs, is_granted},
    forge::{Commit, NONE, commit_of},
    run::BASE,
    state::State,
    truth::{Lane, Origin, Stage, Work},
};
use crate::{Push, Task, awaits_start, is_skipped, started_by};

pub(super) fn claim(state: &State, work: &Work) -> Result<(), String> {
    let (job, definition) = (state.job(&work.id), work.definition);
    if definition.is_manual && (work.origin == Origin::Event || started_by(job) != Some(STARTER)) {
        return Err(format!("manual: {work} runs without a permitted start"));
    }
    if definition.is_scheduled && (work.lane != Lane::Schedule || !is_granted(&work.reference)) {
        return Err(format!("schedule: {work} runs"));
    }
    if work.lane != Lane::Push && definition.place.is_some() {
        return Err(format!("lane: {work} deploys"));
    }
    let has_base = job.spec.payload["environment"]["MVM_CI_BASE_BRANCH"] == "main";
    if work.lane == Lane::Request && !has_base {
        return Err(format!("request: {work} does not know its base"));
    }
    for need in all_needs(state.forge.file(work.commit), &work.name) {
        let last = state.truth.runs(work, &need).last();
        if last.is_none_or(|it| is_skipped(state.job(&it.id)) || awaits_start(state.job(&it.id))) {
            return Err(format!("need: {work} runs without {need}"));
        }
    }
    Ok(())
}

/// Checks a job as it is stored. A skip claims that the same sources and job file have passed, or
/// that a request has not touched them.
pub(super) fn submission(state: &State, work: &Work, push: &Push) -> Result<(), String> {
    if !is_skipped(state.job(&work.id)) {
        return Ok(());
    }
    let forge = &state.forge;
    let is_same = |other: Commit| forge.version(other) == forge.version(work.commit);
    let is_justified = match &push.base {
        Some(base) => {
            // Without it, the node has asked a list that may lag.
            let earlier = forge.moves_of("main").flat_map(|it| [it.before, it.after]);
            let bases = (base.commit.as_deref()).map_or_else(
                || Vec::from_iter(earlier.chain([BASE])),
                |it| vec![commit_of(it)],
            );
            (bases.into_iter()).any(|it| it != NONE && is_same(forge.merge_base(it, work.commit)))
        }
        // A rerun or a retry may come between the decision and its write.
        None => state.truth.jobs.values().any(|it| {
            (&it.reference, it.lane, &it.name) == (&work.reference, work.lane, &work.name)
                && it.stage == Stage::Passed
                && is_same(it.commit)
        }),
    };
    match is_justified {
        true => Ok(()),
        false => Err(format!("skip: {work} has changes that did not pass")),
    }
}

/// The schedule is each minute, and no minute starts two runs.
pub(super) fn schedules(state: &State, first_ms: i64) -> Result<(), String> {
    for branch in ["main", "release/1", "release/2"] {
        let tasks = state.scheduled.iter().map(|id| state.job(id));
        let own = tasks.filter(|it| Task::of(&it.spec).unwrap().push().branch == branch);
        for (count, task) in (1..).zip(own) {
            if task.created_at_ms.0 / 60_000 < first_ms / 60_000 + count {
                return Err(format!("schedule: {} is one too many", task.id));
            }
            if task.state != JobState::Completed {
                return Err(format!("schedule: {} was given up", task.id));
            }
        }
    }
    Ok(())
}
