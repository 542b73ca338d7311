//! Reads the job file of a push, and plans its jobs.

use crate::{
    Push, World,
    repository::{PlannedJob, Repository},
};

/// The jobs of a push, by today's configuration.
#[derive(Default)]
pub(crate) struct Plan {
    pub(crate) jobs: Vec<PlannedJob>,
    /// Whether the commit has a jobs file.
    pub(crate) has_file: bool,
}

impl Plan {
    /// Removes the deployments, and the jobs that need one.
    pub(crate) fn keep_tests(&mut self) {
        let mut removed = Vec::new();
        self.jobs.retain_mut(|job| {
            job.needed_by_deployment = false;
            let deploys = job.deployment || job.needs.iter().any(|need| removed.contains(need));
            removed.extend(deploys.then(|| job.name.clone()));
            !deploys
        });
    }

    pub(crate) fn job(&self, name: &str) -> Option<&PlannedJob> {
        self.jobs.iter().find(|job| job.name == name)
    }
}

pub(crate) async fn plan(
    world: &dyn World,
    repository: &Repository,
    push: &Push,
) -> Result<Plan, String> {
    let file = read_file(world, repository, push).await?;
    Ok(Plan {
        jobs: repository.plan(push, file.as_deref()),
        has_file: file.is_some(),
    })
}

/// Returns an error unless the forge delivers the jobs file, or shows that the commit has none.
pub(crate) async fn read_file(
    world: &dyn World,
    repository: &Repository,
    push: &Push,
) -> Result<Option<Vec<u8>>, String> {
    let Some(path) = &repository.jobs_file else {
        return Ok(None);
    };
    let file = world.file(repository, &push.revision, path).await;
    file.map_err(|error| format!("could not read {path} at {}: {error}", push.revision))
}
