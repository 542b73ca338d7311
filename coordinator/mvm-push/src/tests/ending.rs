//! The invariants that hold some time after the last fault.

use std::collections::{BTreeMap, BTreeSet};

use mvm_queue_core::JobState;

use super::{
    files::{Definition, all_needs, is_granted},
    forge::{NONE, is_fork, is_tag},
    state::State,
    truth::{Lane, Origin, Stage, Work},
};
use crate::{Deployed, Status, awaits_start, is_skipped};

pub(super) fn check(state: &State, shown: &[Deployed]) -> Result<(), String> {
    if let Some(id) = state.open.first() {
        return Err(format!(
            "stuck: {id} has not ended: {}",
            state.job(id).spec.payload
        ));
    }
    let mut statuses = BTreeMap::<_, Vec<_>>::new();
    for work in state.truth.jobs.values() {
        statuses
            .entry(
                state
                    .forge
                    .status_key(&work.reference, work.commit, &work.name),
            )
            .or_default()
            .push(work);
    }
    for (key, runs) in statuses {
        let status = state.forge.statuses.get(&key);
        if !status.is_some_and(|it| is_true(state, it, runs)) {
            return Err(format!("status: {key:?} shows {status:?}"));
        }
    }
    for reference in BTreeSet::from_iter(state.forge.moves.iter().map(|it| it.reference)) {
        let head = state.forge.head(reference);
        if head != NONE && is_granted(reference) {
            for job in state
                .forge
                .file(head)
                .iter()
                .filter(|it| it.place.is_some())
            {
                if !is_deployed(state, reference, job) {
                    return Err(format!(
                        "head: {} of {reference}@{head} is not deployed",
                        job.name
                    ));
                }
            }
        }
    }
    targets(state, shown)
}

fn is_true(state: &State, status: &Status, mut runs: Vec<&Work>) -> bool {
    let is_dead = |it: &Work| state.job(&it.id).state == JobState::Dead;
    let has_failed = |it: &Work| {
        it.stage == Stage::Failed || state.truth.runs(it, &it.name).any(Work::is_violation)
    };
    let was_skipped = |it: &Work| is_skipped(state.job(&it.id));
    let has_result =
        |it: &Work| it.stage == Stage::Passed || has_failed(it) || is_dead(it) || was_skipped(it);
    let latest = BTreeMap::from_iter(runs.iter().map(|it| ((&it.reference, it.lane), *it)));
    let waits = runs.iter().any(|it| awaits_start(state.job(&it.id)));
    let all_passed = latest
        .values()
        .all(|it| it.stage == Stage::Passed && !has_failed(it));
    let is_violated = runs
        .iter()
        .any(|it| state.truth.violations(it, &it.name).next().is_some());
    runs.retain(|it| has_result(it));
    let mut results = BTreeMap::from_iter(runs.iter().map(|it| ((&it.reference, it.lane), *it)));
    match status {
        Status::Passed | Status::Skipped(_) => {
            if results.keys().any(|it| !is_fork(it.0)) {
                results.retain(|it, _| !is_fork(it.0));
            }
            let is_skip = *status != Status::Passed;
            runs.iter().any(|it| was_skipped(it) == is_skip)
                && results.values().all(|it| !has_failed(it) && !is_dead(it))
        }
        Status::Failed => is_violated || (!all_passed && runs.iter().any(|it| has_failed(it))),
        Status::Error(_) | Status::Cancelled | Status::Withdrawn(_) => !all_passed,
        Status::Waiting(text) => waits && !all_passed && text.starts_with("Waits"),
        Status::Queued | Status::Running | Status::PassedWithoutArtifacts => false,
    }
}

/// Returns whether a ref's last deployment is of its head, or there is a reason why not.
fn is_deployed(state: &State, reference: &str, job: &Definition) -> bool {
    let (head, truth) = (state.forge.head(reference), &state.truth);
    let last = truth.deployed().rfind(|it| {
        it.reference == reference
            && it.definition.place == job.place
            && (it.commit == head || it.origin != Origin::ForcedRerun)
    });
    let needs = all_needs(state.forge.file(head), job.name);
    let is_prevented = truth.jobs.values().any(|it| {
        let is_concerned = it.reference == reference
            && it.lane == Lane::Push
            && it.commit == head
            && (it.name == job.name || needs.contains(&it.name));
        // After a rerun, another ref may have the target.
        let is_refused = it.origin == Origin::Rerun
            && state
                .job(&it.id)
                .error
                .as_ref()
                .is_some_and(|it| it.contains("replaced"));
        is_concerned
            && (it.is_skipped
                || is_refused
                || awaits_start(state.job(&it.id))
                || is_skipped(state.job(&it.id)) && it.name == job.name
                || truth.violations(it, &it.name).next().is_some()
                || truth
                    .jobs
                    .values()
                    .any(|other| other.id < it.id && it.is_behind(other, &state.forge))
                || it.stage == Stage::Failed
                || state.job(&it.id).state == JobState::Dead)
    });
    // A ref that returns before the cluster looks has not moved, and neither has a restored tag.
    let has_returned = match is_tag(reference) {
        true => state.forge.moves_of(reference).any(|it| it.before == head),
        false => last.is_none() && state.forge.initial.get(reference) == Some(&head),
    };
    last.is_some_and(|it| it.commit == head) || is_prevented || has_returned
}

/// The pages show each target's last deployment, its result, and the last one that passed.
fn targets(state: &State, shown: &[Deployed]) -> Result<(), String> {
    let mut targets = BTreeMap::new();
    for work in state.truth.deployed() {
        let key = work.definition.target.ok_or((work.sequence(), &work.name));
        let earlier = targets.get(&key).and_then(|(_, _, passed)| *passed);
        let (result, passed) = match work.stage {
            Stage::Passed => (Some(JobState::Completed), Some(&work.id)),
            Stage::Failed => (Some(JobState::Failed), earlier),
            Stage::Unstarted | Stage::Running | Stage::Lost => (None, earlier),
        };
        targets.insert(key, (&work.id, result, passed));
    }
    let shown = BTreeSet::from_iter(shown.iter().map(|it| {
        (
            &it.last.job,
            it.last.state,
            it.passed.as_ref().map(|it| &it.job),
        )
    }));
    match shown == targets.values().copied().collect() {
        true => Ok(()),
        false => Err(format!("targets: {shown:?} instead of {targets:?}")),
    }
}
