//! Commit statuses in the API of each forge.

use mvm_queue_core::{Job, JobId, JobState};
use reqwest::{StatusCode, header::CONTENT_TYPE};
use serde_json::{Value, json};

use super::{http, task::Check};
use crate::repository::{Forge, Repository, secret};

const QUOTED_CHARACTERS_MAX: usize = 300;

pub(super) async fn post(repository: &Repository, check: &Check, job: &Job) -> Result<(), String> {
    let failed = |error| {
        format!(
            "could not post the commit's status: {}",
            http::describe(&error)
        )
    };
    let (url, body) = request(repository, check, &job.id, job.state);
    let token = secret("token_file", &repository.token_file)?;
    let request = http::client()
        .map_err(failed)?
        .post(&url)
        .bearer_auth(token.trim())
        .header(CONTENT_TYPE, "application/json")
        .body(body.to_string());
    let mut response = request.send().await.map_err(failed)?;
    let status = response.status();
    let said = response.chunk().await.ok().flatten().unwrap_or_default();
    let said: String = String::from_utf8_lossy(&said)
        .replace(token.trim(), "***")
        .chars()
        .take(QUOTED_CHARACTERS_MAX)
        .collect();
    // GitLab refuses to make a pending status pending again.
    let is_repeated = status == StatusCode::BAD_REQUEST
        && !job.state.is_finished()
        && said.contains("Cannot transition status");
    match status.is_success() || is_repeated {
        true => Ok(()),
        false => Err(format!(
            "could not post the commit's status: {url} answered {status}: {}",
            said.trim()
        )),
    }
}

/// Returns the URL and the body. The job's error is left out, because statuses may be public.
pub(super) fn request(
    repository: &Repository,
    check: &Check,
    job: &JobId,
    state: JobState,
) -> (String, Value) {
    let Repository {
        forge,
        forge_url,
        path,
        public_url,
        ..
    } = repository;
    let project = match forge {
        Forge::GitHub if forge_url == "https://github.com" => {
            format!("https://api.github.com/repos/{path}")
        }
        Forge::GitHub => format!("{forge_url}/api/v3/repos/{path}"),
        Forge::Gitea => format!("{forge_url}/api/v1/repos/{path}"),
        Forge::GitLab => format!("{forge_url}/api/v4/projects/{}", path.replace('/', "%2F")),
    };
    let (usual, on_gitlab, description) = match state {
        JobState::Pending | JobState::Claimed | JobState::InProgress => {
            ("pending", "pending", "Queued or running")
        }
        JobState::Completed => ("success", "success", "Passed"),
        JobState::Failed => ("failure", "failed", "Failed"),
        JobState::Dead => ("error", "failed", "All attempts failed or were lost"),
        JobState::Cancelled => ("error", "canceled", "Cancelled"),
    };
    let mut body = json!({
        "state": if *forge == Forge::GitLab { on_gitlab } else { usual },
        "context": format!("mvm-ci/{}", check.name),
        "description": description,
        "target_url": format!("{public_url}/jobs/{job}"),
    });
    if *forge == Forge::GitLab {
        // Without it, GitLab picks any branch with the commit, and finds none for a fork.
        body["ref"] = json!(check.push.branch);
    }
    (format!("{project}/statuses/{}", check.push.revision), body)
}
