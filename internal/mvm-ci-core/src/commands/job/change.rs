//! `mvm-ci job cancel`, `retry` and `delete`.

use std::{
    io::{self, Write as _},
    process::ExitCode,
};

use mvm_client::{Changed, Client};
use mvm_queue_core::JobId;

use crate::{command_error::CommandResult, commands::output};

pub(super) async fn cancel(client: &Client, id: &JobId, json: bool) -> CommandResult<ExitCode> {
    let changed = client.cancel(id).await?;
    print_state(&changed, json)?;
    if !changed.state.is_finished() {
        output::print_notice("its worker was asked to stop it")?;
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn retry(client: &Client, id: &JobId, json: bool) -> CommandResult<ExitCode> {
    print_state(&client.retry(id).await?, json)?;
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
