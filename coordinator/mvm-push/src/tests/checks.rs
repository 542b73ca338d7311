//! The invariants that hold at each claim, start and end of a job. An error begins with the name of
//! its invariant.

use super::{
    files::{SECRET, all_needs, is_granted},
    forge::is_tag,
    state::{LEASE_MS, STALL_MS, State},
    triggers,
    truth::{Origin, Stage, Work},
};

pub(super) fn claim(state: &State, work: &Work, worker: &str) -> Result<(), String> {
    let is_trusted = is_granted(&work.reference);
    if !is_trusted
        && state
            .job(&work.id)
            .spec
            .payload
            .to_string()
            .contains(SECRET)
    {
        return Err(format!("secret: {work} has it"));
    }
    if is_trusted == (worker == "untrusted") {
        return Err(format!("confinement: {work} is on the worker {worker}"));
    }
    let is_deliberate = work.is_released || work.origin == Origin::ForcedRerun;
    if work.definition.place.is_some() && !is_deliberate && is_known_as_removed(state, work) {
        return Err(format!("removed: {work} was claimed"));
    }
    triggers::claim(state, work)
}

fn is_known_as_removed(state: &State, work: &Work) -> bool {
    let has = |head| match is_tag(&work.reference) {
        true => head == work.commit,
        false => state.forge.contains(head, work.commit),
    };
    let mut moves = state.forge.moves.iter().enumerate();
    let last =
        moves.rfind(|(_, it)| it.reference == work.reference && (has(it.before) || has(it.after)));
    let notice = last
        .filter(|(_, it)| !has(it.after))
        .and_then(|(index, _)| state.truth.notices.get(&index));
    notice.is_some_and(|notice| {
        // A job and a webhook that are written at the same moment cannot see each other. The
        // webhook's task then holds the job, as it does after a failure of the store.
        let apart = state.job(&work.id).created_at_ms.0 - state.job(&notice.task).created_at_ms.0;
        (notice.is_answered && !(0..2 * STALL_MS).contains(&apart))
            || state.begun.contains(&notice.task)
    })
}

/// Checks a deployment whose command is about to begin.
pub(super) fn deployment(state: &State, work: &Work) -> Result<(), String> {
    if work.stage != Stage::Unstarted {
        return Err(format!("retried: {work} had begun before"));
    }
    let excludes =
        |it: &&Work| it.stage == Stage::Running && (it.shares_target(work) || it.name == work.name);
    if let Some(other) = state.truth.deployed().find(excludes) {
        return Err(format!("overlap: {work} runs beside {other}"));
    }
    for need in all_needs(state.forge.file(work.commit), &work.name) {
        let runs = || state.truth.runs(work, &need);
        // A later violation races with the start.
        let is_known = |it: &Work| {
            state
                .job(&it.push)
                .updated_at_ms
                .max(state.job(&it.id).updated_at_ms)
                < state.job(&work.push).created_at_ms
        };
        if runs().last().is_none_or(|it| it.stage != Stage::Passed)
            || runs().any(Work::is_violation)
            || state.truth.violations(work, &need).any(is_known)
        {
            return Err(format!("need: {work} runs although {need} did not pass"));
        }
    }
    has_moved(state, work)?;
    follows_ancestry(state, work)?;
    match work.origin {
        Origin::Event => follows_its_ref(state, work),
        Origin::Rerun => follows_its_ref(state, work).and(follows_other_refs(state, work)),
        Origin::ForcedRerun => Ok(()),
    }
}

/// Only `--force` takes a named target back from another ref's newer commit.
fn follows_ancestry(state: &State, work: &Work) -> Result<(), String> {
    let (target, submitted) = (work.definition.target, state.job(&work.id).created_at_ms.0);
    let latest = state.truth.jobs.values().rfind(|it| {
        let job = state.job(&it.id);
        // The task may have seen it waiting.
        let has_waited = job
            .finished_at_ms
            .is_none_or(|end| end != job.created_at_ms && end.0 + LEASE_MS > submitted);
        it.id < work.id
            && it.definition.target == target
            && (it.stage != Stage::Unstarted || has_waited)
    });
    match latest.filter(|it| it.stage != Stage::Unstarted && work.is_behind(it, &state.forge)) {
        Some(newer) if work.origin != Origin::ForcedRerun => {
            Err(format!("back: {work} replaces its descendant {newer}"))
        }
        _ => Ok(()),
    }
}

/// Each move of a ref deploys at most once.
fn has_moved(state: &State, work: &Work) -> Result<(), String> {
    let moves = state
        .forge
        .moves_of(&work.reference)
        .filter(|it| it.after == work.commit);
    let earlier = state.truth.deployed().filter(|it| {
        it.origin == Origin::Event
            && (&it.reference, it.commit, &it.name) == (&work.reference, work.commit, &work.name)
    });
    match work.origin != Origin::Event || earlier.count() < moves.count() {
        true => Ok(()),
        false => Err(format!("unmoved: {work} runs")),
    }
}

/// A target gets the commits of a ref in the order in which the ref had them.
fn follows_its_ref(state: &State, work: &Work) -> Result<(), String> {
    let earlier = state.truth.deployed().filter(|it| {
        it.reference == work.reference && it.shares_place(work) && it.origin != Origin::ForcedRerun
    });
    let mut commits = Vec::from_iter(earlier.chain([work]).map(|it| it.commit));
    commits.dedup();
    let mut moves = state.forge.moves_of(&work.reference);
    match commits
        .iter()
        .all(|commit| moves.any(|it| it.after == *commit))
    {
        true => Ok(()),
        false => Err(format!("back: {work} makes the order {commits:?}")),
    }
}

/// A rerun does not replace what a later push to another ref has deployed.
fn follows_other_refs(state: &State, work: &Work) -> Result<(), String> {
    let first_run = |it: &Work| {
        state
            .truth
            .runs(it, &it.name)
            .next()
            .map(|it| it.id.clone())
    };
    match state.truth.deployed().rfind(|it| it.shares_place(work)) {
        Some(last)
            if last.reference != work.reference
                && last.commit != work.commit
                && last.push > work.push
                && first_run(last) > first_run(work) =>
        {
            Err(format!("back: {work} replaces {last}"))
        }
        _ => Ok(()),
    }
}

/// Checks a job whose command has ended.
pub(super) fn end(state: &State, work: &Work) -> Result<(), String> {
    if work.definition.place.is_some()
        && state.job(&work.id).cancel_requested
        && !work.is_released
        && !work.is_skipped
    {
        return Err(format!("interrupted: {work} was cancelled after its start"));
    }
    if work.name == "smoke" && work.stage != Stage::Lost {
        let staging = state.truth.runs(work, "staging").last().unwrap();
        let staged = state
            .truth
            .deployed()
            .rfind(|it| it.shares_place(staging))
            .unwrap();
        if staged.commit != work.commit {
            return Err(format!("smoke: {work} has tested {staged}"));
        }
    }
    Ok(())
}
