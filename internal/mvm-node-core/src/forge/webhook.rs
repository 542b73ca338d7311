//! Verifies and reads the webhooks of GitHub, Gitea, Forgejo and GitLab. No JSON is parsed before
//! it is verified.

use std::borrow::Cow;

use axum::http::HeaderMap;
use data_encoding::HEXLOWER_PERMISSIVE;
use hmac::{Hmac, KeyInit as _, Mac as _};
use mvm_job_core::RepositoryUrl;
use mvm_text::quoted;
use serde_json::Value;
use sha2::Sha256;

use crate::repository::{Forge, Push, Repository, secret};

const BRANCH_BYTES_MAX: usize = 1024;

/// A verified webhook that starts jobs.
#[derive(Debug)]
pub(crate) struct Delivery {
    /// The same for each repetition.
    pub(crate) id: String,
    pub(crate) push: Push,
}

/// The reason why a webhook starts no job.
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum NoJobs {
    Unverified,
    Invalid(String),
    /// It is valid, and there is nothing to run.
    Ignored(&'static str),
}

/// Reads a webhook. Blocks.
pub(crate) fn read(
    repositories: &[Repository],
    headers: &HeaderMap,
    body: &[u8],
) -> Result<Delivery, NoJobs> {
    let verified = Vec::from_iter(
        repositories
            .iter()
            .filter(|repository| is_verified(repository, headers, body)),
    );
    if verified.is_empty() {
        return Err(NoJobs::Unverified);
    }
    let event = header(
        headers,
        &[
            "x-forgejo-event",
            "x-gitea-event",
            "x-github-event",
            "x-gitlab-event",
        ],
    );
    let parse = match event
        .ok_or_else(|| NoJobs::Invalid("it has no header that names the event".into()))?
    {
        "push" | "Push Hook" => branch_push,
        "pull_request" => pull_request,
        "Merge Request Hook" => merge_request,
        _ => {
            return Err(NoJobs::Ignored(
                "only pushes to branches and pull requests start jobs",
            ));
        }
    };
    let body = json(body);
    let payload = serde_json::from_slice(&body)
        .map_err(|error| NoJobs::Invalid(format!("its JSON is invalid: {error}")))?;
    let path = text(&payload, "/project/path_with_namespace")
        .or_else(|_| text(&payload, "/repository/full_name"))?;
    let repository = verified
        .into_iter()
        .find(|repository| repository.path.eq_ignore_ascii_case(path));
    let repository = repository.ok_or_else(|| {
        NoJobs::Invalid(format!(
            "no [[repository]] with this secret has the path {}",
            quoted(path)
        ))
    })?;
    let push = parse(&payload, repository.url.clone())?;
    if repository.jobs_for(&push).next().is_none() {
        return Err(NoJobs::Ignored(
            "no job is configured for this branch or for forks",
        ));
    }
    // A signature does not cover the delivery's header, so a replay could change that. GitLab signs
    // nothing, and its bodies can recur.
    let given = header(headers, &["idempotency-key", "x-gitlab-event-uuid"])
        .filter(|_| repository.forge == Forge::GitLab);
    let id = blake3::Hasher::new()
        .update(&body)
        .update(given.unwrap_or_default().as_bytes())
        .finalize()
        .to_string();
    Ok(Delivery { id, push })
}

fn is_verified(repository: &Repository, headers: &HeaderMap, body: &[u8]) -> bool {
    let proof = match repository.forge {
        Forge::GitHub => header(headers, &["x-hub-signature-256"])
            .and_then(|value| value.strip_prefix("sha256=")),
        Forge::Gitea => header(headers, &["x-forgejo-signature", "x-gitea-signature"]),
        Forge::GitLab => header(headers, &["x-gitlab-token"]),
    };
    let Some(proof) = proof else { return false };
    let secret = match secret("webhook_secret_file", &repository.webhook_secret_file) {
        Ok(secret) => secret,
        Err(problem) => {
            tracing::error!(repository = %repository.url, "{problem}");
            return false;
        }
    };
    // Both comparisons take constant time.
    match repository.forge {
        Forge::GitLab => blake3::hash(proof.as_bytes()) == blake3::hash(secret.as_bytes()),
        Forge::GitHub | Forge::Gitea => {
            let signature = HEXLOWER_PERMISSIVE
                .decode(proof.as_bytes())
                .unwrap_or_default();
            // Gitea signs the JSON within a form, and GitHub the whole form.
            let signed = if repository.forge == Forge::Gitea {
                json(body)
            } else {
                body.into()
            };
            Hmac::<Sha256>::new_from_slice(secret.as_bytes())
                .is_ok_and(|mac| mac.chain_update(signed).verify_slice(&signature).is_ok())
        }
    }
}

/// Returns the JSON of a body, which GitHub by default sends in a form.
fn json(body: &[u8]) -> Cow<'_, [u8]> {
    let field = body
        .starts_with(b"payload=")
        .then(|| url::form_urlencoded::parse(body).next());
    field.flatten().map_or(body.into(), |(_, value)| {
        value.into_owned().into_bytes().into()
    })
}

fn branch_push(payload: &Value, repository: RepositoryUrl) -> Result<Push, NoJobs> {
    let branch = text(payload, "/ref")?
        .strip_prefix("refs/heads/")
        .ok_or(NoJobs::Ignored("tags start no jobs"))?;
    if branch.len() > BRANCH_BYTES_MAX || branch.contains('\0') {
        return Err(NoJobs::Invalid(format!(
            "its branch has a NUL or more than {BRANCH_BYTES_MAX} bytes"
        )));
    }
    let revision = commit(payload, "/after")?;
    if revision.bytes().all(|digit| digit == b'0') {
        return Err(NoJobs::Ignored("the branch was deleted"));
    }
    Ok(Push {
        repository,
        revision,
        before: commit(payload, "/before").ok(),
        updated_ms: None,
        branch: branch.to_owned(),
        fork: false,
    })
}

fn pull_request(payload: &Value, repository: RepositoryUrl) -> Result<Push, NoJobs> {
    if !matches!(
        text(payload, "/action")?,
        "opened" | "reopened" | "synchronize" | "synchronized"
    ) {
        return Err(NO_NEW_COMMIT);
    }
    let request = &payload["pull_request"];
    Ok(Push {
        repository,
        branch: fork_branch(
            &request["head"]["repo"]["id"],
            &request["base"]["repo"]["id"],
            &payload["number"],
        )?,
        revision: commit(payload, "/pull_request/head/sha")?,
        before: commit(payload, "/before").ok(),
        updated_ms: updated_ms(request),
        fork: true,
    })
}

fn merge_request(payload: &Value, repository: RepositoryUrl) -> Result<Push, NoJobs> {
    let request = &payload["object_attributes"];
    let before = commit(request, "/oldrev").ok();
    if !matches!(
        (request["action"].as_str(), &before),
        (Some("open" | "reopen"), _) | (Some("update"), Some(_))
    ) {
        return Err(NO_NEW_COMMIT);
    }
    Ok(Push {
        repository,
        branch: fork_branch(
            &request["source_project_id"],
            &request["target_project_id"],
            &request["iid"],
        )?,
        revision: commit(payload, "/object_attributes/last_commit/id")?,
        before,
        updated_ms: updated_ms(request),
        fork: true,
    })
}

const NO_NEW_COMMIT: NoJobs = NoJobs::Ignored("the pull request has no new commit");

/// GitLab writes either RFC 3339 or `2026-01-02 03:04:05 UTC`.
fn updated_ms(request: &Value) -> Option<i64> {
    let time = request["updated_at"]
        .as_str()?
        .replace(" UTC", "Z")
        .replace(" +", "+")
        .replace(" -", "-");
    time.parse().ok().map(jiff::Timestamp::as_millisecond)
}

fn fork_branch(source: &Value, target: &Value, number: &Value) -> Result<String, NoJobs> {
    if source == target && !source.is_null() {
        return Err(NoJobs::Ignored(
            "the pull request is from this repository, so the push to its branch starts the jobs",
        ));
    }
    let number = number
        .as_u64()
        .ok_or_else(|| NoJobs::Invalid("the pull request has no number".into()))?;
    Ok(format!("pull/{number}"))
}

fn commit(payload: &Value, pointer: &str) -> Result<String, NoJobs> {
    let id = text(payload, pointer)?;
    if id.len() == 40 && id.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        Ok(id.to_ascii_lowercase())
    } else {
        Err(NoJobs::Invalid(format!(
            "{pointer} is not a SHA-1 commit id"
        )))
    }
}

fn text<'a>(payload: &'a Value, pointer: &str) -> Result<&'a str, NoJobs> {
    payload
        .pointer(pointer)
        .and_then(Value::as_str)
        .ok_or_else(|| NoJobs::Invalid(format!("it has no string at {pointer}")))
}

fn header<'a>(headers: &'a HeaderMap, names: &[&str]) -> Option<&'a str> {
    names
        .iter()
        .find_map(|name| headers.get(*name)?.to_str().ok())
}
