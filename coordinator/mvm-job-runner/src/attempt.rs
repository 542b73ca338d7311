//! The phases of an attempt: preparation, the command, and saving its files.

use std::{collections::BTreeMap, fs, net::IpAddr, path::Path, time::Duration};

use async_recursion::async_recursion as boxed;
use futures_util::future::join_all;
use mvm_gateway::Policy;
use mvm_job_core::{
    BASE_BRANCH_VARIABLE, BASE_COMMIT_VARIABLE, JOB_MACHINE, Machines, NEEDS_RESULT_VARIABLE,
    NEEDS_VARIABLE, Network, REQUEST_VARIABLE, STARTER_VARIABLE, Service, URL_VARIABLE,
    order::{
        Attempt, ENDING_FILE, Ending, INPUTS, KEPT_FILE, OMISSION_FILE, Order, PROCEED_FILE,
        STARTED_PIPE, WORKSPACE, artifacts_folder,
    },
};
use mvm_lab_core::ExitStatus;
use mvm_text::{counted, duration::show};
use mvm_topology::MachineConfig;
use rustix::process::{Signal, getpid, kill_process};
use tokio::{
    net::lookup_host,
    process::Command,
    signal::unix::{SignalKind, signal},
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::{
    checkout::{self, CacheScope, Checkout, SOURCE},
    output::{print_status, until_read},
    sandbox::{self, CacheDisk, Sandbox, SandboxError, SandboxPlan, host_error},
    watchdog::with_watchdog,
};

/// The limit for the checkout, the image pull and the boot together.
const PREPARATION_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// The time after the limit for stopping the command and saving its files. The leader ends the
/// attempt 15 s after its limit.
const SAVING_GRACE: Duration = Duration::from_secs(7);
/// The time after the limit at which a deployment's runner kills itself, and with it the machine.
const KILL_GRACE: Duration = Duration::from_secs(10);
const PROCEED_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The status of a process after `SIGKILL`.
const SIGKILL_STATUS: i32 = 137;

/// Executes `order`, and writes its result to `folder`. The machine's logs go to the absolute path
/// `logs`.
///
/// # Errors
///
/// Only if the result cannot be written. All other failures are part of the result.
#[boxed(?Send)]
pub async fn run(order: &Order, folder: &Path, logs: &Path) -> Result<(), SandboxError> {
    let ended = match &order.attempt {
        Some(attempt) => run_attempt(order, attempt, folder, logs).await,
        None => with_watchdog(
            order,
            logs,
            with_preparation_timeout(trial(&order.machines, logs)),
        )
        .await
        .and_then(|ending| record(folder, &ending)),
    };
    match ended {
        Ok(()) => Ok(()),
        Err(SandboxError::Invalid(reason)) => record(folder, &Ending::Invalid(reason)),
        Err(SandboxError::Host(reason)) => record(folder, &Ending::Lost(reason)),
    }
}

fn record(folder: &Path, ending: &Ending) -> Result<(), SandboxError> {
    fs::write(
        folder.join(ENDING_FILE),
        serde_json::json!(ending).to_string(),
    )
    .map_err(|error| SandboxError::Host(format!("could not write the result: {error}")))
}

async fn run_attempt(
    order: &Order,
    attempt: &Attempt,
    folder: &Path,
    logs: &Path,
) -> Result<(), SandboxError> {
    let (sandbox, commit) = with_watchdog(
        order,
        logs,
        with_preparation_timeout(prepare(order, attempt, folder, logs)),
    )
    .await?;
    // Until here, SIGTERM ends this process.
    let mut terminations = signal(SignalKind::terminate()).map_err(host_error)?;
    // The leader counts from a later time.
    let limit = Instant::now() + attempt.time_limit;
    fs::write(folder.join(STARTED_PIPE), "\n").map_err(host_error)?;
    if attempt.awaits_start {
        kill_self_at(limit + KILL_GRACE);
        if !may_proceed(folder, limit).await {
            return record(folder, &Ending::TimedOut);
        }
    }
    let deadline = limit + SAVING_GRACE;
    let grace_period = attempt.job.grace_period();
    let running = sandbox.run(limit - Instant::now(), grace_period, terminations.recv());
    let status = with_watchdog(order, logs, running).await;
    if status.is_err() {
        sandbox.print_service_logs().await;
    }
    let status = status?;
    let mut ending = ending(status, attempt, commit);
    // A deployment has had its effect, which later ones must know.
    if matches!(ending, Ending::Succeeded { .. }) && !attempt.is_deployment {
        let time_left = limit - Instant::now();
        ending = sandbox.service_failure(time_left).await.unwrap_or(ending);
    }
    // The result stands even if this process is killed while it saves files.
    record(folder, &ending)?;
    until_read(std::io::stdout());
    let cancelled = async {
        terminations.recv().await;
        sleep(grace_period).await;
    };
    let saving = async {
        sandbox.print_service_logs().await;
        tokio::select! {
            () = save_files(&sandbox, order, attempt, folder, status) => Ok(()),
            () = sleep_until(deadline) => Err(host_error("the job's time limit is over")),
            () = cancelled => Err(host_error("the job was cancelled, and its grace period is over")),
        }
    };
    if let Err(error) = with_watchdog(order, logs, saving).await {
        tracing::warn!("not all artifacts and caches are saved: {error}");
    }
    sandbox.end().await;
    Ok(())
}

/// Waits for the worker's permission, and returns whether it came before `limit`.
async fn may_proceed(folder: &Path, limit: Instant) -> bool {
    while Instant::now() < limit && !folder.join(PROCEED_FILE).exists() {
        sleep(PROCEED_POLL_INTERVAL).await;
    }
    Instant::now() < limit
}

/// Uses a thread, because a frozen worker blocks the runtime in a write of output.
fn kill_self_at(deadline: Instant) {
    std::thread::spawn(move || {
        while Instant::now() < deadline {
            std::thread::park_timeout(deadline - Instant::now());
        }
        kill_process(getpid(), Signal::KILL)
    });
}

/// Checks that the host can run jobs, so that a broken host does not claim and lose one job after
/// another.
async fn trial(machines: &Machines, logs: &Path) -> Result<Ending, SandboxError> {
    for (program, package) in [("git", "git"), ("sqfstar", "squashfs-tools")] {
        Command::new(program)
            .arg("--help")
            .output()
            .await
            .map_err(|_| {
                SandboxError::Host(format!(
                    "could not run {program}; install the package {package}"
                ))
            })?;
    }
    sandbox::trial(machines, logs).await?;
    Ok(Ending::Succeeded { commit: None })
}

async fn with_preparation_timeout<T>(
    preparation: impl Future<Output = Result<T, SandboxError>>,
) -> Result<T, SandboxError> {
    let late = |_| {
        SandboxError::Host(format!(
            "the preparation took more than {}",
            show(PREPARATION_TIMEOUT)
        ))
    };
    timeout(PREPARATION_TIMEOUT, preparation)
        .await
        .map_err(late)?
}

/// Returns the machine, and the commit in its workspace.
async fn prepare(
    order: &Order,
    attempt: &Attempt,
    folder: &Path,
    logs: &Path,
) -> Result<(Sandbox, Option<String>), SandboxError> {
    let Attempt { job, size, .. } = attempt;
    let checkout = match &job.repository {
        Some(url) => Some(checkout::check_out(url, &order.machines, attempt).await?),
        None => None,
    };
    if checkout.as_ref().is_some_and(|it| it.lacks_lfs) {
        fs::write(folder.join(OMISSION_FILE), "its checkout lacked LFS files")
            .map_err(host_error)?;
    }
    if attempt.is_deployment {
        checkout::refuse_pointers(&folder.join(INPUTS))?;
    }
    let mut machine = MachineConfig::new(JOB_MACHINE);
    (machine.cpus, machine.memory_mib) = (size.cpus, size.memory_mib);
    if job.network == Network::Public {
        machine = machine.with_public_network(Policy::new(
            order.machines.network_allow.clone(),
            addresses(&order.members).await,
        ));
    }
    let with_secrets = |(name, service): (&String, &Service)| {
        let mut service = service.clone();
        service.environment = job.variables_of(Some(name));
        (name.clone(), service)
    };
    let plan = SandboxPlan {
        time_limit: attempt.time_limit,
        services: job.services.iter().map(with_secrets).collect(),
        machine,
        disk_mib: size.disk_mib,
        image: job.image.clone(),
        pull: job.pull,
        nested_virtualization: job.nested_virtualization,
        command: job.command.clone(),
        // People read the log of a push. The stdout of another job may be a program's input.
        merges_streams: job.branch.is_some() || job.tag.is_some(),
        environment: environment(attempt, checkout.as_ref()),
        workspace: WORKSPACE.to_owned(),
        source: checkout.as_ref().map(|_| SOURCE.into()),
        inputs: Some(folder.join(INPUTS)).filter(|inputs| inputs.exists()),
        caches: checkout
            .iter()
            .flat_map(|checkout| caches(order, attempt, &checkout.cache_scope))
            .collect(),
    };
    Ok((
        Sandbox::start(plan, &order.machines, logs).await?,
        checkout.map(|checkout| checkout.commit),
    ))
}

fn caches(order: &Order, attempt: &Attempt, scope: &CacheScope) -> Vec<CacheDisk> {
    let disks = attempt.job.caches.iter().map(|(name, path)| {
        let default = attempt.cache_file(&order.data_dir, name);
        let own = match scope {
            CacheScope::DefaultBranch => Some(default.clone()),
            CacheScope::Branch(branch) => {
                Some(attempt.branch_cache_file(&order.data_dir, name, branch))
            }
            CacheScope::ReadOnly => None,
        };
        CacheDisk {
            name: name.clone(),
            own,
            initial: default,
            mib: order.machines.cache_mib,
            target: Path::new(WORKSPACE).join(path),
        }
    });
    disks.collect()
}

/// A member whose name does not resolve may be gone, which must not stop all jobs.
async fn addresses(members: &[String]) -> Vec<IpAddr> {
    let resolve = async |member| {
        let resolved = lookup_host(member).await;
        resolved.inspect_err(|error| tracing::warn!("could not resolve the member {member}, so a public address of it is not blocked: {error}"))
    };
    let resolved = join_all(members.iter().map(resolve)).await;
    resolved
        .into_iter()
        .flatten()
        .flatten()
        .map(|address| address.ip())
        .collect()
}

fn environment(
    Attempt { id, token, job, .. }: &Attempt,
    checkout: Option<&Checkout>,
) -> BTreeMap<String, String> {
    let ours = [
        ("CI", Some("true".to_owned())),
        ("MVM_CI_JOB_ID", Some(id.to_string())),
        ("MVM_CI_JOB_NAME", job.name.clone()),
        ("MVM_CI_ATTEMPT", Some(token.to_string())),
        (
            "MVM_CI_REPOSITORY",
            job.repository.as_ref().map(ToString::to_string),
        ),
        (
            "MVM_CI_COMMIT",
            checkout.map(|checkout| checkout.commit.clone()),
        ),
        (
            "MVM_CI_BRANCH",
            job.branch.clone().or_else(|| checkout?.branch.clone()),
        ),
        (
            "MVM_CI_TAG",
            job.tag.clone().or_else(|| checkout?.tag.clone()),
        ),
        ("MVM_CI_PUSH_ID", job.push.clone()),
        (
            "MVM_CI_SHARD_INDEX",
            job.shard.map(|shard| shard.index.to_string()),
        ),
        (
            "MVM_CI_SHARD_COUNT",
            job.shard.map(|shard| shard.count.to_string()),
        ),
        // The worker and the node set these in the job's own variables.
        (NEEDS_RESULT_VARIABLE, None),
        (NEEDS_VARIABLE, None),
        (URL_VARIABLE, None),
        (REQUEST_VARIABLE, None),
        (BASE_BRANCH_VARIABLE, None),
        (BASE_COMMIT_VARIABLE, None),
        (STARTER_VARIABLE, None),
    ];
    let mut all =
        BTreeMap::from(ours.map(|(name, value)| (name.to_owned(), value.unwrap_or_default())));
    all.extend(job.variables_of(None));
    all
}

async fn save_files(
    sandbox: &Sandbox,
    order: &Order,
    attempt: &Attempt,
    folder: &Path,
    status: Option<ExitStatus>,
) {
    let mut patterns = attempt.job.artifacts.clone();
    let report = attempt.job.report.clone();
    patterns.extend(report.filter(|path| !attempt.job.artifacts.contains(path)));
    if let Some(target) = artifacts_folder(&order.data_dir, &attempt.id, attempt.token)
        .filter(|_| !patterns.is_empty())
    {
        let mib = order.machines.artifacts_mib;
        let report = attempt.job.report.as_slice();
        let added = &patterns[attempt.job.artifacts.len()..];
        let optional = [added, &attempt.job.optional_artifacts].concat();
        match sandbox
            .save_artifacts(&patterns, &optional, target.clone(), mib)
            .await
        {
            Ok((count, omission)) => {
                print_status(&format!("kept {}", counted(count, "artifact", "artifacts")));
                let noted =
                    omission.map_or(Ok(()), |why| fs::write(folder.join(OMISSION_FILE), why));
                if let Err(error) =
                    noted.and_then(|()| fs::write(folder.join(KEPT_FILE), count.to_string()))
                {
                    tracing::warn!("could not record the number of artifacts: {error}");
                }
            }
            Err(error) if !report.is_empty() => {
                match sandbox.save_artifacts(report, &[], target, mib).await {
                    Ok((1.., _)) => {
                        tracing::warn!("only the report is kept of the artifacts: {error}")
                    }
                    Ok((0, _)) | Err(_) => tracing::warn!("no artifacts are kept: {error}"),
                }
            }
            Err(error) => tracing::warn!("no artifacts are kept: {error}"),
        }
    }
    if let Some(status) = status {
        sandbox.close_caches(status).await;
    }
}

fn ending(status: Option<ExitStatus>, attempt: &Attempt, commit: Option<String>) -> Ending {
    let Some(status) = status else {
        // A worker that has sent the signal reports a cancellation instead.
        return Ending::Lost("the machine's runner got SIGTERM".into());
    };
    match status {
        ExitStatus::Code(0) => Ending::Succeeded { commit },
        ExitStatus::TimedOut => Ending::TimedOut,
        ExitStatus::Code(SIGKILL_STATUS) | ExitStatus::Signal(_) => Ending::Failed(format!(
            "{status}; the machine may have run out of its {} MiB of memory",
            attempt.size.memory_mib
        )),
        ExitStatus::Code(_) => Ending::Failed(status.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_deployment_proceeds_only_with_permission_and_within_its_limit() {
        let folder = tempfile::tempdir().unwrap();
        let within = |time| may_proceed(folder.path(), Instant::now() + time);
        assert!(!within(PROCEED_POLL_INTERVAL).await);
        fs::write(folder.path().join(PROCEED_FILE), "").unwrap();
        assert!(within(PREPARATION_TIMEOUT).await);
        assert!(!within(Duration::ZERO).await);
    }
}
