//! Jobs of kind `machine`. The supervised process is this program, as the runner of [`mvm_job_core::order`].

mod preparation;

use std::{
    convert::Infallible,
    env,
    ffi::OsString,
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use mvm_exec::{DiskPriority, Isolation, Job, Outcome, Priority, Spec, Stream};
use mvm_job_core::{
    Machines, may_be_violation,
    order::{
        Attempt, ENDING_FILE, Ending, INPUTS, KEPT_FILE, OMISSION_FILE, ORDER_FILE, Order,
        PROCEED_FILE, STARTED_PIPE, WIND_UP,
    },
    retention,
};
use mvm_queue_core::Report;
use rustix::fs::{CWD, Mode, mkfifoat};
use serde_json::json;
use tokio::{io::AsyncReadExt as _, net::unix::pipe, sync::Notify};

pub(super) use self::preparation::Preparation;
use super::{inputs::OMISSION_FIELD, process::OUTPUT_LIMITS, work::Event};

/// In the data directory: the disks and orders of running jobs.
const RUNNING: &str = "running";
const RETENTION_PERIOD: Duration = Duration::from_secs(3600);
/// A busy guest must not delay the node's heartbeats.
const PRIORITY: Priority = Priority {
    nice: 5,
    disk: DiskPriority::Low,
};
/// The worker's variables that a runner needs to find programs, the lab's cache, registries and repositories. No guest gets them.
const INHERITED: &str = "PATH HOME XDG_CACHE_HOME XDG_CONFIG_HOME XDG_RUNTIME_DIR MVM_CI_CACHE MVM_CI_CACHE_GIB MVM_CI_GUESTS \
    MVM_CI_IMAGE_ENGINES MVM_CI_REGISTRY_MIRRORS DOCKER_CONFIG REGISTRY_AUTH_FILE SSL_CERT_FILE SSL_CERT_DIR GIT_SSL_CAINFO SSH_AUTH_SOCK \
    DOCKER_AUTH_CONFIG MVM_CI_KVM_PROBE_TIMEOUT \
    http_proxy https_proxy no_proxy HTTP_PROXY HTTPS_PROXY NO_PROXY";

/// Names the folders in [`RUNNING`], where jobs of several [`MachineHost`]s meet after a reload.
static NEXT_FOLDER: AtomicU64 = AtomicU64::new(0);

/// Removes the leftovers of an earlier process, and returns the absolute path of the data
/// directory, which the caller must have locked.
pub(crate) fn prepare_machines(data_dir: &Path) -> io::Result<PathBuf> {
    let data_dir = std::path::absolute(data_dir)?;
    // It is missing at the first start.
    let _ = fs::remove_dir_all(data_dir.join(RUNNING));
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(data_dir.join(RUNNING))?;
    Ok(data_dir)
}

/// Runs an attempt as a worker does, but without a queue. `inputs` is a directory in `data_dir`,
/// which is consumed. The program must be `mvm-ci`, and have `data_dir` to itself.
///
/// The job's grace period starts when `cancel` completes. Dropping the future kills the job.
///
/// # Errors
///
/// If the runner cannot be started.
pub async fn run_locally(
    machines: Machines,
    data_dir: &Path,
    attempt: Attempt,
    inputs: &Path,
    cancel: impl Future<Output = ()>,
    mut output: impl FnMut(Stream, &[u8]),
) -> io::Result<Report> {
    let isolation = Isolation::probe().map_err(io::Error::other)?;
    let host = Arc::new(MachineHost::new(machines, &prepare_machines(data_dir)?));
    host.remove_old_files().await;
    let folder = host.create_folder()?;
    fs::rename(inputs, folder.0.join(INPUTS))?;
    let mut runner = host.start_in(folder, &isolation, Some(attempt), Vec::new())?;
    let mut cancel = pin!(cancel.fuse());
    loop {
        tokio::select! {
            () = &mut cancel => runner.job.cancel(),
            event = runner.next_event() => match event {
                Event::Began => {}
                Event::Output(stream, bytes) => output(stream, &bytes),
                Event::Omitted(stream, bytes) => {
                    output(stream, format!("\n[{bytes} bytes are left out here]\n").as_bytes());
                }
                Event::Ended(report) => return Ok(report),
            },
        }
    }
}

/// The part of a worker that runs machine jobs.
#[derive(Debug)]
pub(crate) struct MachineHost {
    pub(super) settings: Machines,
    data_dir: PathBuf,
    job_ended: Notify,
}

impl MachineHost {
    /// `data_dir` is from [`prepare_machines`].
    pub(super) fn new(settings: Machines, data_dir: &Path) -> Self {
        Self {
            settings,
            data_dir: data_dir.to_owned(),
            job_ended: Notify::new(),
        }
    }

    /// Boots a machine. The error says what the host lacks.
    pub(super) async fn trial(self: &Arc<Self>, isolation: &Isolation) -> Result<(), String> {
        // They may be why the disk has no room.
        self.remove_old_files().await;
        let mut runner = self
            .start(isolation, None, Vec::new())
            .map_err(|error| error.to_string())?;
        let outcome = runner.job.wait().await;
        match runner.ending(&outcome) {
            Ending::Lost(reason) | Ending::Invalid(reason) | Ending::Failed(reason) => Err(reason),
            Ending::Succeeded { .. } | Ending::TimedOut => Ok(()),
        }
    }

    /// Keeps caches and artifacts within their limits.
    pub(super) async fn enforce_retention(self: Arc<Self>) -> Infallible {
        loop {
            self.remove_old_files().await;
            let _ = tokio::time::timeout(RETENTION_PERIOD, self.job_ended.notified()).await;
        }
    }

    async fn remove_old_files(self: &Arc<Self>) {
        let host = Arc::clone(self);
        let removing =
            tokio::task::spawn_blocking(move || retention::enforce(&host.settings, &host.data_dir));
        if let Ok(Err(error)) = removing.await {
            tracing::warn!(%error, "could not remove old caches or artifacts");
        }
    }

    pub(super) fn start(
        self: &Arc<Self>,
        isolation: &Isolation,
        attempt: Option<Attempt>,
        members: Vec<String>,
    ) -> io::Result<Runner> {
        self.start_in(self.create_folder()?, isolation, attempt, members)
    }

    fn create_folder(&self) -> io::Result<Folder> {
        let name = NEXT_FOLDER.fetch_add(1, Ordering::Relaxed).to_string();
        let path = self.data_dir.join(RUNNING).join(name);
        fs::create_dir(&path)?;
        Ok(Folder(path))
    }

    fn start_in(
        self: &Arc<Self>,
        folder: Folder,
        isolation: &Isolation,
        attempt: Option<Attempt>,
        members: Vec<String>,
    ) -> io::Result<Runner> {
        // This path survives an upgrade of the program's file.
        let mut spec = Spec::program("/proc/self/exe")
            .arguments(["run".as_ref(), "--job".as_ref(), folder.0.as_os_str()])
            .private_directory_under(self.data_dir.join(RUNNING))
            .priority(PRIORITY)
            .output(OUTPUT_LIMITS)
            // Unless the worker has one: the lab's cache must outlive the job.
            .env("HOME", &self.data_dir)
            // A local engine has images that no permitted registry has.
            .env("MVM_CI_IMAGE_ENGINES", "");
        spec.environment
            .extend(INHERITED.split(' ').filter_map(inherited));
        if let Some(attempt) = &attempt {
            spec.kill_grace = attempt.job.grace_period() + WIND_UP;
        }
        let secrets = attempt
            .iter()
            .flat_map(|attempt| attempt.job.secret_environment.values());
        spec.secrets
            .extend(secrets.map(|secret| secret.clone().into_bytes()));
        let order = Order {
            machines: self.settings.clone(),
            data_dir: self.data_dir.clone(),
            members,
            attempt,
        };
        fs::write(folder.0.join(ORDER_FILE), serde_json::to_vec(&order)?)?;
        let started = folder.0.join(STARTED_PIPE);
        mkfifoat(CWD, &started, Mode::RUSR | Mode::WUSR)?;
        Ok(Runner {
            started: pipe::OpenOptions::new()
                .read_write(true)
                .open_receiver(started)?,
            job: Job::start(isolation, spec).map_err(io::Error::other)?,
            host: Arc::clone(self),
            folder,
            is_shard: order.attempt.is_some_and(|it| it.job.shard.is_some()),
            is_lost: false,
        })
    }
}

/// The runner has another working directory, so paths become absolute.
fn inherited(name: &str) -> Option<(OsString, OsString)> {
    let value = env::var_os(name)?;
    let is_path = ["_CACHE", "_GUESTS", "_CONFIG", "_FILE", "_CAINFO"]
        .iter()
        .any(|end| name.ends_with(end));
    let absolute = std::path::absolute(&value)
        .ok()
        .filter(|_| is_path && !Path::new(&value).starts_with("~"));
    Some((name.into(), absolute.map_or(value, OsString::from)))
}

/// The process that runs one job's machine.
pub(super) struct Runner {
    pub(super) job: Job,
    host: Arc<MachineHost>,
    folder: Folder,
    started: pipe::Receiver,
    is_shard: bool,
    /// Set once the reason is in the output, since a report of a lost attempt has none.
    is_lost: bool,
}

impl Runner {
    pub(super) fn proceed(&mut self) {
        if let Err(error) = fs::write(self.folder.0.join(PROCEED_FILE), "") {
            tracing::warn!(%error, "could not tell a deployment's runner to proceed");
            self.is_lost = true;
        }
    }

    /// Waits for the next event. Cancel safe.
    pub(super) async fn next_event(&mut self) -> Event {
        while !self.is_lost {
            let event = tokio::select! {
                biased;
                Ok(_) = self.started.read_u8() => return Event::Began,
                event = self.job.next_event() => event,
            };
            match event {
                mvm_exec::Event::Started { .. } => {}
                mvm_exec::Event::Output(output) => {
                    return Event::Output(output.stream, output.bytes);
                }
                mvm_exec::Event::Omitted { stream, bytes } => return Event::Omitted(stream, bytes),
                mvm_exec::Event::Ended(outcome @ Outcome::Cancelled)
                    if !matches!(self.ending(&outcome), Ending::Succeeded { .. }) =>
                {
                    self.host.job_ended.notify_one();
                    return Event::Ended(Report::Cancelled);
                }
                mvm_exec::Event::Ended(outcome) => return self.conclude(&outcome),
            }
        }
        Event::Ended(Report::Lost)
    }

    fn conclude(&mut self, outcome: &Outcome) -> Event {
        self.host.job_ended.notify_one();
        Event::Ended(match self.ending(outcome) {
            Ending::Succeeded { commit } => {
                let mut result = json!({ "exit_code": 0, "commit": commit });
                let kept = fs::read_to_string(self.folder.0.join(KEPT_FILE)).unwrap_or_default();
                if let Ok(count) = kept.trim().parse::<u64>() {
                    result[mvm_job_core::KEPT_FIELD] = count.into();
                    if let Ok(why) = fs::read_to_string(self.folder.0.join(OMISSION_FILE)) {
                        result[OMISSION_FIELD] = why.into();
                    }
                }
                Report::Succeeded { result }
            }
            Ending::Failed(reason) => {
                Report::failed(&reason, self.is_shard && may_be_violation(&reason))
            }
            Ending::Invalid(reason) => Report::failed(&reason, true),
            Ending::TimedOut => Report::TimedOut,
            Ending::Lost(reason) => {
                tracing::warn!(reason, "an attempt of a machine job was lost");
                self.is_lost = true;
                return Event::Output(
                    Stream::Stderr,
                    format!("mvm-ci: this attempt is lost: {reason}\n").into_bytes(),
                );
            }
        })
    }

    fn ending(&self, outcome: &Outcome) -> Ending {
        let text = fs::read(self.folder.0.join(ENDING_FILE)).unwrap_or_default();
        serde_json::from_slice(&text).unwrap_or_else(|_| {
            Ending::Lost(format!("the machine's runner left no result: {outcome}"))
        })
    }
}

/// The folder of an order, which is removed with this value.
struct Folder(PathBuf);

impl Drop for Folder {
    fn drop(&mut self) {
        // The worker's next start tries again.
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use mvm_queue_core::{FencingToken, JobId, JobSpec};

    use super::*;

    #[tokio::test]
    async fn a_violation_of_a_shard_is_permanent() {
        let folder = tempfile::tempdir().unwrap();
        let machines = serde_json::from_value(json!({ "registries": ["docker.io"] })).unwrap();
        let host = Arc::new(MachineHost::new(
            machines,
            &prepare_machines(folder.path()).unwrap(),
        ));
        let shard = json!({ "index": 1, "count": 2 });
        for (shard, error, is_permanent) in [
            (&shard, "exit code 1", true),
            (&shard, "exit code 3", false),
            (&json!(null), "exit code 1", false),
        ] {
            let payload = json!({ "image": "alpine", "command": ["true"], "shard": shard });
            let spec = JobSpec::new(mvm_job_core::KIND, payload);
            let attempt =
                Attempt::new(&host.settings, &JobId("J".into()), FencingToken(1), &spec).unwrap();
            let isolation = Isolation::untried("/bin/true");
            let mut runner = host.start(&isolation, Some(attempt), Vec::new()).unwrap();
            let ending = json!(Ending::Failed(error.into())).to_string();
            fs::write(runner.folder.0.join(ENDING_FILE), ending).unwrap();
            let Event::Ended(report) = runner.conclude(&Outcome::Exited(0)) else {
                panic!("there is no report");
            };
            assert_eq!(report, Report::failed(error, is_permanent));
        }
    }
}
