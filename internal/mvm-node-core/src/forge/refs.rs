//! Asks a forge for the head of a branch, with Git's HTTP protocol, which all forges share.

use super::http;
use crate::repository::{Repository, secret};

/// The list has every ref of the repository, with the branches near its start.
const LIST_BYTES_MAX: usize = 16 << 20;
const COMMIT_DIGITS: usize = 40;
const LIST_START: &[u8] = b"001e# service=git-upload-pack";

/// Returns nothing if the branch is gone.
pub(super) async fn head(repository: &Repository, branch: &str) -> Result<Option<String>, String> {
    let failed =
        |cause: &str| format!("could not list the branches of {}: {cause}", repository.url);
    let list = list(repository).await.map_err(|cause| failed(&cause))?;
    // A line is `LENGTH COMMIT NAME`, without the first space. The first one continues after a NUL.
    let name = format!(" refs/heads/{branch}");
    let commit = |line: &str| {
        let start = line.strip_suffix(&name)?;
        start
            .get(start.len().checked_sub(COMMIT_DIGITS)?..)
            .map(str::to_owned)
    };
    match String::from_utf8_lossy(&list)
        .split(['\n', '\0'])
        .find_map(commit)
    {
        None if !list.ends_with(b"\n0000") => {
            Err(failed("the list is incomplete, or exceeds 16 MiB"))
        }
        found => Ok(found),
    }
}

async fn list(repository: &Repository) -> Result<Vec<u8>, String> {
    let failed = |error| http::describe(&error);
    let token = secret("token_file", &repository.token_file)?;
    let url = format!(
        "{}/{}.git/info/refs?service=git-upload-pack",
        repository.forge_url, repository.path
    );
    let request = http::client()
        .map_err(failed)?
        .get(url)
        .basic_auth("x-access-token", Some(token.trim()));
    let mut response = request.send().await.map_err(failed)?;
    let mut list = Vec::new();
    while list.len() < LIST_BYTES_MAX
        && let Some(chunk) = response.chunk().await.map_err(failed)?
    {
        list.extend(chunk);
    }
    match list.starts_with(LIST_START) {
        true => Ok(list),
        false => Err(format!(
            "the forge answered {}, without a list",
            response.status()
        )),
    }
}
