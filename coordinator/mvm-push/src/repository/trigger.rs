//! The reason why a commit gets jobs, and which jobs each reason selects.
//!
//! A pull request within the repository and a schedule each have a run beside that of their
//! branch's push. It has the branch's grants.

use std::collections::BTreeMap;

use mvm_job_core::{BASE_BRANCH_VARIABLE, BASE_COMMIT_VARIABLE, REQUEST_VARIABLE};
use mvm_queue_core::{Schedule, UnixMillis, cron_slip};

use super::{
    Base, Commit, Push,
    job::{JobSettings, KeyError},
    paths,
    pattern::{self, Match},
};

/// The reason why a commit gets jobs.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Trigger {
    /// Its ref has moved.
    Push,
    /// It is the head of the pull request with this number.
    Request(u64, Base),
    /// The time of this cron line has come.
    Schedule(String),
}

/// The condition on which a job stays in a plan.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Selection {
    Always,
    IfNeeded,
    /// A push shows the error of a scheduled job, which would otherwise silently never run.
    IfRefused,
}

impl Trigger {
    pub(super) fn of(push: &Push) -> Self {
        match (&push.schedule, push.pull_request.zip(push.base.clone())) {
            (Some(line), _) => Self::Schedule(line.clone()),
            (None, Some((number, base))) => Self::Request(number, base),
            (None, None) => Self::Push,
        }
    }

    /// Workers of earlier releases would refuse fields for these.
    pub(super) fn variables(&self) -> BTreeMap<String, String> {
        let Self::Request(number, base) = self else {
            return BTreeMap::new();
        };
        let all = [
            (REQUEST_VARIABLE, number.to_string()),
            (BASE_BRANCH_VARIABLE, base.branch.clone()),
            (
                BASE_COMMIT_VARIABLE,
                base.commit.clone().unwrap_or_default(),
            ),
        ];
        all.map(|(name, value)| (name.to_owned(), value)).into()
    }
}

impl JobSettings {
    pub(super) fn selection(&self, commit: &Commit) -> Option<Selection> {
        let (is_of_ref, is_fork) = (self.runs_for(&commit.reference), commit.reference.is_fork());
        match (&commit.trigger, &self.pull_requests, &self.schedule) {
            (Trigger::Request(_, base), Some(bases), _)
                if Match::of(bases, &base.branch) >= Match::Wide && (is_of_ref || !is_fork) =>
            {
                Some(Selection::Always)
            }
            _ if !is_of_ref => None,
            (Trigger::Push, _, None) => Some(Selection::Always),
            (Trigger::Push, _, Some(_)) => Some(Selection::IfRefused),
            (Trigger::Request(..), bases, _) if is_fork => {
                bases.is_none().then_some(Selection::Always)
            }
            (Trigger::Schedule(line), _, Some(own)) if line == own => Some(Selection::Always),
            (Trigger::Request(..) | Trigger::Schedule(_), _, own) => {
                (own.is_none() && !self.deployment).then_some(Selection::IfNeeded)
            }
        }
    }

    pub(super) fn check_triggers(&self) -> Result<(), KeyError> {
        if let Some(bases) = &self.pull_requests {
            let problem = match pattern::check(bases, &[]) {
                Ok(()) if bases.is_empty() => Some("name the base branches, or \"*\"".into()),
                Ok(()) => bases.iter().find_map(|it| pattern::mistake(it)),
                Err((_, problem)) => Some(problem),
            };
            problem.map_or(Ok(()), |it| Err(("pull_requests", it)))?;
        }
        if let Some(patterns) = &self.paths {
            paths::check(patterns).map_err(|problem| ("paths", problem))?;
        }
        let Some(line) = &self.schedule else {
            return Ok(());
        };
        for (key, is_set) in [
            ("tags", self.tags.is_some()),
            ("forks", self.forks == Some(true)),
            ("pull_requests", self.pull_requests.is_some()),
            ("manual", self.manual),
        ] {
            if is_set {
                let problem = format!("a scheduled job cannot have `{key}`; define a second job");
                return Err((key, problem));
            }
        }
        let problem = match Schedule::parse(line, UnixMillis(0)) {
            Err(invalid) => Some(invalid.to_string()),
            Ok(_) if self.branches.as_ref().is_none_or(Vec::is_empty) => {
                Some("`schedule` needs `branches`, such as [\"main\"]".into())
            }
            Ok(_) => cron_slip(line),
        };
        problem.map_or(Ok(()), |it| Err(("schedule", it)))
    }
}
