//! Commit statuses in the API of each forge.

mod gitlab;

use std::time::Duration;

use mvm_push::{Check, Status};
use reqwest::header::CONTENT_TYPE;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{
    Jobs,
    http::{self, RequestError},
    rate_limit::Traffic,
};
use crate::{
    repository::{Forge, Repository},
    store::Store,
};

/// GitHub refuses a longer description, and characters of four bytes.
const DESCRIPTION_CHARACTERS_MAX: usize = 140;
/// A forge that hangs must not hold the places of other tasks for long.
const TURN_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn post<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    check: &Check,
    link: &str,
    status: &Status,
) -> Result<(), RequestError> {
    let (url, body) = request(repository, check, link, status);
    let writer = jobs.forges.limits.writer(repository);
    let _turn = timeout(TURN_TIMEOUT, writer.lock())
        .await
        .map_err(|_| "the forge has not answered the earlier posts".to_owned())?;
    if repository.forge == Forge::GitLab {
        return gitlab::Project { jobs, repository }
            .post(check, &body)
            .await;
    }
    let sent = http::send(jobs, repository, Traffic::Write, |client| {
        client
            .post(url)
            .header(CONTENT_TYPE, "application/json")
            .body(body.to_string())
    });
    sent.await.map(drop)
}

/// Returns the URL and the body. `link` is the path of one of our pages.
pub(super) fn request(
    repository: &Repository,
    check: &Check,
    link: &str,
    status: &Status,
) -> (String, Value) {
    let (usual, on_gitlab, description) = match status {
        Status::Queued => ("pending", "pending", "Queued or running"),
        Status::Waiting(cause) => ("pending", "pending", cause.as_str()),
        Status::Running => ("pending", "running", "Queued or running"),
        Status::Passed => ("success", "success", "Passed"),
        Status::PassedWithoutArtifacts => ("success", "success", "Passed, but kept no artifacts"),
        Status::Skipped(reason) => ("success", "success", reason.as_str()),
        Status::Failed => ("failure", "failed", "Failed"),
        Status::Cancelled => ("error", "canceled", "Cancelled"),
        Status::Withdrawn(text) => ("error", "canceled", text.as_str()),
        Status::Error(reason) => ("error", "failed", reason.as_str()),
    };
    let description = String::from_iter(description.chars().take(DESCRIPTION_CHARACTERS_MAX));
    let description = description.replace(|it: char| it.is_control() || it.len_utf8() == 4, " ");
    let mut body = json!({
        "state": usual,
        "context": format!("mvm-ci/{}", check.name),
        "description": description,
        "target_url": format!("{}{link}", repository.public_url),
    });
    if repository.forge == Forge::GitLab {
        body["state"] = json!(on_gitlab);
        // Without it, GitLab picks any branch with the commit, and finds none for a fork.
        body["ref"] = json!(check.push.branch);
    }
    (
        format!(
            "{}/statuses/{}",
            repository.project_url(),
            check.push.revision
        ),
        body,
    )
}
