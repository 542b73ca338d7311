//! The protocol between a worker and the runner of a machine job: files in a directory that only
//! their user can read.
//!
//! The worker writes [`ORDER_FILE`], which the runner removes at once. The runner writes a byte to [`STARTED_PIPE`] when the preparation is
//! over, and [`ENDING_FILE`] once the result is known. So neither a guest's output nor its exit code can pass for trouble of the host.
//!
//! SIGTERM cancels the attempt. While the command runs, the runner passes the signal on, waits for
//! [`MachineJob::grace_period`] at most, and saves the artifacts. Before that, it exits at once.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use mvm_queue_core::{FencingToken, JobId, JobSpec};
use serde::{Deserialize, Serialize};

pub use crate::payload::WORKSPACE;
use crate::{MachineJob, Machines, Size, payload::TIME_LIMIT_MS};

/// An [`Order`] as JSON.
pub const ORDER_FILE: &str = "order.json";
/// A named pipe.
pub const STARTED_PIPE: &str = "started";
/// An empty file, which the worker creates once the cluster has committed the start.
pub const PROCEED_FILE: &str = "proceed";
/// The number of artifacts in decimal, also if it is 0. It is missing if they could not be saved.
pub const KEPT_FILE: &str = "kept";
/// The reason why the artifacts are incomplete, if they are. It is written before [`KEPT_FILE`].
pub const OMISSION_FILE: &str = "omission";
/// The omission of a required path.
pub const UNMATCHED: &str = "a path matched no file, and is not in optional_artifacts";
/// An [`Ending`] as JSON.
pub const ENDING_FILE: &str = "ending.json";
/// A directory with the merged artifacts of [`MachineJob::inputs`]: only directories and regular
/// files, which keep their executable bit. It may be missing.
pub const INPUTS: &str = "inputs";
/// The time that a runner may take after SIGTERM and the job's grace period, to save artifacts.
pub const WIND_UP: Duration = Duration::from_secs(60);
/// In the data directory: `artifacts/JOB/ATTEMPT/PATH`.
pub const ARTIFACTS: &str = "artifacts";
/// In the data directory: `caches/REPOSITORY/NAME.img`, or `NAME@BRANCH.img`.
pub const CACHES: &str = "caches";
/// No cache's name has this character.
pub(crate) const BRANCH_MARK: char = '@';

/// The task of one runner.
#[derive(Debug, Deserialize, Serialize)]
pub struct Order {
    /// The host's settings.
    pub machines: Machines,
    /// The absolute path of the host's data directory.
    pub data_dir: PathBuf,
    /// The names or addresses of the cluster's members, which the job must not reach.
    pub members: Vec<String>,
    /// Without one, the runner only checks that it can boot a machine.
    pub attempt: Option<Attempt>,
}

/// An attempt that the host permits.
#[derive(Debug, Deserialize, Serialize)]
pub struct Attempt {
    /// The job's id.
    pub id: JobId,
    /// The attempt's number.
    pub token: FencingToken,
    /// The payload.
    pub job: MachineJob,
    /// The size of the job's own machine, without its services.
    pub size: Size,
    /// The time that the command may take.
    pub time_limit: Duration,
    /// The number of lost attempts after which the job is dead.
    pub losses_max: u32,
    /// See [`mvm_queue_core::is_deployment`].
    #[serde(default)]
    pub is_deployment: bool,
    /// Whether the command waits for [`PROCEED_FILE`]. The wait counts towards its time limit.
    #[serde(default)]
    pub awaits_start: bool,
}

impl Attempt {
    /// Checks a claimed job against the host's settings.
    pub fn new(
        machines: &Machines,
        id: &JobId,
        token: FencingToken,
        spec: &JobSpec,
    ) -> Result<Self, String> {
        let job = MachineJob::parse(&spec.payload)?;
        machines.permit(&job)?;
        Ok(Self {
            id: id.clone(),
            token,
            size: job.own_size(machines.size(&spec.labels)?)?,
            job,
            time_limit: Duration::from_millis(spec.timeout_ms.unwrap_or(TIME_LIMIT_MS)),
            losses_max: spec.losses_max,
            is_deployment: mvm_queue_core::is_deployment(spec),
            awaits_start: false,
        })
    }

    /// Returns the file of a named cache for a branch other than the default branch.
    pub fn branch_cache_file(&self, data_dir: &Path, name: &str, branch: &str) -> PathBuf {
        let hash = blake3::hash(branch.as_bytes()).to_hex();
        self.cache_file(data_dir, &format!("{name}{BRANCH_MARK}{}", &hash[..32]))
    }

    /// Returns the file of a named cache for the default branch of the job's repository.
    pub fn cache_file(&self, data_dir: &Path, name: &str) -> PathBuf {
        let repository = self
            .job
            .repository
            .as_ref()
            .map_or("", |url| url.identity());
        let hash = blake3::hash(repository.as_bytes()).to_hex();
        data_dir
            .join(CACHES)
            .join(&hash[..32])
            .join(format!("{name}.img"))
    }
}

/// Returns the folder of an attempt's artifacts; nothing for an id that no node makes. It appears at once, with all its files.
pub fn artifacts_folder(data_dir: &Path, id: &JobId, token: FencingToken) -> Option<PathBuf> {
    let is_plain = !id.0.is_empty() && id.0.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_plain.then(|| {
        data_dir
            .join(ARTIFACTS)
            .join(&id.0)
            .join(token.0.to_string())
    })
}

/// The result of a runner.
#[derive(Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Ending {
    /// The command exited with 0.
    Succeeded {
        /// The commit that was checked out.
        commit: Option<String>,
    },
    /// The command failed.
    Failed(String),
    /// The command exceeded its time limit.
    TimedOut,
    /// The job cannot run as it is written, so another attempt is useless.
    Invalid(String),
    /// The host, the lab or a server had trouble, which says nothing about the job.
    Lost(String),
}

/// Whether the error of a shard's failed attempt may stand for a violation, which no later attempt
/// may erase. The exit codes 3 (unknown) and 4 (environment) and a kill for lack of memory do not.
pub fn may_be_violation(error: &str) -> bool {
    let status = error.split_once(';').map_or(error, |(status, _)| status);
    match status.rsplit_once(' ') {
        Some(("exit code", code)) => !matches!(code, "3" | "4" | "137"),
        Some(("killed by signal", signal)) => signal != "9",
        _ => false,
    }
}
