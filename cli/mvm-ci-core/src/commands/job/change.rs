//! `mvm-ci job cancel`, `retry`, `rerun`, `release` and `delete`.

use std::{
    io::{self, Write as _},
    process::ExitCode,
};

use mvm_client::{Changed, Client, LogPlace};
use mvm_queue_core::{FencingToken, JobId, JobState};

use super::{completion, logs};
use crate::{cli::RerunArgs, command_error::CommandResult, commands::output};

pub(super) async fn cancel(client: &Client, id: &JobId, json: bool) -> CommandResult<ExitCode> {
    let changed = client.cancel(id).await?;
    print_state(&changed, json)?;
    if !changed.state.is_finished() {
        output::print_notice("its worker was asked to stop it")?;
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn retry(client: &Client, id: &JobId, json: bool) -> CommandResult<ExitCode> {
    let changed = client.retry(id).await?;
    print_state(&changed, json)?;
    if changed.id != *id {
        output::print_notice(&format!(
            "job {id} runs again as the new job {}, with the current configuration",
            changed.id
        ))?;
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn rerun(
    client: &Client,
    arguments: &RerunArgs,
    json: bool,
) -> CommandResult<ExitCode> {
    let new = match arguments.force {
        true => client.force_rerun(&arguments.id).await?,
        false => client.rerun(&arguments.id).await?,
    };
    let (id, interrupt) = (&new.id, completion::catch_interrupt()?);
    match (json, arguments.follow) {
        (true, _) => print_state(&new, json)?,
        (false, true) => output::print_notice(&format!("job {id}"))?,
        (false, false) => writeln!(io::stdout(), "{id}")?,
    }
    if arguments.follow {
        let beginning = LogPlace::beginning_of(FencingToken(1));
        return logs::follow(client, id, beginning, interrupt, json).await;
    }
    if new.state == JobState::Cancelled {
        output::print_notice(&format!(
            "the new job is cancelled; `mvm-ci job show {id}` has the reason"
        ))?;
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn release(client: &Client, id: &JobId, json: bool) -> CommandResult<ExitCode> {
    print_state(&client.release(id).await?, json)?;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn delete(client: &Client, id: &JobId, json: bool) -> CommandResult<ExitCode> {
    client.delete_job(id).await?;
    let mut output = io::stdout().lock();
    if json {
        output::json_line(&mut output, &serde_json::json!({"id": id, "deleted": true}))?;
    } else {
        writeln!(output, "{id} deleted")?;
        output::print_notice(
            "if it leaked a secret, replace the secret: backups and disks may keep copies",
        )?;
    }
    Ok(ExitCode::SUCCESS)
}

fn print_state(changed: &Changed, json: bool) -> io::Result<()> {
    let mut output = io::stdout().lock();
    if json {
        output::json_line(&mut output, changed)
    } else {
        writeln!(output, "{} {}", changed.id, changed.state)
    }
}
