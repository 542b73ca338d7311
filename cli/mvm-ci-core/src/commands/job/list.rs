//! `mvm-ci job list`.

use std::{io, pin::pin, process::ExitCode};

use futures_util::TryStreamExt as _;
use jiff::Timestamp;
use mvm_client::{Client, JobView, JobsQuery};
use mvm_queue_core::{Filter, Order, PAGE_MAX, UnixMillis, WaitsFor, is_deployment};

use crate::{
    cli::{ListArgs, TimeArg},
    command_error::CommandResult,
    commands::{
        connect::InputError,
        output::{self, Cell},
    },
};

pub(super) async fn list(
    client: &Client,
    arguments: ListArgs,
    json: bool,
) -> CommandResult<ExitCode> {
    let wanted = if arguments.all {
        None
    } else {
        Some(arguments.limit)
    };
    let shows_tasks = json || arguments.label.is_some();
    let mut jobs = pin!(client.all_jobs(query(arguments)?));
    let mut output = io::stdout().lock();
    let mut rows = vec![header()];
    let mut listed = 0;
    let mut more = false;
    while let Some(job) = jobs.try_next().await? {
        // Each push has several, which matter only if they fail.
        if job.spec.kind == mvm_node_core::TASK_KIND && job.error.is_none() && !shows_tasks {
            continue;
        }
        if wanted == Some(listed) {
            more = true;
            break;
        }
        listed += 1;
        if json {
            output::json_line(&mut output, &job)?;
        } else {
            rows.push(row(&job));
        }
    }
    if !json {
        output::table(&mut output, &rows)?;
    }
    if more {
        output::print_notice("there are more; see --limit and --all")?;
    }
    Ok(ExitCode::SUCCESS)
}

fn query(arguments: ListArgs) -> Result<JobsQuery, InputError> {
    let filter = Filter {
        state: arguments.state,
        label: arguments.label,
        submitted_on: arguments.submitted_on,
        claimed_on: arguments.claimed_on,
        created_from_ms: arguments.since.map(earlier).transpose()?,
        created_before_ms: None,
    };
    let order = if arguments.oldest_first {
        Order::OldestFirst
    } else {
        Order::NewestFirst
    };
    let limit = if arguments.all {
        PAGE_MAX
    } else {
        // Fetch one extra entry to detect whether the list is truncated.
        arguments.limit.saturating_add(1).min(PAGE_MAX)
    };
    Ok(JobsQuery {
        order,
        limit,
        ..JobsQuery::new(filter)
    })
}

fn earlier(when: TimeArg) -> Result<UnixMillis, InputError> {
    let time = match when {
        TimeArg::At(time) => Ok(time),
        TimeArg::Distance(distance) => Timestamp::now().checked_sub(distance),
    };
    let time = time.map_err(|_| InputError::Time)?;
    Ok(UnixMillis(time.as_millisecond()))
}

fn header() -> Vec<Cell> {
    let titles = ["ID", "STATE", "KIND", "AGE", "ATTEMPTS", "ABOUT"];
    titles.map(Cell::plain).into()
}

fn row(job: &JobView) -> Vec<Cell> {
    let about = match (&job.waits_for, &job.error, &job.claimed_by) {
        _ if job.paused.is_some() && is_deployment(&job.spec) => "held".to_owned(),
        (Some(WaitsFor::Paused), _, _) => "paused".to_owned(),
        (Some(WaitsFor::Backoff), Some(error), _) => format!("waits for backoff: {error}"),
        (Some(waits_for), _, _) => format!("waits for {}", waits_for.as_str().replace('_', " ")),
        (None, Some(error), _) => error.clone(),
        (None, None, Some(worker)) => format!("worker {worker}"),
        (None, None, None) => String::new(),
    };
    let names = ["name", "branch"]
        .into_iter()
        .filter(|_| job.spec.kind == mvm_job_core::KIND)
        .filter_map(|field| job.spec.payload[field].as_str());
    let about = Vec::from_iter(names.chain([&*about])).join(", ");
    vec![
        Cell::plain(&*job.id.0),
        Cell::state(job.state),
        Cell::plain(&*job.spec.kind),
        Cell::plain(output::age(job.created_at_ms)),
        Cell::plain(job.attempts.to_string()),
        Cell::plain(about),
    ]
}
