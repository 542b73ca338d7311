//! This node's current problems with repositories, for the log, `cluster status` and the metrics.

use std::collections::BTreeMap;

use mvm_queue_core::JobId;
use mvm_text::quoted;
use parking_lot::Mutex;

use super::http::excerpt;
use crate::repository::Repository;

/// The part of a repository's set-up that has a problem.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Subject {
    Access,
    Name,
    Poll,
    Schedules,
    Task,
}

/// The problems of each repository, by its URL.
#[derive(Debug, Default)]
pub(crate) struct Health(Mutex<BTreeMap<String, RepositoryHealth>>);

#[derive(Debug, Default)]
struct RepositoryHealth {
    problems: BTreeMap<Subject, String>,
    /// The forge's number for the repository, which a rename keeps.
    id: Option<u64>,
    /// The last task whose request failed here. Another node may complete it.
    failed_task: Option<JobId>,
}

impl Health {
    /// Returns a sentence for each problem.
    pub(crate) fn problems(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        for (url, health) in &*self.0.lock() {
            let problems = health.problems.values();
            sentences.extend(problems.map(|problem| format!("{url}: {problem}")));
        }
        sentences
    }

    /// Sets or clears a problem, and logs a change.
    pub(super) fn set(&self, repository: &Repository, subject: Subject, problem: Option<String>) {
        let old = self.update(repository, |health| match &problem {
            Some(problem) => health.problems.insert(subject, problem.clone()),
            None => health.problems.remove(&subject),
        });
        let repository = repository.url.identity();
        match (old, problem) {
            (old, Some(new)) if old.as_ref() != Some(&new) => tracing::warn!(repository, "{new}"),
            (Some(problem), None) => tracing::info!(repository, problem, "a problem has ended"),
            _ => {}
        }
    }

    pub(super) fn has_problem(&self, repository: &Repository) -> bool {
        self.update(repository, |health| !health.problems.is_empty())
    }

    /// Records that the forge has the repository under its configured path.
    pub(super) fn confirm_name(&self, repository: &Repository, id: Option<u64>) {
        self.update(repository, |health| health.id = id.or(health.id));
        self.set(repository, Subject::Name, None);
    }

    /// Records a webhook with this repository's secret and an unknown path. That is a rename,
    /// unless the ids show another project of a group.
    pub(super) fn suspect_rename(&self, repository: &Repository, path: &str, id: Option<u64>) {
        let ids = self.update(repository, |health| health.id).zip(id);
        if ids.is_none_or(|(ours, theirs)| ours == theirs) {
            let problem = format!(
                "ignored a webhook for {}; if the repository was renamed, change its url",
                quoted(excerpt(path))
            );
            self.set(repository, Subject::Name, Some(problem));
        }
    }

    /// Records a task's failed request, or that requests work again.
    pub(super) fn set_failed_task(&self, repository: &Repository, failed: Option<(&JobId, &str)>) {
        let task = failed.map(|(task, _)| task.clone());
        self.update(repository, |health| health.failed_task = task);
        let problem = failed.map(|(task, problem)| format!("job {task} {problem}"));
        self.set(repository, Subject::Task, problem);
    }

    pub(super) fn failed_task(&self, repository: &Repository) -> Option<JobId> {
        self.update(repository, |health| health.failed_task.clone())
    }

    /// Forgets the repositories that are no longer configured.
    pub(super) fn retain(&self, repositories: &[Repository]) {
        let mut all = self.0.lock();
        all.retain(|url, _| repositories.iter().any(|it| it.url.identity() == url));
    }

    fn update<T>(
        &self,
        repository: &Repository,
        edit: impl FnOnce(&mut RepositoryHealth) -> T,
    ) -> T {
        let url = repository.url.identity().to_owned();
        edit(self.0.lock().entry(url).or_default())
    }
}
