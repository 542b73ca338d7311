//! Fetches one commit on the host. The token is only in Git's environment, so the checkout has no
//! trace of it.

use std::{fs, io, path::Path, process::Stdio, time::Duration};

use mvm_job_core::{RepositoryUrl, Source, order::Attempt, read_secret};
use mvm_text::quoted;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
};

use crate::{
    output::print_status,
    sandbox::SandboxError::{self, Host, Invalid},
};

/// The folder of the checkout, in the current directory.
pub(crate) const SOURCE: &str = "source";
/// The pauses in seconds between fetches from a server that is down. The first attempt gives up
/// quickly if another host may retry; later attempts wait for the forge to restart.
const FIRST_PAUSES: &[u64] = &[1, 5];
const LATER_PAUSES: &[u64] = &[5, 15, 40, 60];
const BLOCK_BYTES: u64 = 4096;
/// Git has one exit code for all failures. These parts of its messages mean that the revision is
/// missing.
const NO_REVISION: [&str; 4] = [
    "couldn't find remote ref",
    "not our ref",
    "unadvertised object",
    "invalid refspec",
];
/// These mean that the server is up, but denies access to the repository.
const NO_ACCESS: [&str; 8] = [
    "not exported",
    "could not be found",
    "Repository not found",
    "does not appear to be a git repository",
    "Authentication failed",
    "could not read Username",
    "error: 403",
    "Permission denied (",
];
/// An HTTP 404, which some proxies also send while the forge restarts.
const NOT_FOUND: &str = "' not found";
/// These mean that no host can check the commit out.
const UNUSABLE: [&str; 5] = [
    "does not support shallow",
    "mismatched algorithms",
    "invalid path",
    "File name too long",
    "non-commit",
];
const CREDENTIAL_HELPER: &str =
    r#"!f() { printf 'username=%s\npassword=%s\n' "$SOURCE_USER" "$SOURCE_TOKEN"; }; f"#;

/// The content of [`SOURCE`].
pub(crate) struct Checkout {
    pub(crate) commit: String,
    /// Set if the revision names a branch.
    pub(crate) branch: Option<String>,
}

pub(crate) async fn check_out(
    url: &RepositoryUrl,
    revision: &str,
    source: Option<&Source>,
    attempt: &Attempt,
) -> Result<Checkout, SandboxError> {
    let disk_mib = attempt.size.disk_mib;
    let pauses = if attempt.token.0 > 1 || attempt.losses_max == 1 {
        LATER_PAUSES
    } else {
        FIRST_PAUSES
    };
    fs::create_dir(SOURCE).map_err(git_spawn_error)?;
    succeed(&["init", "--quiet", "--template="]).await?;
    succeed(&["remote", "add", "origin", url.url().as_str()]).await?;
    let mut fetched = fetch(url, revision, source).await;
    for pause in pauses {
        let Err(Host(why)) = &fetched else { break };
        tracing::warn!("{why}; trying again");
        tokio::time::sleep(Duration::from_secs(*pause)).await;
        fetched = fetch(url, revision, source).await;
    }
    fetched?;
    if !fits(disk_mib).await.map_err(git_spawn_error)? {
        return Err(Invalid(format!(
            "the source is larger than the machine's disk of {disk_mib} MiB"
        )));
    }
    succeed(&["checkout", "--quiet", "--detach", "FETCH_HEAD"]).await?;
    let commit = succeed(&["rev-parse", "HEAD"]).await?;
    print_status(&format!("checked out {commit} of {url}"));
    if Path::new(SOURCE).join(".gitmodules").is_file() {
        tracing::warn!("submodules are not checked out");
    }
    Ok(Checkout {
        commit,
        branch: fetched_branch(),
    })
}

async fn fetch(
    url: &RepositoryUrl,
    revision: &str,
    source: Option<&Source>,
) -> Result<(), SandboxError> {
    // One pack is quicker for the guest to unpack than many objects.
    let mut command = git(&[
        "-c",
        "fetch.unpackLimit=1",
        "-c",
        "http.lowSpeedLimit=1",
        "-c",
        "http.lowSpeedTime=120",
    ]);
    if let Some(Source {
        user,
        token_file: Some(file),
        ..
    }) = source
    {
        let token = read_secret(file).map_err(|error| {
            Host(format!(
                "could not read {}: {error}",
                quoted(file.display())
            ))
        })?;
        // Limited to this server, so that the target of a redirect gets no token.
        let helper = format!(
            "credential.{}.helper={CREDENTIAL_HELPER}",
            url.url().origin().ascii_serialization()
        );
        command
            .args(["-c", &helper])
            .env("SOURCE_USER", user.as_deref().unwrap_or("x-access-token"))
            .env("SOURCE_TOKEN", token.trim());
    }
    command.args([
        "fetch",
        "--quiet",
        "--depth=1",
        "--no-tags",
        "--no-auto-gc",
        "--no-recurse-submodules",
        "--",
        "origin",
        revision,
    ]);
    let output = command.output().await.map_err(git_spawn_error)?;
    let stderr = one_line(&output.stderr);
    let has_any = |parts: &[&str]| parts.iter().any(|part| stderr.contains(part));
    let is_configured = source.is_some_and(|source| source.url.identity() == url.identity());
    if output.status.success() {
        Ok(())
    } else if has_any(&NO_REVISION) {
        Err(Invalid(format!(
            "{url} has no branch, tag or full commit id {}",
            quoted(revision)
        )))
    } else if has_any(&NO_ACCESS) || stderr.contains(NOT_FOUND) && !is_configured {
        Err(Invalid(format!(
            "{url} does not exist, or this host has no valid token for it in a [[repository]] or [[machines.source]]: {stderr}"
        )))
    } else if has_any(&["SSL certificate", "certificate verif"]) {
        Err(Host(format!(
            "could not fetch {url}: {stderr}; for a private certificate authority, set GIT_SSL_CAINFO"
        )))
    } else {
        Err(failure(format!("could not fetch {url}: {stderr}")))
    }
}

/// Adds up the files before any is written, since a small pack can describe a huge tree.
async fn fits(disk_mib: u32) -> io::Result<bool> {
    let mut listing = git(&["ls-tree", "-r", "-t", "--long", "FETCH_HEAD"])
        .stdout(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(listing.stdout.take().expect("the output is piped")).lines();
    let mut total = 0;
    while let Some(line) = lines.next_line().await? {
        let bytes = line
            .split_whitespace()
            .nth(3)
            .and_then(|size| size.parse::<u64>().ok());
        total = bytes.unwrap_or(0).max(BLOCK_BYTES).saturating_add(total);
        if total > u64::from(disk_mib) << 20 {
            return Ok(false);
        }
    }
    listing.wait().await.map(|_| true)
}

fn fetched_branch() -> Option<String> {
    let head = fs::read_to_string(Path::new(SOURCE).join(".git/FETCH_HEAD")).ok()?;
    Some(
        head.split_once("\tbranch '")?
            .1
            .split_once("' of ")?
            .0
            .to_owned(),
    )
}

async fn succeed(arguments: &[&str]) -> Result<String, SandboxError> {
    let output = git(arguments).output().await.map_err(git_spawn_error)?;
    if output.status.success() {
        Ok(one_line(&output.stdout))
    } else {
        Err(failure(format!(
            "git {} failed: {}",
            arguments[0],
            one_line(&output.stderr)
        )))
    }
}

/// Builds a Git command that ignores the host's configuration, which could name filters and hooks
/// that a commit would trigger, and credentials that any job could use.
fn git(arguments: &[&str]) -> Command {
    let mut command = Command::new("git");
    command
        .args(arguments)
        .current_dir(SOURCE)
        .kill_on_drop(true)
        .env("HOME", "/nonexistent")
        .env_remove("XDG_CONFIG_HOME");
    command.envs([
        ("GIT_CONFIG_NOSYSTEM", "1"),
        ("GIT_TERMINAL_PROMPT", "0"),
        ("LC_ALL", "C"),
    ]);
    command
}

fn failure(message: String) -> SandboxError {
    if UNUSABLE.iter().any(|part| message.contains(part)) {
        Invalid(message)
    } else {
        Host(message)
    }
}

fn one_line(bytes: &[u8]) -> String {
    Vec::from_iter(String::from_utf8_lossy(bytes).split_whitespace()).join(" ")
}

fn git_spawn_error(error: io::Error) -> SandboxError {
    Host(format!(
        "could not run git, which jobs with a repository need: {error}"
    ))
}
