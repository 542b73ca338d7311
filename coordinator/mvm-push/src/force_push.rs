//! Finds the commits that a force push has removed from their branch. Only a clear
//! answer of the forge counts, so a doubt never cancels a deployment.

use std::collections::BTreeSet;

use mvm_queue_core::{Filter, Job, JobState};
use serde_json::Value;

use super::{
    Jobs, Push,
    http::{self, RequestError},
    keys::{Role, commit_of, ref_key},
    rate_limit::Traffic,
};
use crate::{
    repository::{Forge, NO_COMMIT, Repository},
    store::Store,
};

/// A comparison may include the changes of the removed commits.
const BODY_BYTES_MAX: usize = 8 << 20;

/// Returns the commits with a waiting deployment that the branch had at `before`, and has neither
/// after the push nor at its `head`.
pub(super) async fn removed_commits<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    push: &Push,
    before: &str,
    head: &str,
) -> Result<BTreeSet<String>, String> {
    let mut removed = BTreeSet::new();
    if push.fork || [before, head, push.revision.as_str()].contains(&NO_COMMIT) {
        return Ok(removed);
    }
    let waiting = undeployed_commits(jobs, push).await?;
    if waiting.is_empty() || contains(jobs, repository, &push.revision, before).await != Some(false)
    {
        return Ok(removed);
    }
    for commit in waiting {
        if contains(jobs, repository, before, &commit).await == Some(true)
            && contains(jobs, repository, head, &commit).await == Some(false)
        {
            removed.insert(commit);
        }
    }
    Ok(removed)
}

/// Returns the branch's commits whose deployment has not begun.
pub(super) async fn undeployed_commits<S: Store>(
    jobs: &Jobs<'_, S>,
    push: &Push,
) -> Result<BTreeSet<String>, String> {
    let ref_key = ref_key(push);
    let waiting = |job: Job| {
        let commit = commit_of(&job, &ref_key)?;
        (Role::of(&job.spec, push) == Role::Deployment && job.claimed_by.is_none())
            .then(|| commit.to_owned())
    };
    let filter = Filter {
        state: Some(JobState::Pending),
        ..Filter::default()
    };
    Ok(BTreeSet::from_iter(jobs.recent(filter, waiting).await?))
}

/// Returns whether `commit` is in the history of `head`, if the forge says so clearly.
pub(super) async fn contains<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    head: &str,
    commit: &str,
) -> Option<bool> {
    if head == commit {
        return Some(true);
    }
    let route = match repository.forge {
        Forge::GitHub => format!("compare/{head}...{commit}?per_page=1"),
        Forge::Gitea => format!("compare/{head}...{commit}?files=false&verification=false"),
        Forge::GitLab => format!("repository/merge_base?refs[]={head}&refs[]={commit}"),
    };
    let url = format!("{}/{route}", repository.project_url());
    let asking = async {
        let mut response =
            http::send(jobs, repository, Traffic::Read, |client| client.get(url)).await?;
        let body = http::read_until(&mut response, |body| body.len() >= BODY_BYTES_MAX).await?;
        let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
        interpret(repository.forge, &answer, commit)
            .ok_or_else(|| RequestError::Failed("the forge answered without a comparison".into()))
    };
    let warn = |error: &RequestError| {
        tracing::warn!(%error, head, commit, "could not check for a force push");
    };
    asking.await.inspect_err(warn).ok()
}

fn interpret(forge: Forge, answer: &Value, commit: &str) -> Option<bool> {
    let base = match forge {
        Forge::GitHub => &answer["merge_base_commit"]["sha"],
        Forge::GitLab => &answer["id"],
        // It has no merge base, but lists the commits that the head lacks.
        Forge::Gitea => {
            let missing = answer["commits"].as_array()?;
            return Some(missing.iter().all(|it| it["sha"] != commit));
        }
    };
    let base = base
        .as_str()
        .filter(|it| it.len() == commit.len() && *it != NO_COMMIT)?;
    Some(base.eq_ignore_ascii_case(commit))
}
