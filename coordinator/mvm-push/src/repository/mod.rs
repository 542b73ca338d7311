//! `[[repository]]` in a node's configuration, and the jobs that a push to it gets.
//!
//! ```text
//!  [[repository.job]], [[repository.allow]] ─▶ Policy ───┐
//!  the pushed commit's job file ─────────────▶ JobsFile ─┴─▶ PlannedJob* ─▶ JobSpec
//! ```
//!
//! The caller fetches the file, and reads the secrets.

mod file;
mod job;
mod job_list;
mod paths;
mod pattern;
mod plan;
mod policy;
mod push;
mod reference;
mod service;
#[cfg(test)]
mod tests;
mod trigger;
mod trust;
mod warnings;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use mvm_job_core::{Machines, RepositoryUrl, Source};
use mvm_queue_core::{JobSpec, RawJobSpec, is_reserved_key};
use mvm_text::{listed, quoted};
use serde::Deserialize;
use url::Url;

pub use self::{
    file::{JOBS_FILE_BYTES_MAX, JobsFile},
    plan::PlannedJob,
    policy::Policy,
    push::{Base, Push, TASK_KIND},
    reference::{Commit, Ref},
    trigger::Trigger,
    trust::admits,
};
use self::{
    job::{JobSettings, Secrets},
    pattern::Match,
    plan::complete,
    policy::Grant,
};

/// Git's commit id for a ref that does not exist.
pub const NO_COMMIT: &str = "0000000000000000000000000000000000000000";
/// The limit of a ref's name.
pub const BRANCH_BYTES_MAX: usize = 1024;
/// Forges publish a site from these, which usually share no history with the code.
const SITE_BRANCHES: [&str; 2] = ["gh-pages", "pages"];
const POLL_INTERVAL: Duration = Duration::from_mins(1);

/// Reads the secret in a file.
pub type ReadSecret<'a> = &'a dyn Fn(&Path) -> io::Result<String>;

/// The software of a forge.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "lowercase")]
pub enum Forge {
    /// GitHub, or GitHub Enterprise.
    GitHub,
    /// Gitea or Forgejo.
    #[serde(alias = "forgejo")]
    Gitea,
    /// GitLab.
    GitLab,
}

/// The table as it is written.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct RepositorySettings {
    url: RepositoryUrl,
    forge: Forge,
    forge_url: Option<RepositoryUrl>,
    api_url: Option<RepositoryUrl>,
    poll_interval: Option<String>,
    webhook_secret_file: PathBuf,
    token_file: PathBuf,
    jobs_file: Option<String>,
    branches_without_jobs_file: Option<Vec<String>>,
    #[serde(default, rename = "allow")]
    grants: Vec<Grant>,
    #[serde(default, rename = "job")]
    jobs: Vec<JobSettings>,
}

impl RepositorySettings {
    /// Returns the paths of its secrets, except for those of its jobs.
    pub fn secret_files_mut(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let granted = self
            .grants
            .iter_mut()
            .flat_map(|it| it.secrets.values_mut());
        granted.chain([&mut self.webhook_secret_file, &mut self.token_file])
    }

    fn digests(mut self) -> [(&'static str, String); 2] {
        self.secret_files_mut().for_each(|it| *it = PathBuf::new());
        self.job_secrets_mut().for_each(String::clear);
        let digest = |text: String| blake3::hash(text.as_bytes()).to_hex()[..12].to_owned();
        let grants = (self.grants, self.branches_without_jobs_file);
        [
            ("jobs", digest(format!("{:?}", self.jobs))),
            ("grants", digest(format!("{grants:?}"))),
        ]
    }

    /// Returns the paths of its jobs' secrets.
    pub fn job_secrets_mut(&mut self) -> impl Iterator<Item = &mut String> {
        let all = self.jobs.iter_mut().flat_map(|job| {
            let services = job.services.values_mut().map(|it| &mut it.secrets);
            services.chain([&mut job.secrets])
        });
        let tables = all.filter_map(|secrets| match secrets {
            Some(Secrets::Variables(paths)) => Some(paths),
            Some(Secrets::Names(_)) | None => None,
        });
        tables.flat_map(BTreeMap::values_mut)
    }
}

/// A repository whose pushes run jobs.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Repository {
    /// The address that it is fetched from.
    pub url: RepositoryUrl,
    /// The software that hosts it.
    pub forge: Forge,
    /// The forge's home page, without a final slash.
    pub forge_url: String,
    /// The root of the forge's API, without a final slash.
    pub api_url: String,
    /// Zero if the forge is not polled.
    pub poll_interval: Duration,
    /// `OWNER/NAME`, with subgroups on GitLab.
    pub path: String,
    /// The cluster's pages, without a final slash.
    pub public_url: String,
    /// The file with the secret that authenticates webhooks.
    pub webhook_secret_file: PathBuf,
    /// The file with the token for the forge's API and for Git.
    pub token_file: PathBuf,
    /// The job file's path in each commit, which also names the status of its errors.
    pub jobs_file: Option<String>,
    branches_without_jobs_file: Vec<String>,
    policy: Policy,
    digests: [(&'static str, String); 2],
}

impl Repository {
    /// Checks the tables of a configuration, and that their files can be read.
    ///
    /// # Errors
    ///
    /// The first mistake, with the repository's URL.
    pub fn all(
        settings: Vec<RepositorySettings>,
        public_url: Option<&str>,
        read: ReadSecret<'_>,
    ) -> Result<Vec<Self>, String> {
        let mut all: Vec<Self> = Vec::new();
        let policies = Vec::from_iter(settings.iter().map(|it| Policy::new(it, &settings)));
        for (settings, policy) in settings.into_iter().zip(policies) {
            let url = settings.url.clone();
            if Self::find(&all, &url).is_ok() {
                return Err(format!("{url} is listed twice"));
            }
            all.push(
                policy
                    .and_then(|policy| Self::new(settings, policy, public_url, read))
                    .map_err(|problem| format!("{url}: {problem}"))?,
            );
        }
        Ok(all)
    }

    fn new(
        settings: RepositorySettings,
        policy: Policy,
        public_url: Option<&str>,
        read: ReadSecret<'_>,
    ) -> Result<Self, String> {
        let public_url = public_url
            .filter(|url| Url::parse(url).is_ok_and(|url| is_http(&url) && url.path() == "/"));
        let public_url = public_url.ok_or("statuses need a link: set public_url = \"https://HOST[:PORT]\" before the file's first table")?;
        let forge_url = match &settings.forge_url {
            Some(url) => url.identity().to_owned(),
            None => settings.url.url().origin().ascii_serialization(),
        };
        let path = settings
            .url
            .identity()
            .strip_prefix(&format!("{forge_url}/"));
        let is_whole = |path: &&str| match path.matches('/').count() {
            0 => false,
            1 => true,
            _ => settings.forge == Forge::GitLab,
        };
        let path = path
            .filter(is_whole)
            .filter(|_| is_http(settings.url.url()));
        let path = path.ok_or("the url must be http(s)://HOST/OWNER/NAME; set forge_url if the forge's own URL has a path")?;
        secret("webhook_secret_file", &settings.webhook_secret_file, read)?;
        secret("token_file", &settings.token_file, read)?;
        let api_url = match &settings.api_url {
            Some(url) if is_http(url.url()) => url.identity().to_owned(),
            Some(_) => return Err("api_url must be http(s)://HOST[/PATH]".into()),
            None => default_api_url(settings.forge, &forge_url),
        };
        let poll_interval = settings
            .poll_interval
            .as_deref()
            .map_or(Ok(POLL_INTERVAL), mvm_text::duration::parse)
            .map_err(|error| format!("poll_interval: {error}"))?;
        let digests = settings.clone().digests();
        let exempt = settings
            .branches_without_jobs_file
            .unwrap_or_else(|| SITE_BRANCHES.map(String::from).into());
        let problem = pattern::check(&exempt, &[])
            .err()
            .map(|(_, problem)| problem);
        if let Some(problem) = problem.or_else(|| exempt.iter().find_map(|it| pattern::mistake(it)))
        {
            return Err(format!("branches_without_jobs_file: {problem}"));
        }
        policy.check_secrets(read)?;
        Ok(Self {
            api_url,
            poll_interval,
            path: path.to_owned(),
            public_url: public_url.trim_end_matches('/').to_owned(),
            forge_url,
            url: settings.url,
            forge: settings.forge,
            webhook_secret_file: settings.webhook_secret_file,
            token_file: settings.token_file,
            jobs_file: settings.jobs_file,
            branches_without_jobs_file: exempt,
            policy,
            digests,
        })
    }

    /// Returns a warning for each job that a host with these settings and labels cannot run.
    /// Another host may be able to.
    pub fn warnings(&self, machines: &Machines, labels: &[String]) -> Vec<String> {
        let check = |job: &JobSettings| {
            let payload = job.payload(&Commit {
                repository: self.url.clone(),
                ..Commit::example(Ref::Branch("main".into()))
            })?;
            machines
                .size(&job.labels(false))
                .map_err(|problem| format!("will wait for another host: {problem}"))?;
            if job
                .own_labels(false)
                .iter()
                .all(|label| labels.contains(label))
            {
                machines
                    .permit(&payload)
                    .map_err(|problem| format!("will fail here: {problem}"))
            } else {
                Ok(())
            }
        };
        let warning = |job: &JobSettings| {
            Some(format!(
                "job {} of {} {}",
                quoted(&job.name),
                self.url,
                check(job).err()?
            ))
        };
        self.policy.jobs.iter().filter_map(warning).collect()
    }

    /// Returns a hash of its jobs and of its grants, without the paths of secrets.
    pub fn digests(&self) -> [(&'static str, String); 2] {
        self.digests.clone()
    }

    /// Returns its jobs and permissions.
    pub const fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Returns the repository with this URL.
    ///
    /// # Errors
    ///
    /// If none has it.
    pub fn find<'a>(all: &'a [Self], url: &RepositoryUrl) -> Result<&'a Self, String> {
        let found = all
            .iter()
            .find(|repository| repository.url.identity() == url.identity());
        found.ok_or_else(|| {
            format!("this node has no [[repository]] for {url}; all nodes need the same ones")
        })
    }

    /// Lets the node's own worker fetch it.
    pub fn source(&self) -> Source {
        Source {
            url: self.url.clone(),
            user: None,
            token_file: Some(self.token_file.clone()),
        }
    }

    /// Returns the repository's address in the forge's API.
    pub fn project_url(&self) -> String {
        let Self { api_url, path, .. } = self;
        match self.forge {
            Forge::GitHub | Forge::Gitea => format!("{api_url}/repos/{path}"),
            Forge::GitLab => format!("{api_url}/projects/{}", path.replace('/', "%2F")),
        }
    }

    /// Returns false if the push has no jobs, whatever its commit contains.
    pub fn may_have_jobs(&self, push: &Push) -> bool {
        self.jobs_file.is_some() || !self.plan(push, None).is_empty()
    }

    /// Returns whether any tag may have jobs.
    pub fn uses_tags(&self) -> bool {
        self.jobs_file.is_some() || self.policy.jobs.iter().any(|job| job.tags.is_some())
    }

    /// Returns the jobs of a push, each after those that it needs. `file` is the commit's job file,
    /// if it has one. An unusable file becomes one refused job with the file's name.
    pub fn plan(&self, push: &Push, file: Option<&[u8]>) -> Vec<PlannedJob> {
        let commit = Commit::of(push);
        let mut jobs = complete(self.policy.plan(&commit));
        let Some(name) = &self.jobs_file else {
            return jobs;
        };
        let is_exempt = !push.fork
            && push.pull_request.is_none()
            && Match::of(&self.branches_without_jobs_file, &push.branch) == Match::Narrow;
        let parsed = match file {
            Some(bytes) => JobsFile::parse(name, bytes, Some(&self.policy)),
            // A tag may be of a commit that is older than the file.
            None if push.tag || is_exempt => return jobs,
            None => Err(format!(
                "this commit has no file {name}; add it, or list the branch in the node's branches_without_jobs_file"
            )),
        };
        match parsed {
            Ok(file) => return file.plan(&commit),
            // The branch's run shows the error.
            Err(_) if push.is_beside_branch() => {}
            Err(problem) => jobs.push(PlannedJob::refused(name, &commit, &problem)),
        }
        jobs
    }

    /// Returns the cron lines at whose times a branch's commit gets a job that is not refused.
    pub(crate) fn schedules(&self, head: &Push, file: Option<&[u8]>) -> BTreeSet<String> {
        let parsed = (self.jobs_file.as_ref().zip(file))
            .and_then(|(name, bytes)| JobsFile::parse(name, bytes, Some(&self.policy)).ok());
        let own = self.policy.jobs.iter().map(|it| it.schedule.as_deref());
        let of_file = (parsed.iter()).flat_map(|file| file.names().map(|it| file.schedule(it)));
        let mut lines = BTreeSet::from_iter(own.chain(of_file).flatten().map(String::from));
        lines.retain(|line| {
            let run = Push {
                schedule: Some(line.clone()),
                ..head.clone()
            };
            self.plan(&run, file).iter().any(|it| it.refusal.is_none())
        });
        lines
    }
}

/// Returns the label sets to which a worker for untrusted jobs is confined, and none for any other
/// worker. `labels` are those that it offers, with those that its token is limited to.
pub fn confinement(
    repositories: &[Repository],
    labels: &BTreeSet<String>,
) -> BTreeSet<BTreeSet<String>> {
    trust::confine(
        repositories.iter().flat_map(|it| &it.policy.untrusted),
        labels,
    )
}

/// Checks the secrets of a push's job as a worker claims it. An earlier release or configuration
/// may have planned it.
///
/// # Errors
///
/// If its labels take it to workers for untrusted jobs, and their refs lack one of its secrets.
pub fn check_handover(
    repositories: &[Repository],
    job: &RawJobSpec,
    read: ReadSecret<'_>,
) -> Result<(), String> {
    let is_of_push = job.idempotency_key.as_deref().is_some_and(is_reserved_key);
    let pools = BTreeSet::from_iter(repositories.iter().flat_map(|it| &it.policy.untrusted));
    for pool in pools
        .iter()
        .filter(|it| is_of_push && it.labels.is_subset(&job.labels))
    {
        let payload = JobSpec::from(job.clone()).payload;
        let mut secrets = payload["secret_environment"]
            .as_object()
            .into_iter()
            .flatten();
        let granted = || pool.secrets.iter().filter_map(|file| read(file).ok());
        if !secrets.all(|(_, value)| granted().any(|it| *value == it)) {
            return Err(format!(
                "workers with {} may not get this job's secrets; give its ref other required_labels, and run it again",
                listed(&pool.labels)
            ));
        }
    }
    Ok(())
}

/// Returns whether one of the hosts may run a job. While no host is known, a job without labels
/// counts as having one.
pub fn has_host(
    repositories: &[Repository],
    hosts: &BTreeSet<BTreeSet<String>>,
    labels: &BTreeSet<String>,
) -> bool {
    let takes = |host| labels.is_subset(host) && admits(&confinement(repositories, host), labels);
    labels.is_empty() && hosts.is_empty() || hosts.iter().any(takes)
}

/// The error names the key and not the file, in whose place the secret itself may have been
/// written.
fn secret(key: &str, file: &Path, read: ReadSecret<'_>) -> Result<String, String> {
    read(file).map_err(|error| format!("could not read the file that {key} names: {error}"))
}

/// Returns whether a string is a SHA-1 commit id.
pub fn is_commit(text: &str) -> bool {
    text.len() == NO_COMMIT.len() && text.bytes().all(|digit| digit.is_ascii_hexdigit())
}

fn default_api_url(forge: Forge, forge_url: &str) -> String {
    match forge {
        Forge::GitHub if forge_url == "https://github.com" || forge_url.ends_with(".ghe.com") => {
            forge_url.replacen("://", "://api.", 1)
        }
        Forge::GitHub => format!("{forge_url}/api/v3"),
        Forge::Gitea => format!("{forge_url}/api/v1"),
        Forge::GitLab => format!("{forge_url}/api/v4"),
    }
}

fn is_http(url: &Url) -> bool {
    matches!(url.scheme(), "http" | "https")
}
