//! Skips the jobs whose `paths` have not changed. A skip counts as a success, so any doubt lets the
//! job run.
//!
//! A pull request is compared with its base. Otherwise each job is compared with its own last run
//! on the ref, and only if that has passed or was skipped. So the changes of a push that failed or
//! was cancelled still count for the next one.

use std::collections::{BTreeMap, BTreeSet};

use mvm_queue_core::{Job, JobId, JobState, Lookup};

use crate::{
    Push, TASK_KIND, World,
    cancel::{SKIPPED, is_skipped},
    keys::{name_of, ref_key, revision_of},
    plan::Plan,
    repository::{PlannedJob, Repository},
    results::violation,
};

/// Each push has all of its ref's jobs, so their last runs are among the latest few.
const SEARCHED_MAX: usize = 256;

/// Returns the jobs to skip, each with its reason.
pub(crate) async fn skips<'a>(
    world: &dyn World,
    repository: &Repository,
    push: &Push,
    plan: &'a Plan,
) -> Result<Vec<(&'a PlannedJob, String)>, String> {
    let filtered = Vec::from_iter(plan.jobs.iter().filter(|it| it.has_paths()));
    let bases = match &push.base {
        Some(base) => {
            let of = |job: &&'a PlannedJob| Some((job.name.as_str(), base.commit.clone()?));
            filtered.iter().filter_map(of).collect()
        }
        None if push.tag || push.fork => BTreeMap::new(),
        None => last_passed(world, push, &filtered).await?,
    };
    let mut changes = BTreeMap::new();
    for base in BTreeSet::from_iter(bases.values()) {
        let paths = changed(world, repository, push, base).await;
        let paths = paths.inspect_err(|problem| tracing::info!(problem, "no job is skipped"));
        let keeps_file = |paths: &Vec<String>| {
            let mut all = paths.iter();
            all.all(|path| Some(path) != repository.jobs_file.as_ref())
        };
        changes.extend(paths.ok().filter(keeps_file).map(|paths| (base, paths)));
    }
    let is_concerned = |job: &&PlannedJob| {
        let paths = bases.get(&*job.name).and_then(|base| changes.get(base));
        paths.is_none_or(|paths| job.is_concerned(paths))
    };
    // The shards of a job run together.
    let running =
        BTreeSet::from_iter((plan.jobs.iter().filter(is_concerned)).map(PlannedJob::base_name));
    let runs = |job: &&PlannedJob| running.contains(job.base_name());
    let needed = BTreeSet::from_iter(
        (plan.jobs.iter().filter(runs)).flat_map(|job| job.all_needs(&plan.jobs)),
    );
    let skipped = (filtered.into_iter()).filter(|job| !runs(job) && !needed.contains(&job.name));
    Ok(skipped
        .map(|job| (job, format!("{SKIPPED}{:.8}", bases[&*job.name])))
        .collect())
}

/// Returns the commit of each job's last run on the ref, if that has passed or was skipped.
async fn last_passed<'a>(
    world: &dyn World,
    push: &Push,
    jobs: &[&'a PlannedJob],
) -> Result<BTreeMap<&'a str, String>, String> {
    let mut open = BTreeSet::from_iter(jobs.iter().map(|it| it.name.as_str()));
    let (mut runs, mut bases) = (world.search(Lookup::Group(ref_key(push))), BTreeMap::new());
    let mut searched = 0..SEARCHED_MAX;
    while !open.is_empty()
        && searched.next().is_some()
        && let Some(run) = runs.next().await?
    {
        if run.spec.kind != TASK_KIND
            && let Some(name) = open.take(name_of(&run))
            && has_passed(world, push, &run).await?
        {
            bases.insert(name, revision_of(&run).to_owned());
        }
    }
    Ok(bases)
}

async fn has_passed(world: &dyn World, push: &Push, run: &Job) -> Result<bool, String> {
    #[cfg(test)]
    if world.has_bug(crate::world::Bug::ComparesWithLastPush) {
        return Ok(true);
    }
    let push_id = JobId(run.spec.payload["push"].as_str().unwrap_or_default().into());
    let push = Push {
        revision: revision_of(run).to_owned(),
        ..push.clone()
    };
    Ok((run.state == JobState::Completed || is_skipped(run))
        && violation(world, &push, &push_id, run).await?.is_none())
}

async fn changed(
    world: &dyn World,
    repository: &Repository,
    push: &Push,
    base: &str,
) -> Result<Vec<String>, String> {
    if base == push.revision {
        return Ok(Vec::new());
    }
    // Forges compare with the merge base, which hides what a force push has removed.
    if !push.is_request() && !world.contains(repository, &push.revision, base).await? {
        return Err(format!("{base} is no longer in the branch's history"));
    }
    world.changed(repository, base, &push.revision).await
}
