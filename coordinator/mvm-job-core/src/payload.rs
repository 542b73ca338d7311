//! The payload of a machine job, and the rules that hold for it on every host.

pub(crate) mod service;

use std::{collections::BTreeMap, fmt, io, ops::Not, path::Path, time::Duration};

use mvm_queue_core::{JobId, JobSpec};
use mvm_text::quoted;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::service::Service;
use crate::RepositoryUrl;

/// The command's working directory in the machine.
pub const WORKSPACE: &str = "/workspace";
/// The kind of these jobs. Workers of earlier releases never claim it.
pub const KIND: &str = "machine";
/// The field of a machine job's result with the number of artifacts that its runner kept.
pub const KEPT_FIELD: &str = "artifacts";
/// Begins the label of a size.
pub const SIZE_PREFIX: &str = "size:";
/// For a job that runs whatever became of those that it waits for: the worst of their results.
pub const NEEDS_RESULT_VARIABLE: &str = "MVM_CI_NEEDS_RESULT";
/// And a line for each of them, with its result, its id and its name.
pub const NEEDS_VARIABLE: &str = "MVM_CI_NEEDS";
/// For such a job of a push: the address below which each job has its page.
pub const URL_VARIABLE: &str = "MVM_CI_JOBS_URL";
/// For a job of a pull request: its number.
pub const REQUEST_VARIABLE: &str = "MVM_CI_PULL_REQUEST";
/// And the branch that it is to be merged into.
pub const BASE_BRANCH_VARIABLE: &str = "MVM_CI_BASE_BRANCH";
/// And that branch's commit.
pub const BASE_COMMIT_VARIABLE: &str = "MVM_CI_BASE_COMMIT";
/// For a manual job: the name of the token that has started it.
pub const STARTER_VARIABLE: &str = "MVM_CI_STARTED_BY";
/// The size of jobs that ask for none.
pub(crate) const DEFAULT_SIZE: &str = "default";
/// The default time limit. A guest that hangs must not keep its slot for ever.
pub const TIME_LIMIT_MS: u64 = 3_600_000;
const GRACE_PERIOD_MS: u64 = 10_000;
/// A cancelled job keeps its slot for this long at most.
const GRACE_PERIOD_MINUTES_MAX: u64 = 10;
/// Each one is a disk.
const CACHES_MAX: usize = 4;
const ARTIFACTS_MAX: usize = 64;
const INPUTS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 64;

/// Returns the label by which a job asks for a size of machine. The default size needs none.
pub fn size_label(size: &str) -> Option<String> {
    (size != DEFAULT_SIZE).then(|| format!("{SIZE_PREFIX}{size}"))
}

/// Returns the command for a script: the interpreter in its `#!` line, or else a shell that stops at the first command that fails.
pub fn script_command(script: String) -> Vec<String> {
    const AS_FILE: &str =
        r#"file=/dev/shm/script; printf %s "$1" >$file; /.mvm/tools/chmod +x $file; exec $file"#;
    let script = mvm_text::unix_lines(script);
    let words: &[&str] = match script.starts_with("#!") {
        true => &["/bin/sh", "-ec", AS_FILE, "sh", &script],
        false => &["/bin/sh", "-ec", &script],
    };
    words.iter().map(ToString::to_string).collect()
}

/// Reads a file with a secret. A single line loses its line end; a key of several lines needs its last one.
pub fn read_secret(path: &Path) -> io::Result<String> {
    let text = mvm_text::unix_lines(mvm_text::read(path)?);
    match text.trim_end_matches('\n') {
        "" => Err(io::Error::other("the file is empty")),
        line if !line.contains('\n') => Ok(line.to_owned()),
        _ => Ok(text),
    }
}

/// A command in a fresh machine.
///
/// Released workers refuse unknown fields, so a new field must be left out at its default.
#[derive(Clone, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct MachineJob {
    /// A name for lists and commit statuses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The container image.
    pub image: String,
    /// A program with its arguments. The image's entrypoint is not used.
    pub command: Vec<String>,
    /// The repository that is checked out in the workspace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repository: Option<RepositoryUrl>,
    /// A branch, a tag, another ref or a full commit id; by default `HEAD`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// The branch of a `revision` that is a commit id. It is never passed to Git.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub branch: Option<String>,
    /// Whether the commit is from a fork. Such a job has no secrets, and its changes to caches are dropped.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub fork: bool,
    /// The machine's network.
    #[serde(default)]
    pub network: Network,
    /// Variables besides those of the image.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub environment: BTreeMap<String, String>,
    /// Variables whose values are hidden from readers, and masked in the output.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secret_environment: BTreeMap<String, String>,
    /// The folder of each named cache: absolute, or relative to the workspace.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub caches: BTreeMap<String, String>,
    /// Files and folders of the workspace to keep, as glob patterns.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub artifacts: Vec<String>,
    /// Those of `artifacts` that may match nothing, although a deployment needs the job.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub optional_artifacts: Vec<String>,
    /// The tag of a `revision` that is a commit id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tag: Option<String>,
    /// The id that all jobs of one push share.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub push: Option<String>,
    /// The job's place among the shards of one definition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard: Option<Shard>,
    /// The parts of the repository to fetch besides the commit.
    #[serde(default, skip_serializing_if = "Checkout::is_default")]
    pub checkout: Checkout,
    /// The URL prefixes of permitted submodules. Without the list, only the host's rules apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub submodule_sources: Option<Vec<RepositoryUrl>>,
    /// Whether the image's tag is looked up again.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub pull: bool,
    /// See [`Self::grace_period`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grace_period_ms: Option<u64>,
    /// Whether the machine has the CPU's virtualization extensions; by default, if the host allows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nested_virtualization: Option<bool>,
    /// The path of the artifact that the job's final status links to. It is kept even if no pattern
    /// of `artifacts` matches it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub report: Option<String>,
    /// The jobs whose last attempt's artifacts go into the workspace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inputs: Vec<JobId>,
    /// Containers that are healthy before the command starts, by host name. Their secrets are in
    /// `secret_environment`; see [`crate::service_secret`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub services: BTreeMap<String, Service>,
    /// A further branch to fetch, as `origin/NAME`: the base of a pull request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base: Option<String>,
}

/// One of several jobs that share a definition.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Shard {
    /// The shard's number, from 1.
    pub index: u32,
    /// The number of shards.
    pub count: u32,
}

/// The parts of a repository to fetch besides the commit.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Checkout {
    /// Fetch all ancestors of the commit.
    pub history: bool,
    /// Fetch all tags, and the history that leads to them and to the commit.
    pub tags: bool,
    /// Check out submodules, recursively.
    pub submodules: bool,
}

impl Checkout {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The network of a job's machine.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Network {
    /// Only loopback.
    #[default]
    None,
    /// TCP and DNS to the internet.
    Public,
}

impl MachineJob {
    /// Reads and validates a payload.
    pub fn parse(payload: &Value) -> Result<Self, String> {
        let job = Self::deserialize(payload)
            .map_err(|error| format!("the payload of a machine job is invalid: {error}"))?;
        job.validate()?;
        Ok(job)
    }

    /// Returns the job for the queue, with the default time limit.
    pub fn spec(&self) -> JobSpec {
        JobSpec {
            timeout_ms: Some(TIME_LIMIT_MS),
            ..JobSpec::new(KIND, json!(self))
        }
    }

    /// Returns the time between SIGTERM and SIGKILL for the command's processes.
    pub fn grace_period(&self) -> Duration {
        Duration::from_millis(self.grace_period_ms.unwrap_or(GRACE_PERIOD_MS))
    }

    /// Checks all that does not depend on the host.
    pub fn validate(&self) -> Result<(), String> {
        image_source(&self.image)?;
        if self.command.first().is_none_or(String::is_empty) {
            return Err("a machine job needs a command".into());
        }
        let values = [&self.environment, &self.secret_environment, &self.caches]
            .into_iter()
            .flat_map(BTreeMap::values);
        if values
            .chain(&self.command)
            .chain(&self.artifacts)
            .chain(&self.name)
            .chain(&self.branch)
            .chain(&self.tag)
            .chain(&self.push)
            .chain(&self.report)
            .any(|text| text.contains('\0'))
        {
            return Err("the strings of a machine job must not contain NUL".into());
        }
        if self.repository.is_none() && (self.revision.is_some() || !self.caches.is_empty()) {
            return Err("a job with a revision or a cache needs a repository".into());
        }
        if self.caches.len() > CACHES_MAX || self.artifacts.len() > ARTIFACTS_MAX {
            return Err(format!(
                "a job has at most {CACHES_MAX} caches and {ARTIFACTS_MAX} artifact paths"
            ));
        }
        if self.fork && !self.secret_environment.is_empty() {
            return Err("a job for a fork's commit cannot have secrets".into());
        }
        self.validate_variables(&self.environment, None)?;
        self.validate_services()?;
        self.validate_options()?;
        self.revision.as_deref().map_or(Ok(()), validate_revision)?;
        self.caches
            .iter()
            .try_for_each(|(name, path)| validate_cache(name, path))?;
        self.artifacts
            .iter()
            .chain(&self.report)
            .try_for_each(|path| validate_artifact(path))
    }

    fn validate_options(&self) -> Result<(), String> {
        if self.repository.is_none() && !self.checkout.is_default() {
            return Err("a job with history, tags or submodules needs a repository".into());
        }
        if let Some(tag) = &self.tag {
            validate_revision(&format!("refs/tags/{tag}"))
                .map_err(|_| format!("{} is not the name of a tag", quoted(tag)))?;
        }
        if let Some(base) = &self.base {
            validate_revision(&format!("refs/heads/{base}"))
                .map_err(|_| format!("{} is not the name of a branch", quoted(base)))?;
        }
        if let Some(Shard { index, count }) = self.shard
            && !(1..=count).contains(&index)
        {
            return Err(format!("the shard {index} is out of range (1 to {count})"));
        }
        if self.grace_period() > Duration::from_secs(60 * GRACE_PERIOD_MINUTES_MAX) {
            return Err(format!(
                "the grace period must not exceed {GRACE_PERIOD_MINUTES_MAX} minutes"
            ));
        }
        if self.inputs.len() > INPUTS_MAX {
            return Err(format!("a job has at most {INPUTS_MAX} inputs"));
        }
        match &self.report {
            Some(path) if path.contains(['*', '?', '[', '\\']) || path.ends_with('/') => {
                Err(format!(
                    "the report {} must be the path of one file, not a pattern or a directory",
                    quoted(path)
                ))
            }
            _ => Ok(()),
        }
    }

    /// Checks the variables and secrets of a service, or else of the command.
    pub(crate) fn validate_variables(
        &self,
        plain: &BTreeMap<String, String>,
        service: Option<&str>,
    ) -> Result<(), String> {
        let secrets = || self.secrets_of(service).map(|(name, _)| name);
        let mut names = plain.keys().map(String::as_str).chain(secrets());
        if let Some(name) = names.find(|name| name.is_empty() || name.contains(['=', '\0'])) {
            return Err(format!("{} is not the name of a variable", quoted(name)));
        }
        match secrets().find(|name| plain.contains_key(*name)) {
            Some(name) => Err(format!("{name} is both a variable and a secret")),
            None => Ok(()),
        }
    }
}

impl fmt::Debug for MachineJob {
    /// Leaves the secrets out.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("MachineJob")
            .field("image", &self.image)
            .field("command", &self.command)
            .finish_non_exhaustive()
    }
}

pub(crate) fn image_source(image: &str) -> Result<mvm_oci::Source, String> {
    (image.parse()).map_err(|error: mvm_oci::SourceError| error.to_string())
}

/// Git must take it for neither an option nor a refspec.
fn validate_revision(revision: &str) -> Result<(), String> {
    let is_special = |character: char| character.is_control() || " ~^:?*[\\".contains(character);
    match revision.is_empty()
        || revision.starts_with(['-', '+'])
        || revision.contains(is_special)
        || revision.contains("..")
    {
        true => Err(format!(
            "the revision {} is not a branch, a tag or a full commit id; write refs/heads/NAME for a branch that starts with - or +",
            quoted(revision)
        )),
        false => Ok(()),
    }
}

pub(crate) fn validate_name(what: &str, name: &str) -> Result<(), String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    match (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_plain) {
        true => Ok(()),
        false => Err(format!(
            "the {what} name {} must have 1 to {NAME_BYTES_MAX} letters, digits, dots, dashes or underscores",
            quoted(name)
        )),
    }
}

fn validate_cache(name: &str, path: &str) -> Result<(), String> {
    validate_name("cache", name)?;
    let folder = Path::new(WORKSPACE).join(path);
    let is_reserved = ["/.mvm", "/dev", "/proc", "/sys"]
        .iter()
        .any(|reserved| folder.starts_with(reserved));
    let problem = if path.starts_with(['~', '$']) {
        "is not expanded; write it as an absolute path"
    } else if has_parent(path) {
        "must not contain `..`"
    } else if is_reserved || Path::new(WORKSPACE).starts_with(folder) {
        "would hide the workspace or a system directory"
    } else {
        return Ok(());
    };
    Err(format!(
        "the path {} of the cache {name} {problem}",
        quoted(path)
    ))
}

fn validate_artifact(path: &str) -> Result<(), String> {
    match path.is_empty() || path.starts_with('/') || has_parent(path) {
        true => Err(format!(
            "the artifact path {} must be relative to the workspace, and must not contain `..`",
            quoted(path)
        )),
        false => Ok(()),
    }
}

fn has_parent(path: &str) -> bool {
    path.split('/').any(|part| part == "..")
}
