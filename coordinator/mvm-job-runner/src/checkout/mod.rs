//! Checks out a job's commit on the host, so that its machine needs no credentials.

mod git;
mod lfs;
mod submodules;

use std::{fs, process::Stdio};

use mvm_job_core::{Machines, RepositoryUrl, order::Attempt};
use mvm_text::quoted;
use tokio::io::{AsyncBufReadExt as _, BufReader};

pub(crate) use self::lfs::refuse_pointers;
use self::{
    git::{Repository, git_spawn_error},
    submodules::{Gitlink, SUBMODULES_MAX},
};
use crate::{
    output::print_status,
    sandbox::SandboxError::{self, Invalid},
};

/// The directory of the checkout, in the current directory.
pub(crate) const SOURCE: &str = "source";
const BLOCK_BYTES: u64 = 4096;

/// The content of [`SOURCE`].
pub(crate) struct Checkout {
    pub(crate) commit: String,
    pub(crate) branch: Option<String>,
    pub(crate) tag: Option<String>,
    pub(crate) cache_scope: CacheScope,
    /// Whether some LFS files are only pointers.
    pub(crate) lacks_lfs: bool,
}

/// The caches that a job may replace. Any job may read those of the default branch.
pub(crate) enum CacheScope {
    DefaultBranch,
    Branch(String),
    ReadOnly,
}

/// The totals of a checkout and its submodules.
#[derive(Default)]
struct Usage {
    bytes: u64,
    submodules: usize,
    lacks_lfs: bool,
}

pub(crate) async fn check_out(
    url: &RepositoryUrl,
    host: &Machines,
    attempt: &Attempt,
) -> Result<Checkout, SandboxError> {
    let job = &attempt.job;
    let repository = Repository {
        directory: SOURCE.into(),
        url: url.clone(),
        host,
        attempt,
    };
    fs::create_dir(SOURCE).map_err(git_spawn_error)?;
    let mut usage = Usage::default();
    let (commit, gitlinks) = repository.check_out(revision(attempt), &mut usage).await?;
    let branch = job.branch.clone().or_else(|| repository.fetched("branch"));
    let tag = job.tag.clone().or_else(|| repository.fetched("tag"));
    if let Some(tag) = &tag {
        repository.add_tag(tag, &commit).await?;
    }
    if let Some(base) = &job.base {
        let refspec = format!("+refs/heads/{base}:refs/remotes/origin/{base}");
        repository.fetch(&refspec).await?;
    }
    let cache_scope = if job.caches.is_empty() || job.fork || tag.is_some() {
        CacheScope::ReadOnly
    } else {
        repository.cache_scope(branch.as_deref(), &commit).await?
    };
    if !job.checkout.submodules && repository.directory.join(".gitmodules").is_file() {
        tracing::warn!("submodules are not checked out; the job's `checkout` can ask for them");
    }
    submodules::check_out(&repository, gitlinks, &mut usage).await?;
    if usage.lacks_lfs && attempt.is_deployment {
        return Err(Invalid(
            "LFS files are missing; fix the cause in the log, or list them as lfs.fetchexclude in \
             .lfsconfig"
                .into(),
        ));
    }
    Ok(Checkout {
        commit,
        branch,
        tag,
        cache_scope,
        lacks_lfs: usage.lacks_lfs,
    })
}

fn revision(attempt: &Attempt) -> &str {
    attempt.job.revision.as_deref().unwrap_or("HEAD")
}

impl Repository<'_> {
    /// Fills the empty directory. Returns the commit, and its submodules if the job asks for them.
    async fn check_out(
        &self,
        revision: &str,
        usage: &mut Usage,
    ) -> Result<(String, Vec<Gitlink>), SandboxError> {
        self.succeed(&["init", "--quiet", "--template="]).await?;
        self.succeed(&["remote", "add", "origin", self.url.url().as_str()])
            .await?;
        self.fetch(revision).await?;
        let gitlinks = self.measure(usage).await?;
        // A tag may be called FETCH_HEAD or HEAD too, but Git prefers its own files.
        self.succeed(&["checkout", "--quiet", "--detach", "FETCH_HEAD"])
            .await?;
        let commit = self.succeed(&["rev-parse", "HEAD"]).await?;
        print_status(&format!("checked out {commit} of {}", self.url));
        self.fetch_lfs("git-lfs", usage).await?;
        Ok((commit, gitlinks))
    }

    /// Adds up the files before any is written, since a small pack can describe a huge tree.
    async fn measure(&self, usage: &mut Usage) -> Result<Vec<Gitlink>, SandboxError> {
        let mut listing = self
            .git(&["ls-tree", "-r", "-t", "-z", "--long", "FETCH_HEAD"])
            .stdout(Stdio::piped())
            .spawn()
            .map_err(git_spawn_error)?;
        let output = listing.stdout.take().expect("the output is piped");
        let (mut entries, mut gitlinks) = (BufReader::new(output).split(0), Vec::new());
        let disk_mib = self.attempt.size.disk_mib;
        while let Some(entry) = entries.next_segment().await.map_err(git_spawn_error)? {
            let entry = String::from_utf8_lossy(&entry);
            let (fields, path) = entry.split_once('\t').unwrap_or_default();
            let [_mode, kind, id, size] = Vec::from_iter(fields.split_whitespace())[..] else {
                continue;
            };
            let bytes = size.parse::<u64>().unwrap_or(0).max(BLOCK_BYTES);
            usage.bytes = usage.bytes.saturating_add(bytes);
            if usage.bytes > u64::from(disk_mib) << 20 {
                return Err(Invalid(format!(
                    "the source is larger than the machine's disk of {disk_mib} MiB"
                )));
            }
            if kind == "commit" && self.attempt.job.checkout.submodules {
                usage.submodules += 1;
                if usage.submodules > SUBMODULES_MAX {
                    return Err(Invalid(format!(
                        "a checkout has at most {SUBMODULES_MAX} submodules"
                    )));
                }
                gitlinks.push(Gitlink {
                    path: path.to_owned(),
                    commit: id.to_owned(),
                });
            }
        }
        listing.wait().await.map_err(git_spawn_error)?;
        Ok(gitlinks)
    }

    /// Returns the name of the revision that was fetched last, if it is of this kind.
    fn fetched(&self, kind: &str) -> Option<String> {
        let heads = fs::read(self.directory.join(".git/FETCH_HEAD")).ok()?;
        let heads = String::from_utf8_lossy(&heads);
        let (_, rest) = heads.lines().next()?.split_once(&format!("\t{kind} '"))?;
        Some(rest.split_once("' of ")?.0.to_owned())
    }

    /// Makes the job's tag name its commit, with the annotation unless the tag has changed since.
    async fn add_tag(&self, tag: &str, commit: &str) -> Result<(), SandboxError> {
        let name = format!("refs/tags/{tag}");
        match self.fetch(&format!("+{name}:{name}")).await {
            Ok(()) | Err(Invalid(_)) => {}
            Err(error) => return Err(error),
        }
        let target = self
            .succeed(&["rev-parse", "--verify", &format!("{name}^0")])
            .await;
        if !target.is_ok_and(|target| target == commit) {
            tracing::warn!(
                "the tag {} was moved or deleted; in this checkout it names {commit}",
                quoted(tag)
            );
            self.succeed(&["update-ref", &name, commit]).await?;
        }
        Ok(())
    }

    async fn cache_scope(
        &self,
        branch: Option<&str>,
        commit: &str,
    ) -> Result<CacheScope, SandboxError> {
        if branch.is_none() && revision(self.attempt) == "HEAD" {
            return Ok(CacheScope::DefaultBranch);
        }
        let refs = self.request(&["ls-remote", "--symref"], "HEAD").await?;
        let is_head = |value: &str| {
            refs.lines()
                .any(|line| line.strip_suffix("\tHEAD") == Some(value))
        };
        Ok(match branch {
            Some(name) if is_head(&format!("ref: refs/heads/{name}")) => CacheScope::DefaultBranch,
            Some(name) => CacheScope::Branch(name.to_owned()),
            None if is_head(commit) => CacheScope::DefaultBranch,
            None => CacheScope::ReadOnly,
        })
    }
}
