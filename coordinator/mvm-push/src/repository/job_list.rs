//! The rules between the jobs of one list: unique names, their number, and the order of `needs`.

use std::{collections::BTreeSet, fmt};

use mvm_text::quoted;

use super::job::{JOBS_MAX, JobSettings, KeyError};
use crate::suggestion::nearest;

/// Valid jobs, each after those that it needs.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct JobList(Vec<JobSettings>);

/// A mistake in one job.
#[derive(Debug)]
pub(super) struct JobError {
    /// The job's place in the list as it is written.
    pub(super) index: usize,
    pub(super) key: &'static str,
    name: String,
    problem: String,
}

impl JobList {
    /// `check` has the rules of the place where the jobs are defined. `others` are the repository's
    /// jobs that are defined elsewhere, which these may need.
    pub(super) fn new(
        jobs: &[JobSettings],
        others: &Self,
        check: impl Fn(&JobSettings) -> Result<(), KeyError>,
    ) -> Result<Self, JobError> {
        let (mut names, mut count) = (BTreeSet::new(), others.status_names().count());
        for (index, job) in jobs.iter().enumerate() {
            let error = |error| JobError::new(jobs, index, error);
            job.check().and_then(|()| check(job)).map_err(error)?;
            let instances = job.instances();
            count += instances.len();
            if count > JOBS_MAX {
                let problem =
                    format!("a repository has at most {JOBS_MAX} jobs, and each shard counts");
                return Err(error(("shards", problem)));
            }
            // GitHub compares the names of statuses without case.
            let own = instances.iter().map(|(name, _)| name).chain([&job.name]);
            let own = BTreeSet::from_iter(own.map(|name| name.to_lowercase()));
            if !names.is_disjoint(&own) {
                return Err(error((
                    "name",
                    "its name must be unique, ignoring case".into(),
                )));
            }
            names.extend(own);
        }
        let mut order = Vec::new();
        for index in 0..jobs.len() {
            visit(jobs, others, index, &mut Vec::new(), &mut order)?;
        }
        Ok(Self(
            order.into_iter().map(|index| jobs[index].clone()).collect(),
        ))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &JobSettings> {
        self.0.iter()
    }

    /// Returns the names of all statuses, for any ref.
    pub(super) fn status_names(&self) -> impl Iterator<Item = String> {
        self.iter()
            .flat_map(JobSettings::instances)
            .map(|(name, _)| name)
    }
}

/// Appends a job to `order` after all that it needs. `path` has the jobs that wait for it.
fn visit(
    jobs: &[JobSettings],
    others: &JobList,
    index: usize,
    path: &mut Vec<usize>,
    order: &mut Vec<usize>,
) -> Result<(), JobError> {
    if order.contains(&index) {
        return Ok(());
    }
    let error = |problem| JobError::new(jobs, index, ("needs", problem));
    let names = Vec::from_iter(
        jobs.iter()
            .chain(others.iter())
            .map(|job| job.name.as_str()),
    );
    if let Some(start) = path.iter().position(|other| *other == index) {
        let cycle = path[start..].iter().copied().chain([index]);
        let cycle = Vec::from_iter(cycle.map(|it| quoted(names[it]).to_string()));
        return Err(error(format!(
            "`needs` has a cycle: {}",
            cycle.join(" -> ")
        )));
    }
    path.push(index);
    for need in &jobs[index].needs {
        let Some(needed) = names.iter().position(|name| name == need) else {
            let hint = nearest(need, &names).map(|it| format!("; did you mean {}?", quoted(it)));
            return Err(error(format!(
                "it needs {}, which this file does not define{}",
                quoted(need),
                hint.unwrap_or_default()
            )));
        };
        let schedule = jobs.iter().chain(others.iter()).nth(needed);
        if let Some(line) = schedule.and_then(|it| it.schedule.as_ref())
            && jobs[index].schedule.as_ref() != Some(line)
        {
            let (need, line) = (quoted(need), quoted(line));
            return Err(error(format!(
                "it needs {need}, so it must have schedule = {line} too"
            )));
        }
        if needed < jobs.len() {
            visit(jobs, others, needed, path, order)?;
        }
    }
    path.pop();
    order.push(index);
    Ok(())
}

impl JobError {
    fn new(jobs: &[JobSettings], index: usize, (key, problem): KeyError) -> Self {
        Self {
            index,
            key,
            name: jobs[index].name.clone(),
            problem,
        }
    }
}

impl fmt::Display for JobError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "job {}: {}", quoted(&self.name), self.problem)
    }
}
