//! The phases of an attempt: preparation, the command, and saving its files.

use std::{collections::BTreeMap, fs, net::IpAddr, path::Path, time::Duration};

use async_recursion::async_recursion as boxed;
use futures_util::{TryFutureExt as _, future::join_all};
use mvm_gateway::Policy;
use mvm_job_core::{
    Machines, Network,
    order::{Attempt, ENDING_FILE, Ending, Order, STARTED_PIPE, WORKSPACE, artifacts_folder},
};
use mvm_lab_core::ExitStatus;
use mvm_text::{counted, duration::show};
use mvm_topology::MachineConfig;
use tokio::{
    net::lookup_host,
    process::Command,
    time::{Instant, timeout, timeout_at},
};

use crate::{
    checkout::{self, Checkout, SOURCE},
    output::{print_status, until_read},
    sandbox::{self, CacheDisk, Sandbox, SandboxError, SandboxPlan},
    watchdog::with_watchdog,
};

/// The limit for the checkout, the image pull and the boot together.
const PREPARATION_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Extra time for saving artifacts and caches. The leader ends the attempt 15 s after its limit.
const SAVING_GRACE: Duration = Duration::from_secs(7);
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
        with_preparation_timeout(prepare(order, attempt, logs)),
    )
    .await?;
    fs::write(folder.join(STARTED_PIPE), "\n")
        .map_err(|error| SandboxError::Host(error.to_string()))?;
    let deadline = Instant::now() + attempt.time_limit + SAVING_GRACE;
    let status = with_watchdog(order, logs, sandbox.run(attempt.time_limit)).await?;
    // The result stands even if this process is killed while it saves files.
    record(folder, &ending(status, attempt, commit))?;
    until_read(std::io::stdout());
    let saving = timeout_at(deadline, save_files(&sandbox, order, attempt, status));
    let saving = saving.map_err(|_| SandboxError::Host("the job's time limit is over".into()));
    if let Err(error) = with_watchdog(order, logs, saving).await {
        tracing::warn!("not all artifacts and caches are saved: {error}");
    }
    sandbox.end().await;
    Ok(())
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
    logs: &Path,
) -> Result<(Sandbox, Option<String>), SandboxError> {
    let Attempt { job, size, .. } = attempt;
    let checkout = match &job.repository {
        Some(url) => {
            let revision = job.revision.as_deref().unwrap_or("HEAD");
            Some(checkout::check_out(url, revision, order.machines.source(url), attempt).await?)
        }
        None => None,
    };
    let mut machine = MachineConfig::new("job");
    (machine.cpus, machine.memory_mib) = (size.cpus, size.memory_mib);
    if job.network == Network::Public {
        machine = machine.with_public_network(Policy::new(
            order.machines.network_allow.clone(),
            addresses(&order.members).await,
        ));
    }
    let caches = job.caches.iter().map(|(name, path)| CacheDisk {
        name: name.clone(),
        file: attempt.cache_file(&order.data_dir, name),
        mib: order.machines.cache_mib,
        target: Path::new(WORKSPACE).join(path),
        is_read_only: job.fork,
    });
    let plan = SandboxPlan {
        machine,
        disk_mib: size.disk_mib,
        image: job.image.clone(),
        command: job.command.clone(),
        // People read the log of a push. The stdout of another job may be a program's input.
        merges_streams: job.branch.is_some(),
        environment: environment(attempt, checkout.as_ref()),
        workspace: WORKSPACE.to_owned(),
        source: checkout.as_ref().map(|_| SOURCE.into()),
        caches: caches.collect(),
    };
    Ok((
        Sandbox::start(plan, &order.machines, logs).await?,
        checkout.map(|checkout| checkout.commit),
    ))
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
    ];
    let mut all =
        BTreeMap::from(ours.map(|(name, value)| (name.to_owned(), value.unwrap_or_default())));
    all.extend(job.environment.clone());
    all.extend(job.secret_environment.clone());
    all
}

async fn save_files(sandbox: &Sandbox, order: &Order, attempt: &Attempt, status: ExitStatus) {
    let patterns = &attempt.job.artifacts;
    if let Some(target) = artifacts_folder(&order.data_dir, &attempt.id, attempt.token)
        .filter(|_| !patterns.is_empty())
    {
        match sandbox
            .save_artifacts(patterns, target, order.machines.artifacts_mib)
            .await
        {
            Ok(count) => print_status(&format!("kept {}", counted(count, "artifact", "artifacts"))),
            Err(error) => tracing::warn!("no artifacts are kept: {error}"),
        }
    }
    sandbox.close_caches(status).await;
}

fn ending(status: ExitStatus, attempt: &Attempt, commit: Option<String>) -> Ending {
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
