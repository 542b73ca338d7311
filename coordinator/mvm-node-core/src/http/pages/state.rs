//! The states of jobs, attempts and pushes, in a developer's words.

use maud::{Html, Output, ToHtml, html};
use mvm_queue_core::{Attempt, AttemptOutcome, FLOW_KIND, JobState, generic::Job};

use super::{layout::badge, text};
use crate::forge::{NOT_STARTED, PushJobs, failed_dependency};

/// A push has the first of these that one of its jobs has.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Phase {
    Failed,
    GaveUp,
    /// A deployment began, and its worker has not reported its end.
    Unknown,
    /// The node refused to start the job.
    Error,
    /// A newer push may have removed the commit of a deployment.
    Held,
    Running,
    Preparing,
    Waiting,
    Cancelled,
    /// A job that it needs did not pass.
    Skipped,
    /// Some jobs of a push could not be created, are no longer kept, or failed as a shard before.
    Incomplete,
    /// It waits for a manual start.
    Manual,
    /// None of its paths has changed.
    Unchanged,
    Passed,
}

impl Phase {
    pub(super) const OF_PUSHES: [Self; 8] = [
        Self::Waiting,
        Self::Held,
        Self::Manual,
        Self::Running,
        Self::Passed,
        Self::Failed,
        Self::Cancelled,
        Self::Incomplete,
    ];

    pub(super) fn of<J>(job: &Job<J>) -> Self {
        match (job.state, job.error.as_deref()) {
            _ if mvm_push::awaits_start(job) => Self::Manual,
            _ if mvm_push::is_skipped(job) => Self::Unchanged,
            (JobState::Cancelled, Some(error)) if error.starts_with(NOT_STARTED) => Self::Error,
            (JobState::Cancelled, _) if failed_dependency(job).is_some() => Self::Skipped,
            (JobState::Pending, _) if job.paused.is_some() && job.spec.kind != FLOW_KIND => {
                Self::Held
            }
            _ if mvm_push::is_unknown(job) => Self::Unknown,
            (state, _) => state.into(),
        }
    }

    pub(super) fn of_push(push: &PushJobs) -> Self {
        let incomplete = push.problem.as_ref().map(|_| Self::Incomplete);
        match push.jobs.iter().map(Self::of).chain(incomplete).min() {
            Some(Self::Failed | Self::GaveUp | Self::Unknown | Self::Error) => Self::Failed,
            Some(Self::Running | Self::Preparing) => Self::Running,
            Some(Self::Waiting) | None => Self::Waiting,
            Some(Self::Cancelled | Self::Skipped) => Self::Cancelled,
            Some(Self::Passed | Self::Unchanged) => Self::Passed,
            Some(phase @ (Self::Held | Self::Incomplete | Self::Manual)) => phase,
        }
    }

    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Failed => "failed",
            Self::GaveUp => "gave_up",
            Self::Unknown => "outcome_unknown",
            Self::Error => "error",
            Self::Held => "held",
            Self::Running => "running",
            Self::Preparing => "preparing",
            Self::Waiting => "waiting",
            Self::Cancelled => "cancelled",
            Self::Skipped => "skipped",
            Self::Incomplete => "incomplete",
            Self::Manual => "manual",
            Self::Unchanged => "unchanged",
            Self::Passed => "passed",
        }
    }

    /// Returns whether a job in it stands for one that did not run.
    pub(super) const fn is_placeholder(self) -> bool {
        matches!(self, Self::Error | Self::Manual | Self::Unchanged)
    }
}

impl From<JobState> for Phase {
    fn from(state: JobState) -> Self {
        match state {
            JobState::Pending => Self::Waiting,
            JobState::Claimed => Self::Preparing,
            JobState::InProgress => Self::Running,
            JobState::Completed => Self::Passed,
            JobState::Failed => Self::Failed,
            JobState::Cancelled => Self::Cancelled,
            JobState::Dead => Self::GaveUp,
        }
    }
}

impl ToHtml for Phase {
    fn append_html_to(&self, output: &mut Output) {
        output.push(badge(self.as_str()));
    }
}

pub(super) fn of_attempt(attempt: &Attempt) -> Html {
    match attempt.outcome {
        Some(AttemptOutcome::Succeeded) => Phase::Passed.to_html(),
        Some(outcome) => badge(outcome.as_str()),
        None if attempt.started_at_ms.is_none() => Phase::Preparing.to_html(),
        None => Phase::Running.to_html(),
    }
}

/// A link to a job, with its state. A mark suffices for the two usual results.
pub(super) fn chip<J>(job: &Job<J>, name: &str, is_current: bool) -> Html {
    let phase = Phase::of(job);
    let word = phase.as_str().replace('_', " ");
    html! {
        a class={ "chip " (phase.as_str()) } href=(text::job_href(&job.id))
            aria-label={ (name) ": " (word) } aria-current=[is_current.then_some("page")] {
            bdi { (name) }
            @if !matches!(phase, Phase::Passed | Phase::Failed) { small { (word) } }
        }
    }
}
