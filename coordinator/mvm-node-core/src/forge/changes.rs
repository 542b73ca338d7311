//! Reads the paths that differ between two commits. Each forge cuts long lists in its own way, and
//! a list that may be cut is an error.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{
    Jobs,
    contents::COMPARISON_BYTES_MAX,
    http::{self, RequestError},
    rate_limit::Traffic,
};
use crate::{
    repository::{Forge, Repository},
    store::Store,
};

/// GitHub lists no more, and does not say that it has left some out.
const GITHUB_FILES_MAX: usize = 300;

/// Returns at least the paths that `head` has changed since its merge base with `base`.
pub(super) async fn paths<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    base: &str,
    head: &str,
) -> Result<Vec<String>, RequestError> {
    let route = match repository.forge {
        Forge::GitHub => format!("compare/{base}...{head}?per_page=1"),
        Forge::Gitea => format!("compare/{base}...{head}?verification=false"),
        Forge::GitLab => format!("repository/compare?from={base}&to={head}"),
    };
    let url = format!("{}/{route}", repository.project_url());
    let mut response =
        http::send(jobs, repository, Traffic::Read, |client| client.get(url)).await?;
    let body = http::read_until(&mut response, |it| it.len() >= COMPARISON_BYTES_MAX).await?;
    let answer = serde_json::from_slice(&body).unwrap_or_default();
    interpret(repository.forge, &answer, head)
        .ok_or_else(|| RequestError::Failed("the forge's list of changes may be incomplete".into()))
}

fn interpret(forge: Forge, answer: &Value, head: &str) -> Option<Vec<String>> {
    let (files, [new, old]) = match forge {
        Forge::GitHub => {
            let files = answer["files"].as_array();
            let files = files.filter(|it| it.len() < GITHUB_FILES_MAX)?;
            (Vec::from_iter(files), ["filename", "previous_filename"])
        }
        Forge::GitLab => {
            let files = answer["diffs"].as_array();
            let files = files.filter(|_| answer["compare_timeout"] == false)?;
            (Vec::from_iter(files), ["new_path", "old_path"])
        }
        Forge::Gitea => (files_of_commits(answer, head)?, ["filename", ""]),
    };
    let mut paths = BTreeSet::new();
    for file in files {
        paths.insert(file[new].as_str()?);
        paths.extend(file[old].as_str());
    }
    Some(paths.into_iter().map(String::from).collect())
}

/// Gitea lists the changes of each commit against its first parent. So a merge of an unlisted
/// commit may have undone changes that are in no list.
fn files_of_commits<'a>(answer: &'a Value, head: &str) -> Option<Vec<&'a Value>> {
    let commits = answer["commits"].as_array()?;
    let listed = BTreeSet::from_iter(commits.iter().filter_map(|it| it["sha"].as_str()));
    let mut files = Vec::new();
    for commit in commits {
        for merged in commit["parents"].as_array()?.get(1..)? {
            listed.get(merged["sha"].as_str()?)?;
        }
        files.extend(commit["files"].as_array()?);
    }
    (listed.contains(head) && answer["total_commits"] == listed.len()).then_some(files)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_list_that_is_certainly_whole_counts() {
        let renamed = json!({"filename": "b", "previous_filename": "a"});
        let moved = json!([{"new_path": "b", "old_path": "a"}]);
        let commit = |sha: &str, parents: &[&str], file: &str| {
            let parents = Vec::from_iter(parents.iter().map(|it| json!({"sha": it})));
            json!({"sha": sha, "parents": parents, "files": [{"filename": file}]})
        };
        let gitea = |merged: &str, total: u32| {
            let commits = [commit("h", &["0", merged], "b"), commit("1", &["0"], "a")];
            json!({"commits": commits, "total_commits": total})
        };
        for (forge, answer, is_whole) in [
            (Forge::GitHub, json!({"files": [renamed]}), true),
            (Forge::GitHub, json!({"files": vec![renamed; 300]}), false),
            (Forge::GitHub, Value::Null, false),
            (
                Forge::GitLab,
                json!({"diffs": moved, "compare_timeout": false}),
                true,
            ),
            (
                Forge::GitLab,
                json!({"diffs": moved, "compare_timeout": true}),
                false,
            ),
            (Forge::Gitea, gitea("1", 2), true),
            (Forge::Gitea, gitea("1", 3), false),
            (Forge::Gitea, gitea("elsewhere", 2), false),
            (
                Forge::Gitea,
                json!({"commits": [], "total_commits": 0}),
                false,
            ),
        ] {
            let expected = is_whole.then(|| vec!["a".to_owned(), "b".to_owned()]);
            assert_eq!(interpret(forge, &answer, "h"), expected, "{answer}");
        }
    }
}
