//! `mvm-ci job run`: runs one job of a job file on this host, as a worker would.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::ExitCode,
};

use mvm_exec::Stream;
use mvm_job_core::{
    MachineJob, Machines, Source,
    order::{Attempt, artifacts_folder},
};
use mvm_lab_core::container::images::Source as Image;
use mvm_node_core::{
    config::read_file,
    repository::{Commit, JobsFile, PlannedJob, Ref},
    worker::run_locally,
};
use mvm_queue_core::{FencingToken, JobId, JobSpec, Report};
use mvm_text::{listed, quoted};
use serde_json::json;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::Notify,
};

use super::{
    Project,
    directory::{DataDirectory, merge},
    git::Git,
    shortened,
    snapshot::snapshot,
    usage,
};
use crate::{
    cli::RunJobArgs,
    command_error::{CommandError, CommandResult, ErrorContext as _},
    commands::{
        output::{ignore_broken_pipe, json_line, print_notice},
        work::secret,
    },
    exit_codes::{FAILED, INTERRUPTED, UNFIT, UNKNOWN, USAGE},
};

/// The id of each job and of its push, so that shards that run one after another can be merged.
const ID: &str = "local";
const TOKEN: FencingToken = FencingToken(1);

pub(crate) async fn run(arguments: &RunJobArgs, json: bool) -> CommandResult<ExitCode> {
    let project = Project::find(arguments.file.as_deref(), None);
    let (file, missing) = project.jobs(JobsFile::parse_alone)?;
    for need in missing {
        notify(&format!(
            "assuming that {} is a job of the node",
            quoted(&need)
        ));
    }
    if file.names().all(|name| name != arguments.name) {
        return Err(usage(format!(
            "{} has no job {}; its jobs are {}",
            project.file.display(),
            quoted(&arguments.name),
            listed(file.names().map(quoted))
        )));
    }
    let commit = project.commit(&arguments.reference);
    let plan = file.plan_with(&arguments.name, &commit);
    let job = select(&plan, arguments, &commit)?;
    let id = JobId(ID.into());
    let mut spec = job
        .spec_with(&id, Vec::new(), secrets(job, arguments)?)
        .map_err(|reason| usage(format!("{} cannot run: {reason}", quoted(&job.name))))?;
    let root = project.root.context("a job needs a Git working tree")?;
    let directory = DataDirectory::open(&root)?;
    let inputs = gather_inputs(&directory, &plan, job, &arguments.input)?;

    let mut payload = MachineJob::parse(&spec.payload).map_err(usage)?;
    use_working_tree(&mut payload, &root, &directory, &commit.reference)?;
    spec.payload = json!(payload);
    let machines = machines(arguments.config.as_deref(), &payload, &mut spec)?;
    let attempt = Attempt::new(&machines, &id, TOKEN, &spec).map_err(usage)?;
    let kept = artifacts_folder(&directory.path, &id, TOKEN).expect("the id is plain");
    let results = directory.results(job);
    // If this run is killed, no job must get the files of an earlier one.
    for stale in [&kept, &results].into_iter().filter(|it| it.exists()) {
        fs::remove_dir_all(stale)?;
    }
    let report = supervise(machines, &directory.path, attempt, &inputs, json)
        .await
        .map_err(|error| CommandError::new(UNFIT, error))
        .context("could not run jobs on this host")?;
    let (code, result) = conclusion(&report);
    // A job that has run may have kept nothing.
    if matches!(code, 0 | FAILED) || kept.exists() {
        fs::create_dir_all(&results)?;
    }
    let artifacts = kept.exists().then_some(results);
    if let Some(results) = &artifacts {
        fs::rename(kept, results)?;
        notify(&format!(
            "the artifacts are in {}",
            shortened(results).display()
        ));
    }
    notify(&format!("{} {result}", quoted(&job.name)));
    if json {
        let artifacts = artifacts.as_deref().map(Path::to_string_lossy);
        let line = json!({ "name": job.name, "outcome": report.outcome(), "artifacts": artifacts });
        ignore_broken_pipe(json_line(&mut io::stdout(), &line))?;
    }
    Ok(ExitCode::from(code))
}

fn select<'a>(
    plan: &'a [PlannedJob],
    arguments: &RunJobArgs,
    commit: &Commit,
) -> CommandResult<&'a PlannedJob> {
    let shards = Vec::from_iter(plan.iter().filter(|job| job.base_name() == arguments.name));
    let problem = match (shards.len(), arguments.shard.map(|index| index as usize)) {
        (1, None) => return Ok(shards[0]),
        (count, Some(index @ 1..)) if index <= count => return Ok(shards[index - 1]),
        (0, _) => {
            format!("does not run for {commit}; name another ref with --branch, --tag or --base")
        }
        (1, _) => "is a single job; remove --shard".into(),
        (count, _) => format!("has {count} shards; choose one with --shard 1 to {count}"),
    };
    Err(usage(format!("{} {problem}", quoted(&arguments.name))))
}

/// Returns the value of each secret variable.
fn secrets(job: &PlannedJob, arguments: &RunJobArgs) -> CommandResult<BTreeMap<String, String>> {
    let given = arguments
        .secret
        .iter()
        .map(secret)
        .collect::<Result<BTreeMap<_, _>, _>>()?;
    let wanted = job.secrets();
    if let Some(name) = given
        .keys()
        .find(|name| wanted.values().all(|it| it != *name))
    {
        return Err(usage(format!(
            "the job has no secret {}; it has {}",
            quoted(name),
            listed(wanted.values())
        )));
    }
    let value = |(variable, name): (String, String)| match given.get(&name) {
        Some(value) => Ok((variable, value.clone())),
        None => Err(usage(format!(
            "the job needs a secret; pass --secret {name}=FILE"
        ))),
    };
    wanted.into_iter().map(value).collect()
}

/// Returns a directory with the files of `given`, or else with the artifacts of the job's needs.
fn gather_inputs(
    directory: &DataDirectory,
    plan: &[PlannedJob],
    job: &PlannedJob,
    given: &[PathBuf],
) -> CommandResult<PathBuf> {
    let inputs = directory.scratch.join("inputs");
    fs::create_dir(&inputs)?;
    for source in given {
        let problem = match source.canonicalize() {
            Ok(real) if inputs.starts_with(&real) => "it contains the job's own files".into(),
            Ok(real) if !real.is_dir() => "it is not a directory".into(),
            Ok(_) => {
                merge(source, &inputs, given)?;
                continue;
            }
            Err(error) => error.to_string(),
        };
        return Err(usage(format!(
            "could not use --input {}: {problem}",
            source.display()
        )));
    }
    let names = job.all_needs(plan);
    let needs = plan.iter().filter(|it| names.contains(&it.name));
    let mut merged: Vec<&PlannedJob> = Vec::new();
    for need in needs.filter(|it| given.is_empty() && it.has_artifacts()) {
        let (results, name) = (directory.results(need), quoted(&need.name));
        if !results.exists() {
            return Err(usage(format!(
                "the job needs the artifacts of {name}; run that job first, or pass --input DIR"
            )));
        }
        notify(&format!(
            "using the artifacts of the last local run of {name}"
        ));
        let replaced = need.all_needs(plan);
        let unrelated = merged.iter().filter(|it| !replaced.contains(&it.name));
        let unrelated = Vec::from_iter(unrelated.map(|it| directory.results(it)));
        merge(&results, &inputs, &unrelated)?;
        merged.push(need);
    }
    Ok(inputs)
}

/// Points the job at a snapshot of the working tree.
fn use_working_tree(
    job: &mut MachineJob,
    root: &Path,
    directory: &DataDirectory,
    reference: &Ref,
) -> CommandResult<()> {
    let source = directory.scratch.join("source.git");
    let with_submodules = std::mem::take(&mut job.checkout.submodules);
    let snapshot = snapshot(root, &source, reference, with_submodules)
        .context("could not read the working tree")?;
    if let Some(base) = &job.base {
        let (root, refspec) = (
            root.to_string_lossy(),
            format!("refs/heads/{base}:refs/heads/{base}"),
        );
        let copy = Git::new(&source).with("GIT_DIR", &source);
        if copy
            .text(&["rev-parse", "--verify", &format!("refs/heads/{base}")])
            .is_err()
        {
            copy.run(&["fetch", "--no-auto-gc", &root, &refspec])
                .context("could not read the base branch")?;
        }
    }
    let content = match snapshot.has_changes {
        true => "the working tree, including uncommitted changes and new files",
        false => "HEAD, since nothing is uncommitted",
    };
    notify(&format!("running as for {reference}, on {content}"));
    job.repository = Some(source.to_string_lossy().parse().map_err(usage)?);
    job.revision = Some(snapshot.revision);
    Ok(())
}

/// Returns the settings of a host that permits the job.
fn machines(
    config: Option<&Path>,
    job: &MachineJob,
    spec: &mut JobSpec,
) -> CommandResult<Machines> {
    let configured = config
        .map(read_file)
        .transpose()?
        .and_then(|it| it.machines);
    let images = job
        .services
        .values()
        .map(|it| &it.image)
        .chain([&job.image]);
    let source = |url| Source {
        url,
        user: None,
        token_file: None,
    };
    let machines = Machines {
        registries: Vec::from_iter(images.filter_map(|it| it.parse::<Image>().ok()?.repository())),
        image_folders: vec!["/".into()],
        sources: Vec::from_iter(job.repository.clone().map(source)),
        nested_virtualization: true,
        ..configured.unwrap_or_default()
    };
    if config.is_none() && machines.size(&spec.labels).is_err() {
        notify("using the default size; --config FILE can define the job's size in [machines]");
        spec.labels.clear();
    }
    machines.complete().map_err(usage)
}

/// Runs the attempt. The first signal cancels it, and the second kills it.
async fn supervise(
    machines: Machines,
    data_dir: &Path,
    attempt: Attempt,
    inputs: &Path,
    json: bool,
) -> io::Result<Report> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut next_signal = async || {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    };
    let cancel = Notify::new();
    let killed = async {
        next_signal().await;
        notify("cancelling the job; press Ctrl-C again to kill it");
        cancel.notify_one();
        next_signal().await;
    };
    let print = |stream, bytes: &[u8]| {
        // The job continues without a reader, because the exit code is its result.
        let _ = match stream {
            Stream::Stdout if !json => io::stdout()
                .write_all(bytes)
                .and_then(|()| io::stdout().flush()),
            Stream::Stdout | Stream::Stderr => io::stderr().write_all(bytes),
        };
    };
    tokio::select! {
        report = run_locally(machines, data_dir, attempt, inputs, cancel.notified(), print) => report,
        () = killed => Ok(Report::Cancelled),
    }
}

/// Returns the exit code, and the words that follow the job's name.
fn conclusion(report: &Report) -> (u8, String) {
    match report {
        Report::Succeeded { .. } => (0, "passed".into()),
        Report::Failed { error, permanent } if *permanent => {
            (USAGE, format!("cannot run: {error}"))
        }
        Report::Failed { error, .. } => (FAILED, format!("failed: {error}")),
        Report::TimedOut => (FAILED, "exceeded its time limit".into()),
        Report::Lost => (
            UNKNOWN,
            "has no result; `mvm-ci doctor` checks this host".into(),
        ),
        Report::Cancelled => (INTERRUPTED, "was cancelled".into()),
    }
}

fn notify(text: &str) {
    // Standard error may be closed.
    let _ = print_notice(text);
}
