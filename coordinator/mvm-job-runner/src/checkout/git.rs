//! Runs Git on the host, and separates a job's errors from a server's. The token is only in
//! Git's environment, so the checkout has no trace of it.

use std::{io, path::PathBuf, time::Duration};

use mvm_job_core::{Machines, RepositoryUrl, Source, order::Attempt, read_secret};
use mvm_text::quoted;
use tokio::process::Command;

use crate::sandbox::SandboxError::{self, Host, Invalid};

/// The pauses in seconds between fetches from a server that is down. The first attempt gives up
/// quickly if another host may retry; later attempts wait for the forge to restart.
const FIRST_PAUSES: &[u64] = &[1, 5];
const LATER_PAUSES: &[u64] = &[5, 15, 40, 60];
/// The pauses while a server lacks a commit that its forge has announced. Replicas lag by seconds.
const LAG_PAUSES: &[u64] = &[1, 2, 4, 8, 15, 30];
const LACKS: &str = "has no branch, tag or full commit id";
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
const UNUSABLE: [&str; 6] = [
    "bad name",
    "does not support shallow",
    "mismatched algorithms",
    "invalid path",
    "File name too long",
    "non-commit",
];
const CREDENTIAL_HELPER: &str =
    r#"!f() { printf 'username=%s\npassword=%s\n' "$SOURCE_USER" "$SOURCE_TOKEN"; }; f"#;

/// A repository in a directory of the host, with its origin.
pub(super) struct Repository<'a> {
    pub(super) directory: PathBuf,
    pub(super) url: RepositoryUrl,
    pub(super) host: &'a Machines,
    pub(super) attempt: &'a Attempt,
}

impl Repository<'_> {
    /// Fetches a revision or a refspec, with the history and tags that the job asks for.
    pub(super) async fn fetch(&self, revision: &str) -> Result<(), SandboxError> {
        let options = self.attempt.job.checkout;
        let mut arguments = vec![
            "fetch",
            "--quiet",
            "--no-auto-gc",
            "--no-recurse-submodules",
        ];
        match (options.tags, options.history) {
            (true, _) => arguments.extend(["--update-shallow", "--tags"]),
            (false, true) => arguments.extend(["--update-shallow", "--no-tags"]),
            (false, false) => arguments.extend(["--depth=1", "--no-tags"]),
        }
        let job = &self.attempt.job;
        let is_announced = job.revision.as_deref() == Some(revision)
            && (job.branch.is_some() || job.tag.is_some() || job.fork);
        let pauses = if is_announced { LAG_PAUSES } else { &[] };
        until_present(pauses, || self.request(&arguments, revision))
            .await
            .map(drop)
    }

    /// Runs a command for a revision of the origin, and returns its output. Waits for a server that
    /// is down.
    pub(super) async fn request(
        &self,
        arguments: &[&str],
        revision: &str,
    ) -> Result<String, SandboxError> {
        let pauses = if self.attempt.token.0 > 1 || self.attempt.losses_max == 1 {
            LATER_PAUSES
        } else {
            FIRST_PAUSES
        };
        for pause in pauses {
            match self.request_once(arguments, revision).await {
                Err(Host(why)) => tracing::warn!("{why}; trying again"),
                other => return other,
            }
            tokio::time::sleep(Duration::from_secs(*pause)).await;
        }
        self.request_once(arguments, revision).await
    }

    pub(super) async fn request_once(
        &self,
        arguments: &[&str],
        revision: &str,
    ) -> Result<String, SandboxError> {
        let (url, source) = (&self.url, self.host.source(&self.url));
        // One pack is quicker for the guest to unpack than many objects.
        let mut command = self.git(&[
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
        command.args(arguments).args(["--", "origin", revision]);
        let output = command.output().await.map_err(git_spawn_error)?;
        let stderr = one_line(&output.stderr);
        let has_any = |parts: &[&str]| parts.iter().any(|part| stderr.contains(part));
        let is_configured = source.is_some_and(|source| source.url.identity() == url.identity());
        if output.status.success() {
            Ok(text(&output.stdout))
        } else if has_any(&NO_REVISION) {
            Err(Invalid(format!("{url} {LACKS} {}", quoted(revision))))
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

    /// Runs a local command, and returns its output.
    pub(super) async fn succeed(&self, arguments: &[&str]) -> Result<String, SandboxError> {
        let output = self
            .git(arguments)
            .output()
            .await
            .map_err(git_spawn_error)?;
        if output.status.success() {
            Ok(text(&output.stdout))
        } else {
            Err(failure(format!(
                "git {} failed: {}",
                arguments[0],
                one_line(&output.stderr)
            )))
        }
    }

    /// Builds a Git command that ignores the host's configuration, which could name filters and
    /// hooks that a commit would trigger, and credentials that any job could use.
    pub(super) fn git(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("git");
        command
            .args(arguments)
            .current_dir(&self.directory)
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
}

/// Repeats a request after each pause, while the server lacks its revision.
async fn until_present<F: Future<Output = Result<String, SandboxError>>>(
    pauses: &[u64],
    mut request: impl FnMut() -> F,
) -> F::Output {
    for pause in pauses {
        match request().await {
            Err(Invalid(why)) if why.contains(LACKS) => tracing::warn!("{why}; waiting for it"),
            other => return other,
        }
        tokio::time::sleep(Duration::from_secs(*pause)).await;
    }
    request().await
}

fn failure(message: String) -> SandboxError {
    if UNUSABLE.iter().any(|part| message.contains(part)) {
        Invalid(message)
    } else {
        Host(message)
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes.trim_ascii_end()).into_owned()
}

fn one_line(bytes: &[u8]) -> String {
    Vec::from_iter(String::from_utf8_lossy(bytes).split_whitespace()).join(" ")
}

pub(super) fn git_spawn_error(error: io::Error) -> SandboxError {
    Host(format!(
        "could not run git, which jobs with a repository need: {error}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_missing_commit_is_awaited_and_not_for_ever() {
        for (why, failures, expected) in [(LACKS, 2, true), (LACKS, 3, false), ("403", 1, false)] {
            let mut errors = (0..failures).map(|_| Invalid(why.into()));
            let request = || std::future::ready(errors.next().map_or(Ok(String::new()), Err));
            assert_eq!(until_present(&[0, 0], request).await.is_ok(), expected);
        }
    }
}
