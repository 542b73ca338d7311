//! Reads commits, their ancestry and their job file with the API of each forge.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::time::timeout;

use super::{
    Jobs, Push,
    http::{self, RequestError},
    rate_limit::Traffic,
};
use crate::{
    repository::{Forge, JOBS_FILE_BYTES_MAX, NO_COMMIT, Repository},
    store::Store,
};

/// Room for the largest file in Base64, with its description.
const BODY_BYTES_MAX: usize = 4 * JOBS_FILE_BYTES_MAX;
/// A comparison may include the changes of the commits in between.
pub(super) const COMPARISON_BYTES_MAX: usize = 8 << 20;
/// The refusals of GitHub and GitLab for histories that share no commit.
const UNRELATED: [&str; 2] = ["No common ancestor", "Merge Base Not Found"];
/// A message is not worth a longer delay of the jobs.
const DESCRIPTION_TIMEOUT: Duration = Duration::from_secs(3);
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');

/// Adds the message and the author to a push that has none, if the forge answers in time.
pub(super) async fn described<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    push: &Push,
) -> Push {
    if push.message.is_some() {
        return push.clone();
    }
    let reading = get(jobs, repository, commit_url(repository, &push.revision));
    let body = timeout(DESCRIPTION_TIMEOUT, reading).await;
    let body = body.ok().and_then(Result::ok).unwrap_or_default();
    let commit: Value = serde_json::from_slice(&body).unwrap_or_default();
    // Gitea nests it.
    push.clone()
        .with_commit(commit.get("commit").unwrap_or(&commit))
}

/// Returns whether the forge accepts the token, but has no commit with this id.
pub(super) async fn is_no_commit<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    id: &str,
) -> bool {
    let commit = get(jobs, repository, commit_url(repository, id)).await;
    matches!(commit, Err(RequestError::Refused { status, .. }) if status == 404 || status == 422)
        && get(jobs, repository, repository.project_url())
            .await
            .is_ok()
}

/// Returns whether `commit` is in the history of `head`, if the forge says so clearly.
pub(super) async fn contains<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    head: &str,
    commit: &str,
) -> Result<bool, RequestError> {
    let route = match repository.forge {
        Forge::GitHub => format!("compare/{commit}...{head}?per_page=1"),
        Forge::Gitea => format!("compare/{head}...{commit}?files=false&verification=false"),
        Forge::GitLab => format!("repository/merge_base?refs[]={head}&refs[]={commit}"),
    };
    let ask = |route: String| async move {
        let url = format!("{}/{route}", repository.project_url());
        let mut response =
            http::send(jobs, repository, Traffic::Read, |client| client.get(url)).await?;
        let body = http::read_until(&mut response, |it| it.len() >= COMPARISON_BYTES_MAX).await?;
        let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
        interpret(repository.forge, &answer, commit)
            .ok_or_else(|| RequestError::Failed("the forge answered without a comparison".into()))
    };
    // Gitea's comparison is also empty for unrelated histories, and takes no commits in 1.22.
    if repository.forge == Forge::Gitea {
        let brief = "limit=1&stat=false&files=false&verification=false";
        match ask(format!("commits?sha={commit}&not={head}&{brief}")).await {
            Err(RequestError::Refused { status, .. }) if status == 404 => {}
            answer => return answer,
        }
    }
    match ask(route).await {
        Err(RequestError::Refused { message, .. })
            if UNRELATED.iter().any(|it| message.contains(it)) =>
        {
            Ok(false)
        }
        answer => answer,
    }
}

fn interpret(forge: Forge, answer: &Value, commit: &str) -> Option<bool> {
    let base = match forge {
        Forge::GitHub if answer["status"] == "ahead" => return Some(true),
        Forge::GitHub => &answer["merge_base_commit"]["sha"],
        Forge::GitLab => &answer["id"],
        // It has no merge base, but lists the commits that the head lacks.
        Forge::Gitea => {
            let missing = answer.get("commits").unwrap_or(answer).as_array()?;
            return Some(missing.iter().all(|it| it["sha"] != commit));
        }
    };
    let base = base
        .as_str()
        .filter(|it| it.len() == commit.len() && *it != NO_COMMIT)?;
    Some(base.eq_ignore_ascii_case(commit))
}

pub(super) async fn file<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    commit: &str,
    path: &str,
) -> Result<Option<Vec<u8>>, RequestError> {
    let read = || async {
        match get(jobs, repository, file_url(repository, commit, path)).await {
            Err(RequestError::Refused { status, .. }) if status == 404 => Ok(None),
            body => body.map(Some),
        }
    };
    let mut body = read().await?;
    if body.is_none() {
        // A bad token gets 404 too, and so does a fork's commit that has not arrived yet.
        get(jobs, repository, commit_url(repository, commit)).await?;
        body = read().await?;
    }
    Ok(body.map_or(Ok(None), |body| decode(&body, commit))?)
}

async fn get<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    url: String,
) -> Result<Vec<u8>, RequestError> {
    let mut response =
        http::send(jobs, repository, Traffic::Read, |client| client.get(url)).await?;
    Ok(http::read_until(&mut response, |body| body.len() >= BODY_BYTES_MAX).await?)
}

pub(super) fn file_url(repository: &Repository, commit: &str, path: &str) -> String {
    let path = utf8_percent_encode(path, ESCAPED).to_string();
    let route = match repository.forge {
        Forge::GitHub | Forge::Gitea => format!("contents/{}", path.replace("%2F", "/")),
        Forge::GitLab => format!("repository/files/{path}"),
    };
    format!("{}/{route}?ref={commit}", repository.project_url())
}

fn commit_url(repository: &Repository, commit: &str) -> String {
    let project = repository.project_url();
    match repository.forge {
        Forge::GitHub => format!("{project}/git/commits/{commit}"),
        Forge::Gitea => format!("{project}/git/commits/{commit}?stat=false&files=false"),
        Forge::GitLab => format!("{project}/repository/commits/{commit}?stats=false"),
    }
}

/// Returns `None` for a directory, a submodule or an unresolved link. For a file that is too large,
/// only the length of the result counts.
fn decode(body: &[u8], commit: &str) -> Result<Option<Vec<u8>>, String> {
    let entry: Value = serde_json::from_slice(body).unwrap_or_default();
    // Gitea prefers a ref to the commit of the same name. Any pusher could otherwise supply the
    // jobs of a protected branch.
    let page = entry["html_url"].as_str().unwrap_or_default();
    for kind in ["branch", "tag"] {
        if page.contains(&format!("/src/{kind}/{commit}/")) {
            return Err(format!(
                "a {kind} is named like the commit; delete that {kind}"
            ));
        }
    }
    if (body.len() >= BODY_BYTES_MAX && body.starts_with(b"{"))
        || entry["size"].as_u64() > Some(JOBS_FILE_BYTES_MAX as u64)
    {
        return Ok(Some(vec![b' '; JOBS_FILE_BYTES_MAX + 1]));
    }
    if body.starts_with(b"[") || entry["type"].as_str().is_some_and(|kind| kind != "file") {
        return Ok(None);
    }
    let content = entry["content"]
        .as_str()
        .or((entry["size"] == 0).then_some(""));
    content
        .and_then(|content| STANDARD.decode(content.replace(['\r', '\n'], "")).ok())
        .map(Some)
        .ok_or_else(|| "the forge answered without the file".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gitea_lists_the_commits_that_a_head_lacks() {
        for (body, expected) in [
            ("[]", Some(true)),
            (r#"[{"sha": "c"}]"#, Some(false)),
            ("{}", None),
        ] {
            assert_eq!(
                interpret(Forge::Gitea, &body.parse().unwrap(), "c"),
                expected
            );
        }
    }

    #[test]
    fn only_the_file_of_the_commit_counts_as_content() {
        let too_large = Ok(Some(JOBS_FILE_BYTES_MAX + 1));
        let cut = format!(r#"{{"content": "{}"#, "A".repeat(BODY_BYTES_MAX));
        for (body, length) in [
            (
                r#"{"type": "file", "content": "YWJj\nZA==\n"}"#,
                Ok(Some(4)),
            ),
            (
                r#"{"content": "YQ==", "html_url": "/a/b/src/commit/c/f"}"#,
                Ok(Some(1)),
            ),
            (
                r#"{"content": "YQ==", "html_url": "/a/b/src/branch/c/f"}"#,
                Err(()),
            ),
            (r#"{"content": "", "size": 2000000}"#, too_large),
            (cut.as_str(), too_large),
            (r#"{"type": "symlink", "content": null}"#, Ok(None)),
            ("[]", Ok(None)),
            ("<h1>Maintenance</h1>", Err(())),
        ] {
            let file = decode(body.as_bytes(), "c").map_err(drop);
            assert_eq!(
                file.map(|file| file.map(|it| it.len())),
                length,
                "{body:.80}"
            );
        }
    }
}
