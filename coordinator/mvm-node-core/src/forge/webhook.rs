//! Reads the webhooks of GitHub, Gitea, Forgejo and GitLab. No JSON is parsed before it is
//! verified.

use axum::http::HeaderMap;
use mvm_job_core::RepositoryUrl;
use mvm_push::Kind;
use serde_json::Value;

use super::{
    Push, Task,
    health::Health,
    http::excerpt,
    signature::{header, is_verified, json},
};
use crate::repository::{BRANCH_BYTES_MAX, Base, Forge, NO_COMMIT, Repository, is_commit};

/// A verified webhook that starts or cancels jobs.
#[derive(Debug)]
pub(crate) struct Delivery {
    /// The same for each repetition.
    pub(crate) id: String,
    /// At least one. A pull request within the repository concerns its branch and its own jobs.
    pub(crate) tasks: Vec<Task>,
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
    health: &Health,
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
        "push" | "Push Hook" | "Tag Push Hook" => ref_push,
        "delete" => deletion,
        "pull_request" => pull_request,
        "Merge Request Hook" => merge_request,
        _ => {
            return Err(NoJobs::Ignored("only pushes and pull requests start jobs"));
        }
    };
    let body = json(body);
    let payload: Value = serde_json::from_slice(&body)
        .map_err(|error| NoJobs::Invalid(format!("its JSON is invalid: {error}")))?;
    let path = text(&payload, "/project/path_with_namespace")
        .or_else(|_| text(&payload, "/repository/full_name"))?;
    let project = payload["project"]["id"]
        .as_u64()
        .or(payload["repository"]["id"].as_u64());
    let Some(repository) = verified
        .iter()
        .find(|repository| repository.path.eq_ignore_ascii_case(path))
    else {
        tracing::info!(
            path = excerpt(path),
            "ignored a webhook of another repository"
        );
        for repository in verified {
            health.suspect_rename(repository, path, project);
        }
        // After a few errors, GitLab would disable a group's webhook for all its projects.
        return Err(NoJobs::Ignored(
            "no [[repository]] with this secret has this path",
        ));
    };
    health.confirm_name(repository, project);
    let mut tasks = parse(&payload, repository.url.clone())?;
    tasks.retain(|task| repository.may_have_jobs(task.push()));
    if tasks.is_empty() {
        return Err(NoJobs::Ignored(
            "no job is configured for this branch or tag, or for forks",
        ));
    }
    // GitHub and Gitea do not sign the delivery's id, so a replay could change that. GitLab's
    // bodies can recur. It signs `webhook-id`, which has the value of `idempotency-key`.
    let given = header(
        headers,
        &["webhook-id", "idempotency-key", "x-gitlab-event-uuid"],
    )
    .filter(|_| repository.forge == Forge::GitLab);
    let id = blake3::Hasher::new()
        .update(&body)
        .update(given.unwrap_or_default().as_bytes())
        .finalize()
        .to_string();
    Ok(Delivery { id, tasks })
}

fn ref_push(payload: &Value, repository: RepositoryUrl) -> Result<Vec<Task>, NoJobs> {
    let full_name = text(payload, "/ref")?;
    let (kind, name) = [Kind::Branch, Kind::Tag]
        .into_iter()
        .find_map(|kind| Some((kind, full_name.strip_prefix(kind.prefix())?)))
        .ok_or(OTHER_REF)?;
    let mut revision = commit(payload, "/after")?;
    if kind == Kind::Tag && revision != NO_COMMIT {
        // For an annotated tag, `after` is the id of the tag's own object.
        revision = commit(payload, "/checkout_sha")
            .or_else(|_| commit(payload, "/head_commit/id"))
            .unwrap_or(revision);
    }
    let before = match (is_gitlab_test(payload), kind) {
        (true, Kind::Tag) => return Err(NoJobs::Ignored("a test delivery releases no tag")),
        // As in Gitea's test delivery, this says that the branch has not moved.
        (true, Kind::Branch) => Some(revision.clone()),
        (false, _) => commit(payload, "/before").ok(),
    };
    // GitLab has only the list.
    let mut commits = payload["commits"].as_array().into_iter().flatten();
    let head = commits
        .find(|it| it["id"] == revision)
        .unwrap_or(&payload["head_commit"]);
    Ok(vec![task_of(Push {
        before,
        forced: payload["forced"].as_bool(),
        tag: kind == Kind::Tag,
        ..push_to(repository, name, revision)?.with_commit(head)
    })])
}

/// GitLab's test delivery lists the default branch's latest commits, from `after` back to `before`.
/// A push lists only what `before` lacks. No other forge sends `checkout_sha`.
fn is_gitlab_test(payload: &Value) -> bool {
    let commits = || payload["commits"].as_array().into_iter().flatten();
    let lists = |key| text(payload, key).is_ok_and(|id| commits().any(|it| it["id"] == id));
    payload.get("checkout_sha").is_some() && lists("/before") && lists("/after")
}

/// Gitea sends only this event for a deleted branch.
fn deletion(payload: &Value, repository: RepositoryUrl) -> Result<Vec<Task>, NoJobs> {
    let kind = match payload["ref_type"].as_str() {
        Some("branch") => Kind::Branch,
        Some("tag") => Kind::Tag,
        _ => return Err(OTHER_REF),
    };
    let name = text(payload, "/ref")?;
    let name = name.strip_prefix(kind.prefix()).unwrap_or(name);
    Ok(vec![task_of(Push {
        tag: kind == Kind::Tag,
        ..push_to(repository, name, NO_COMMIT.into())?
    })])
}

pub(super) fn pull_request(
    payload: &Value,
    repository: RepositoryUrl,
) -> Result<Vec<Task>, NoJobs> {
    let changes = &payload["changes"];
    let head = || commit(payload, "/pull_request/head/sha");
    let request = &payload["pull_request"];
    let has_new_base = changes["base"].is_object() || changes["ref"].is_object();
    let revision = match text(payload, "/action")? {
        "opened" | "reopened" | "synchronize" | "synchronized" => head()?,
        "edited" if has_new_base && request["state"] != "closed" => head()?,
        "closed" => NO_COMMIT.into(),
        _ => return Err(NO_NEW_COMMIT),
    };
    let mut branch = request["head"]["ref"].as_str();
    // Once Gitea has deleted the branch, only the label names it.
    if revision == NO_COMMIT && branch.is_some_and(|name| name.starts_with("refs/pull/")) {
        let label = request["head"]["label"].as_str();
        branch = label.filter(|it| !it.is_empty()).or(branch);
    }
    // An AGit request has no branch. Any reader can make one, so it is trusted like a fork.
    let is_agit = branch.is_some_and(|name| name.starts_with("refs/pull/"));
    let is_own = is_same(
        &request["head"]["repo"]["id"],
        &request["base"]["repo"]["id"],
    ) && !is_agit;
    let push = Push {
        before: commit(payload, "/before").ok(),
        updated_ms: updated_ms(request),
        base: base(&request["base"]["ref"], commit(request, "/base/sha").ok()),
        ..request_from(repository, is_own, branch, &payload["number"], revision)?
    };
    // The event does not describe the commit.
    let push = push.described(request["title"].as_str(), request["user"]["login"].as_str());
    tasks_of_request(push)
}

fn merge_request(payload: &Value, repository: RepositoryUrl) -> Result<Vec<Task>, NoJobs> {
    let request = &payload["object_attributes"];
    let before = commit(request, "/oldrev").ok();
    let has_new_base =
        payload["changes"]["target_branch"].is_object() && request["state"] == "opened";
    let revision = match (request["action"].as_str(), before.is_some() || has_new_base) {
        (Some("open" | "reopen"), _) | (Some("update"), true) => {
            commit(payload, "/object_attributes/last_commit/id")?
        }
        (Some("close" | "merge"), _) => NO_COMMIT.into(),
        _ => return Err(NO_NEW_COMMIT),
    };
    let is_own = is_same(&request["source_project_id"], &request["target_project_id"]);
    let branch = request["source_branch"].as_str();
    let push = Push {
        before,
        updated_ms: updated_ms(request),
        base: base(&request["target_branch"], None),
        ..request_from(repository, is_own, branch, &request["iid"], revision)?
    };
    tasks_of_request(push.with_commit(&request["last_commit"]))
}

fn request_from(
    repository: RepositoryUrl,
    is_own: bool,
    branch: Option<&str>,
    number: &Value,
    revision: String,
) -> Result<Push, NoJobs> {
    let push = match is_own {
        true => push_to(repository, branch.ok_or(NO_NEW_COMMIT)?, revision)?,
        false => Push::new(repository, fork_branch(number)?, revision),
    };
    Ok(Push {
        fork: !is_own,
        pull_request: number.as_u64(),
        ..push
    })
}

fn base(branch: &Value, commit: Option<String>) -> Option<Base> {
    let is_valid = |name: &&str| name.len() <= BRANCH_BYTES_MAX && !name.contains('\0');
    let branch = branch.as_str().filter(is_valid)?.to_owned();
    Some(Base { branch, commit })
}

/// A request within the repository also stands in for the push, of which a forge may send no event.
fn tasks_of_request(push: Push) -> Result<Vec<Task>, NoJobs> {
    let mut tasks = Vec::new();
    if !push.fork && push.revision != NO_COMMIT {
        tasks.push(Task::Reconcile(Push {
            before: None,
            updated_ms: None,
            base: None,
            ..push.clone()
        }));
    }
    if push.is_request() && push.pull_request.is_some() {
        tasks.push(task_of(push));
    }
    match tasks.is_empty() {
        true => Err(NO_NEW_COMMIT),
        false => Ok(tasks),
    }
}

fn push_to(repository: RepositoryUrl, branch: &str, revision: String) -> Result<Push, NoJobs> {
    if branch.len() > BRANCH_BYTES_MAX || branch.contains('\0') {
        return Err(NoJobs::Invalid(format!(
            "its branch or tag has a NUL or more than {BRANCH_BYTES_MAX} bytes"
        )));
    }
    Ok(Push::new(repository, branch.to_owned(), revision))
}

fn task_of(push: Push) -> Task {
    match push.revision == NO_COMMIT {
        _ if push.tag => Task::Tag(push),
        true => Task::Reconcile(push),
        false => Task::Dispatch(push),
    }
}

const OTHER_REF: NoJobs = NoJobs::Ignored("only branches and tags start jobs");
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

fn is_same(source: &Value, target: &Value) -> bool {
    source == target && !source.is_null()
}

fn fork_branch(number: &Value) -> Result<String, NoJobs> {
    let number = number
        .as_u64()
        .ok_or_else(|| NoJobs::Invalid("the pull request has no number".into()))?;
    Ok(format!("pull/{number}"))
}

fn commit(payload: &Value, pointer: &str) -> Result<String, NoJobs> {
    let id = text(payload, pointer)?;
    if is_commit(id) {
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
