//! The results of the jobs that a job has waited for, as variables of one that runs after a failure.

use std::time::Duration;

use mvm_job_core::{NEEDS_RESULT_VARIABLE, NEEDS_VARIABLE};
use mvm_queue_core::{JobId, JobState};
use tokio::time::{Instant, sleep};

use super::inputs::{InputError, InputJob, InputSource};

/// Long enough for an election.
const WAIT: Duration = Duration::from_secs(2 * 60);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The worst of all is the result of the whole.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum NeedResult {
    Success,
    Cancelled,
    Failure,
}

impl NeedResult {
    /// A job that is no longer kept may have failed.
    fn of(job: Option<&InputJob>) -> Self {
        match job.map(|job| job.state) {
            Some(JobState::Completed) => Self::Success,
            Some(JobState::Cancelled) => Self::Cancelled,
            _ => Self::Failure,
        }
    }

    const fn word(self) -> &'static str {
        match self {
            Self::Success => "success",
            Self::Cancelled => "cancelled",
            Self::Failure => "failure",
        }
    }
}

/// Returns the variables, or none without `needs`.
pub(super) async fn variables(
    source: &dyn InputSource,
    needs: &[JobId],
) -> Result<Vec<(String, String)>, InputError> {
    let (deadline, mut lines, mut worst) = (Instant::now() + WAIT, Vec::new(), None);
    for id in needs {
        let job = loop {
            match source.job(id).await {
                Ok(job) => break job,
                Err(_) if Instant::now() < deadline => sleep(RETRY_INTERVAL).await,
                Err(error) => return Err(InputError::Host(error)),
            }
        };
        let (result, name) = (NeedResult::of(job.as_ref()), job.as_ref());
        let name = name.and_then(|job| job.payload["name"].as_str());
        let name = name.unwrap_or(&id.0).replace(char::is_control, " ");
        lines.push(format!("{} {id} {name}", result.word()));
        worst = worst.max(Some(result));
    }
    let all = worst.into_iter().flat_map(|worst| {
        [
            (NEEDS_RESULT_VARIABLE, worst.word().to_owned()),
            (NEEDS_VARIABLE, lines.join("\n")),
        ]
    });
    Ok(all.map(|(name, value)| (name.to_owned(), value)).collect())
}
