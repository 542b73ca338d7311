//! `[[repository]]` in a node's configuration, and the jobs that it defines.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::Duration,
};

use glob::Pattern;
use mvm_job_core::{
    MachineJob, Machines, Network, RepositoryUrl, Source, read_secret, script_command, size_label,
};
use mvm_queue_core::JobSpec;
use mvm_text::quoted;
use reqwest::Url;
use serde::Deserialize;

use crate::forge::Push;

/// Git's commit id for a ref that does not exist.
pub(crate) const NO_COMMIT: &str = "0000000000000000000000000000000000000000";
pub(crate) const BRANCH_BYTES_MAX: usize = 1024;
const POLL_INTERVAL: Duration = Duration::from_mins(1);
const JOBS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 100;

/// The software of a forge.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Forge {
    GitHub,
    #[serde(alias = "forgejo")]
    Gitea,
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
    #[serde(default, rename = "job")]
    jobs: Vec<JobSettings>,
}

/// A repository whose pushes run jobs.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Repository {
    pub(crate) url: RepositoryUrl,
    pub(crate) forge: Forge,
    /// The forge's home page, without a final slash.
    pub(crate) forge_url: String,
    /// The root of the forge's API, without a final slash.
    api_url: String,
    /// Zero if the forge is not polled.
    pub(crate) poll_interval: Duration,
    /// `OWNER/NAME`, with subgroups on GitLab.
    pub(crate) path: String,
    /// The cluster's pages, without a final slash.
    pub(crate) public_url: String,
    pub(crate) webhook_secret_file: PathBuf,
    pub(crate) token_file: PathBuf,
    jobs: Vec<JobSettings>,
}

/// `[[repository.job]]`
#[derive(Clone, Debug, Deserialize, Eq, PartialEq)]
#[serde(deny_unknown_fields)]
pub(crate) struct JobSettings {
    pub(crate) name: String,
    image: String,
    command: Command,
    branches: Option<Vec<String>>,
    forks: Option<bool>,
    #[serde(default)]
    network: Network,
    #[serde(default)]
    environment: BTreeMap<String, String>,
    #[serde(default)]
    secrets: BTreeMap<String, PathBuf>,
    #[serde(default)]
    caches: BTreeMap<String, String>,
    #[serde(default)]
    artifacts: Vec<String>,
    size: Option<String>,
    #[serde(default)]
    labels: BTreeSet<String>,
    fork_labels: Option<BTreeSet<String>>,
    time_limit: Option<String>,
    attempts_max: Option<u32>,
    losses_max: Option<u32>,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq)]
#[serde(
    untagged,
    expecting = "expected a shell script as a string, or an array of a program and its arguments"
)]
enum Command {
    Script(String),
    Words(Vec<String>),
}

impl Repository {
    /// Checks the tables of a configuration, and that their files can be read.
    pub(crate) fn all(
        settings: Vec<RepositorySettings>,
        public_url: Option<&str>,
    ) -> Result<Vec<Self>, String> {
        let mut all: Vec<Self> = Vec::new();
        for settings in settings {
            let url = settings.url.clone();
            if Self::find(&all, &url).is_ok() {
                return Err(format!("{url} is listed twice"));
            }
            all.push(
                Self::new(settings, public_url).map_err(|problem| format!("{url}: {problem}"))?,
            );
        }
        Ok(all)
    }

    fn new(settings: RepositorySettings, public_url: Option<&str>) -> Result<Self, String> {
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
        secret("webhook_secret_file", &settings.webhook_secret_file)?;
        secret("token_file", &settings.token_file)?;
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
        let repository = Self {
            api_url,
            poll_interval,
            path: path.to_owned(),
            public_url: public_url.trim_end_matches('/').to_owned(),
            forge_url,
            url: settings.url,
            forge: settings.forge,
            webhook_secret_file: settings.webhook_secret_file,
            token_file: settings.token_file,
            jobs: settings.jobs,
        };
        repository.check_jobs()?;
        Ok(repository)
    }

    fn check_jobs(&self) -> Result<(), String> {
        if !(1..=JOBS_MAX).contains(&self.jobs.len()) {
            return Err(format!(
                "it must have 1 to {JOBS_MAX} tables [[repository.job]]"
            ));
        }
        let mut names = BTreeSet::new();
        for job in &self.jobs {
            let of_job = |problem: String| format!("job {}: {problem}", quoted(&job.name));
            // GitHub compares the names of statuses without case.
            if !(1..=NAME_BYTES_MAX).contains(&job.name.len())
                || !names.insert(job.name.to_lowercase())
            {
                return Err(of_job(format!(
                    "its name must be unique, and have 1 to {NAME_BYTES_MAX} bytes"
                )));
            }
            for pattern in job.branches.iter().flatten() {
                if pattern.starts_with("refs/") {
                    return Err(of_job(format!(
                        "write the branch {} without refs/heads/",
                        quoted(pattern)
                    )));
                }
                Pattern::new(pattern).map_err(|error| {
                    of_job(format!("branch pattern {}: {}", quoted(pattern), error.msg))
                })?;
            }
            for fork in [false, true] {
                let push = Push {
                    fork,
                    ..self.example_push()
                };
                job.spec(&push).map_err(of_job)?;
            }
        }
        Ok(())
    }

    fn example_push(&self) -> Push {
        Push {
            repository: self.url.clone(),
            revision: NO_COMMIT.into(),
            before: None,
            updated_ms: None,
            branch: "main".into(),
            fork: false,
            tag: false,
        }
    }

    /// Returns a warning for each job that a host with these settings and labels cannot run.
    /// Another host may be able to.
    pub(crate) fn warnings(&self, machines: &Machines, labels: &[String]) -> Vec<String> {
        let check = |job: &JobSettings| {
            let spec = job.spec(&self.example_push())?;
            machines
                .size(&spec.labels)
                .map_err(|problem| format!("will wait for another host: {problem}"))?;
            if job.labels.iter().all(|label| labels.contains(label)) {
                machines
                    .permit(&MachineJob::parse(&spec.payload)?)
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
        self.jobs.iter().filter_map(warning).collect()
    }

    pub(crate) fn find<'a>(all: &'a [Self], url: &RepositoryUrl) -> Result<&'a Self, String> {
        let found = all
            .iter()
            .find(|repository| repository.url.identity() == url.identity());
        found.ok_or_else(|| {
            format!("this node has no [[repository]] for {url}; all nodes need the same ones")
        })
    }

    /// Lets the node's own worker fetch it.
    pub(crate) fn source(&self) -> Source {
        Source {
            url: self.url.clone(),
            user: None,
            token_file: Some(self.token_file.clone()),
        }
    }

    /// Returns the repository's address in the forge's API.
    pub(crate) fn project_url(&self) -> String {
        let Self { api_url, path, .. } = self;
        match self.forge {
            Forge::GitHub | Forge::Gitea => format!("{api_url}/repos/{path}"),
            Forge::GitLab => format!("{api_url}/projects/{}", path.replace('/', "%2F")),
        }
    }

    /// Returns the labels of each job, for branches and for forks.
    pub(crate) fn label_sets(&self) -> impl Iterator<Item = BTreeSet<String>> {
        self.jobs
            .iter()
            .flat_map(|job| [false, true].map(|fork| job.labels(fork)))
    }

    pub(crate) fn jobs_for(&self, push: &Push) -> impl Iterator<Item = &JobSettings> {
        self.jobs.iter().filter(move |job| job.runs_for(push))
    }
}

impl JobSettings {
    /// A fork chooses the names of its branches, so they select no job.
    fn runs_for(&self, push: &Push) -> bool {
        let matches = |pattern: &String| {
            Pattern::new(pattern).is_ok_and(|pattern| pattern.matches(&push.branch))
        };
        if push.fork {
            self.forks.unwrap_or(self.branches.is_none())
        } else {
            self.branches
                .as_ref()
                .is_none_or(|patterns| patterns.iter().any(matches))
        }
    }

    fn labels(&self, fork: bool) -> BTreeSet<String> {
        let labels = self
            .fork_labels
            .as_ref()
            .filter(|_| fork)
            .unwrap_or(&self.labels);
        let size = self.size.as_deref().and_then(size_label);
        labels.iter().cloned().chain(size).collect()
    }

    /// Returns the job for a push, with the current content of its secrets.
    pub(crate) fn spec(&self, push: &Push) -> Result<JobSpec, String> {
        let secrets = self.secrets.iter().filter(|_| !push.fork);
        let secrets = secrets
            .map(|(name, file)| Ok((name.clone(), secret(&format!("secrets.{name}"), file)?)));
        self.spec_with(push, secrets.collect::<Result<_, String>>()?)
    }

    pub(crate) fn spec_with(
        &self,
        push: &Push,
        secret_environment: BTreeMap<String, String>,
    ) -> Result<JobSpec, String> {
        let job = MachineJob {
            name: Some(self.name.clone()),
            image: self.image.clone(),
            command: match self.command.clone() {
                Command::Script(script) if script.trim().is_empty() => Vec::new(),
                Command::Script(script) => script_command(script),
                Command::Words(words) => words,
            },
            repository: Some(push.repository.clone()),
            revision: Some(push.revision.clone()),
            branch: Some(push.branch.clone()),
            fork: push.fork,
            network: self.network,
            environment: self.environment.clone(),
            secret_environment,
            caches: self.caches.clone(),
            artifacts: self.artifacts.clone(),
            ..MachineJob::default()
        };
        job.validate()?;
        let mut spec = job.spec();
        spec.labels = self.labels(push.fork);
        spec.attempts_max = self.attempts_max.unwrap_or(spec.attempts_max);
        spec.losses_max = self.losses_max.unwrap_or(spec.losses_max);
        if let Some(limit) = &self.time_limit {
            let limit =
                mvm_text::duration::parse(limit).map_err(|error| format!("time_limit: {error}"))?;
            spec.timeout_ms = Some(u64::try_from(limit.as_millis()).unwrap_or(u64::MAX));
        }
        spec.validate().map_err(|invalid| invalid.to_string())?;
        Ok(spec)
    }
}

/// The error names the key and not the file, in whose place the secret itself may have been
/// written.
pub(crate) fn secret(key: &str, file: &Path) -> Result<String, String> {
    read_secret(file).map_err(|error| format!("could not read the file that {key} names: {error}"))
}

/// Returns whether a text is a SHA-1 commit id.
pub(crate) fn is_commit(text: &str) -> bool {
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
