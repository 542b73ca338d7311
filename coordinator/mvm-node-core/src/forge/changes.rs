//! Reads the paths that differ between two commits. Each forge cuts long lists in its own way, and
//! a list that may be cut is an error. So is a changed submodule, whose files no forge lists.

use std::collections::{BTreeMap, BTreeSet};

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
/// Each takes two requests.
const GITEA_DIRECTORIES_MAX: usize = 100;
const SUBMODULE_MODE: &str = "160000";

/// Returns at least the paths that `head` has changed since its merge base with `base`.
pub(super) async fn paths<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    base: &str,
    head: &str,
) -> Result<Vec<String>, RequestError> {
    let get = |route| get(jobs, repository, route);
    let paths = read(repository.forge, base, head, get).await?;
    Ok(Vec::from_iter(paths.ok_or_else(incomplete)?))
}

/// Reads a long list below the repository's address. One that exceeds the limit gives null.
pub(super) async fn get<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    route: String,
) -> Result<Value, RequestError> {
    let url = format!("{}/{route}", repository.project_url());
    let mut response =
        http::send(jobs, repository, Traffic::Read, |client| client.get(url)).await?;
    let body = http::read_until(&mut response, |it| it.len() >= COMPARISON_BYTES_MAX).await?;
    Ok(serde_json::from_slice(&body).unwrap_or_default())
}

fn incomplete() -> RequestError {
    RequestError::Failed("the forge's list of changes may be incomplete".into())
}

async fn read<F: Future<Output = Result<Value, RequestError>>>(
    forge: Forge,
    base: &str,
    head: &str,
    get: impl Fn(String) -> F,
) -> Result<Option<BTreeSet<String>>, RequestError> {
    Ok(match forge {
        Forge::GitHub => {
            let answer = get(format!("compare/{base}...{head}?per_page=1")).await?;
            let files = answer["files"].as_array();
            let files = files.filter(|it| it.len() < GITHUB_FILES_MAX);
            files.and_then(|it| names(it, "filename", "previous_filename"))
        }
        Forge::GitLab => {
            let answer = get(format!("repository/compare?from={base}&to={head}")).await?;
            let files = answer["diffs"].as_array();
            let files = files.filter(|_| answer["compare_timeout"] == false);
            files.and_then(|it| names(it, "new_path", "old_path"))
        }
        // Its lists of files omit changes of type, and those that a merge has undone.
        Forge::Gitea => {
            let route = format!("compare/{base}...{head}?verification=false&files=false");
            match starts(&get(route).await?, base, head) {
                Some(starts) => compare_trees(starts, head, get).await?,
                None => None,
            }
        }
    })
}

fn names(files: &[Value], new: &str, old: &str) -> Option<BTreeSet<String>> {
    let mut paths = BTreeSet::new();
    for file in files {
        let patch = file["patch"].as_str().unwrap_or_default();
        if patch.contains("Subproject commit ")
            || ["a_mode", "b_mode"]
                .iter()
                .any(|it| file[it] == SUBMODULE_MODE)
        {
            return None;
        }
        paths.insert(file[new].as_str()?.to_owned());
        paths.extend(file[old].as_str().map(String::from));
    }
    Some(paths)
}

/// Returns commits among which the merge base is: the parents that a comparison does not list.
fn starts(comparison: &Value, base: &str, head: &str) -> Option<Vec<String>> {
    let commits = comparison["commits"].as_array()?;
    let listed = BTreeSet::from_iter(commits.iter().filter_map(|it| it["sha"].as_str()));
    let mut starts = BTreeSet::new();
    for commit in commits {
        for parent in commit["parents"].as_array()? {
            starts.extend(Some(parent["sha"].as_str()?).filter(|it| !listed.contains(it)));
        }
    }
    if starts.contains(base) {
        starts = [base].into();
    }
    (listed.contains(head) && comparison["total_commits"] == listed.len() && !starts.is_empty())
        .then(|| starts.into_iter().map(String::from).collect())
}

/// Returns the files in which `head` differs from one of the commits.
async fn compare_trees<F: Future<Output = Result<Value, RequestError>>>(
    commits: Vec<String>,
    head: &str,
    get: impl Fn(String) -> F,
) -> Result<Option<BTreeSet<String>>, RequestError> {
    let roots = |commit| (String::new(), [Some(commit), Some(head.to_owned())]);
    let (mut open, mut paths) = (
        Vec::from_iter(commits.into_iter().map(roots)),
        BTreeSet::new(),
    );
    for _ in 0..=GITEA_DIRECTORIES_MAX {
        let Some((directory, trees)) = open.pop() else {
            return Ok(Some(paths));
        };
        let mut sides = [BTreeSet::new(), BTreeSet::new()];
        for (side, tree) in sides.iter_mut().zip(trees) {
            if let Some(tree) = tree {
                *side = entries(&get(format!("git/trees/{tree}")).await?).ok_or_else(incomplete)?;
            }
        }
        let mut below = BTreeMap::<_, [Option<String>; 2]>::new();
        for side in [0, 1] {
            for [name, kind, _, id] in sides[side].difference(&sides[1 - side]) {
                let path = format!("{directory}{name}");
                match kind.as_str() {
                    "tree" => below.entry(path + "/").or_default()[side] = Some(id.clone()),
                    "blob" => drop(paths.insert(path)),
                    _ => return Ok(None),
                }
            }
        }
        open.extend(below);
    }
    Ok(None)
}

fn entries(tree: &Value) -> Option<BTreeSet<[String; 4]>> {
    let all = tree["tree"]
        .as_array()
        .filter(|_| tree["truncated"] == false)?;
    let entry = |it: &Value| {
        let field = |name: &str| it[name].as_str().map(String::from);
        Some([
            field("path")?,
            field("type")?,
            field("mode")?,
            field("sha")?,
        ])
    };
    all.iter().map(entry).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A name's capital letter stands for a directory, and `m` for a submodule.
    fn tree(id: &str) -> Value {
        let entries = match id {
            "base" => "a1 b1 D1 m1",
            "older" => "a1 b0 D1 m1",
            "head" => "a1 b1 D2 m1",
            "bumped" => "a1 b1 D1 m2",
            "D1" => "x1 y1",
            "D2" => "x2 y1 E1",
            _ => "z1",
        };
        let entry = |sha: &str| {
            let kind = match &sha[..1] {
                "m" => "commit",
                "D" | "E" => "tree",
                _ => "blob",
            };
            json!({"path": sha[..1], "type": kind, "mode": "", "sha": sha})
        };
        json!({"tree": Vec::from_iter(entries.split(' ').map(entry)), "truncated": id == "cut"})
    }

    #[tokio::test]
    async fn only_a_list_that_is_certainly_whole_counts() {
        let renamed = json!({"filename": "b", "previous_filename": "a"});
        let bumped = json!({"filename": "m", "patch": "-Subproject commit 1"});
        let gitlab = |mode: &str, is_late: bool| {
            let moved = json!({"new_path": "b", "old_path": "a", "b_mode": mode});
            json!({"diffs": [moved], "compare_timeout": is_late})
        };
        let gitea = |parents: &[&str], total: u32| {
            let parents = Vec::from_iter(parents.iter().map(|it| json!({"sha": it})));
            json!({"commits": [{"sha": "head", "parents": parents}], "total_commits": total})
        };
        for (forge, answer, expected) in [
            (Forge::GitHub, json!({"files": [renamed]}), "a b"),
            (Forge::GitHub, json!({"files": vec![renamed; 300]}), "?"),
            (Forge::GitHub, json!({"files": [bumped]}), "?"),
            (Forge::GitHub, Value::Null, "?"),
            (Forge::GitLab, gitlab("100644", false), "a b"),
            (Forge::GitLab, gitlab("100644", true), "?"),
            (Forge::GitLab, gitlab(SUBMODULE_MODE, false), "?"),
            (Forge::Gitea, gitea(&["older", "base"], 1), "D/E/z D/x"),
            (Forge::Gitea, gitea(&["older"], 1), "D/E/z D/x b"),
            (Forge::Gitea, gitea(&["base"], 2), "?"),
            (Forge::Gitea, gitea(&["bumped"], 1), "?"),
            (Forge::Gitea, gitea(&["cut"], 1), "?"),
            (Forge::Gitea, gitea(&[], 1), "?"),
        ] {
            let get = |route: String| {
                let id = route.strip_prefix("git/trees/");
                std::future::ready(Ok(id.map_or_else(|| answer.clone(), tree)))
            };
            let paths = read(forge, "base", "head", get).await.ok().flatten();
            let paths = paths.map_or("?".into(), |it| Vec::from_iter(it).join(" "));
            assert_eq!(paths, expected, "{answer}");
        }
    }
}
