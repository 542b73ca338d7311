//! `mvm-ci job check`: validates a job file, and lists the jobs of one ref.

use std::{io, process::ExitCode};

use mvm_job_core::Machines;
use mvm_node_core::{
    config::read_file,
    repository::{Commit, JobsFile, PlannedJob, Policy, Ref, Trigger},
};
use mvm_text::{counted, listed};
use serde_json::json;

use super::{Project, usage};
use crate::{
    cli::CheckJobsArgs,
    command_error::CommandResult,
    commands::output::{Cell, CellStyle, ignore_broken_pipe, json_line, print_notice, table},
    exit_codes::FAILED,
};

/// The settings from `--config`.
#[derive(Default)]
struct Node {
    jobs_file: Option<String>,
    policy: Option<Policy>,
    machines: Option<Machines>,
}

pub(crate) fn check(arguments: &CheckJobsArgs, json: bool) -> CommandResult<ExitCode> {
    let Node {
        jobs_file,
        policy,
        machines,
    } = node(arguments)?;
    let project = Project::find(arguments.file.as_deref(), jobs_file.as_deref());
    let file = project.jobs(|name, bytes| {
        JobsFile::parse(name, bytes, policy.as_ref()).map_err(|problem| {
            match policy.is_none() && JobsFile::parse_alone(name, bytes).is_ok() {
                true => format!("{problem} (pass --config if it is a job of the node)"),
                false => problem,
            }
        })
    })?;
    let commit = project.commit(&arguments.reference);
    let plan = file.plan(&commit);
    ignore_broken_pipe(print_notice(&format!(
        "{} is valid; {} gets {}{}",
        project.file.display(),
        commit,
        counted(plan.len(), "job", "jobs"),
        if policy.is_some() {
            ""
        } else {
            " (--config also checks a node's permissions)"
        },
    )))?;
    let mut warnings = file.warnings(machines.as_ref());
    if let Some(files) = project.git(&[
        "ls-files",
        "-z",
        "--cached",
        "--others",
        "--exclude-standard",
    ]) {
        warnings.extend(file.unused_paths(&Vec::from_iter(files.split('\0'))));
    }
    for warning in warnings {
        ignore_broken_pipe(print_notice(&format!("warning: {warning}")))?;
    }
    let mut output = io::stdout().lock();
    ignore_broken_pipe(if json {
        plan.iter().try_for_each(|job| {
            let mut line = json!({
                "name": job.name,
                "needs": job.needs,
                "always": job.always,
                "deployment": job.deployment,
                "refusal": job.refusal,
            });
            if let Some(target) = &job.target {
                line["target"] = json!(target);
            }
            if job.manual {
                line["manual"] = json!(true);
            }
            json_line(&mut output, &line)
        })
    } else {
        let skipped = file
            .names()
            .filter(|name| plan.iter().all(|job| job.base_name() != *name));
        let skipped = skipped.map(|name| {
            let (state, reason) = absence(&file, name, &commit);
            vec![Cell::plain(name), Cell::plain(state), Cell::plain(reason)]
        });
        table(
            &mut output,
            &Vec::from_iter(plan.iter().map(row).chain(skipped)),
        )
    })?;
    let is_refused = plan.iter().any(|job| job.refusal.is_some());
    Ok(ExitCode::from(if is_refused { FAILED } else { 0 }))
}

fn node(arguments: &CheckJobsArgs) -> CommandResult<Node> {
    let Some(path) = &arguments.config else {
        return Ok(Node::default());
    };
    let settings = read_file(path)?;
    let repositories = settings.repository.unwrap_or_default();
    let (jobs_file, policy) = Policy::select(&repositories, arguments.repo.as_ref())
        .map_err(|problem| usage(format!("{}: {problem}", path.display())))?;
    // `Machines::complete` would open files that only the node may have.
    let mut machines = settings.machines;
    for directory in machines.iter_mut().flat_map(|it| &mut it.image_folders) {
        *directory = std::env::current_dir()?.join(directory.as_path());
    }
    Ok(Node {
        jobs_file: Some(jobs_file),
        policy: Some(policy),
        machines,
    })
}

/// Returns the state of a job that the commit does not get, and the reason.
fn absence(file: &JobsFile<'_>, name: &str, commit: &Commit) -> (&'static str, String) {
    let own_plan = file.plan_with(name, commit);
    if let Some(line) = file.schedule(name)
        && own_plan.iter().any(|job| job.base_name() == name)
    {
        return ("scheduled", format!("at `{line}` in UTC"));
    }
    let reason = match (
        &commit.reference,
        &commit.trigger,
        file.is_for_requests(name),
    ) {
        (Ref::Fork(_), ..) if file.schedule(name).is_some() => "it has a `schedule`",
        (Ref::Branch(_), Trigger::Request(..), _) => "not in its `pull_requests`",
        (Ref::Fork(_), Trigger::Request(..), true) => "not in its `pull_requests`, or no `forks`",
        (Ref::Branch(_), _, true) => "not in its `branches`; --base shows a pull request",
        (Ref::Branch(_), _, false) => "not in its `branches`",
        (Ref::Tag(_), ..) => "not in its `tags`",
        (Ref::Fork(_), ..) => "without `forks = true`",
    };
    ("skipped", reason.into())
}

fn row(job: &PlannedJob) -> Vec<Cell> {
    let verb = match &job.target {
        Some(target) => &format!("deploys to {target}"),
        None if job.deployment => "deploys",
        None => "runs",
    };
    let (runs, needs) = (Cell::new(verb, CellStyle::Good), listed(&job.needs));
    let (state, detail) = match &job.refusal {
        Some(reason) => (Cell::new("refused", CellStyle::Bad), reason.clone()),
        None if job.needs.is_empty() => (runs, String::new()),
        None if job.always => (runs, format!("after any result of {needs}")),
        None => (runs, format!("after the success of {needs}")),
    };
    let conditions = [
        (job.manual, "on a manual start"),
        (job.has_paths(), "if its paths changed"),
        (!detail.is_empty(), &*detail),
    ];
    let detail = Vec::from_iter(conditions.iter().filter(|it| it.0).map(|it| it.1)).join(", ");
    vec![Cell::plain(&job.name), state, Cell::plain(detail)]
}
