//! `mvm-ci job logs --full`: output that is longer than the log, from a node's disk.

use std::{
    io::{self, Write},
    process::ExitCode,
};

use mvm_client::{Client, Download};
use mvm_queue_core::{Attempt, JobId, Stream};

use super::logs;
use crate::{
    cli::LogsArgs,
    command_error::CommandResult,
    commands::{connect::InputError, members, output},
};

pub(super) async fn full_output(
    client: &Client,
    arguments: &LogsArgs,
    json: bool,
) -> CommandResult<ExitCode> {
    if json {
        let why = "--full prints bytes as the job wrote them, so it cannot be used with --json"
            .to_owned();
        return Err(InputError::Flags { why }.into());
    }
    let attempts = client.attempts(&arguments.id).await?;
    let is_wanted = |attempt: &&Attempt| {
        arguments
            .attempt
            .is_none_or(|wanted| attempt.token.0 == wanted)
    };
    if let Some(attempt) = attempts.iter().rfind(is_wanted)
        && from_disk(client, &arguments.id, attempt).await?
    {
        return Ok(ExitCode::SUCCESS);
    }
    // The log is either complete or names the location of the rest.
    logs::logs(client, arguments, false).await
}

/// Prints both streams, and returns whether the node has them.
async fn from_disk(client: &Client, job: &JobId, attempt: &Attempt) -> CommandResult<bool> {
    let cluster = client.cluster().await?;
    // Any node passes on the output of a remote worker, or of a node that has left.
    let is_own = attempt.worker == format!("node{}", attempt.node);
    let home = cluster
        .members
        .iter()
        .find(|it| is_own && it.id == attempt.node);
    let node = match home {
        Some(member) => members::client_of(client, &cluster, member, client.deadline())?,
        None => client.clone(),
    };
    let stdout = match node.long_output(job, attempt.token, Stream::Stdout).await {
        Ok(Some(stdout)) => stdout,
        Ok(None) => return Ok(false),
        // A node is down or older, and most logs are complete.
        Err(error) if home.is_none() => {
            let error = output::printable(&error.to_string());
            output::print_notice(&format!("this is only the log: {error}"))?;
            return Ok(false);
        }
        Err(error) => return Err(error.into()),
    };
    copy(stdout, io::stdout()).await?;
    if let Some(stderr) = node.long_output(job, attempt.token, Stream::Stderr).await? {
        copy(stderr, io::stderr()).await?;
    }
    Ok(true)
}

pub(super) async fn copy(mut download: Download, mut to: impl Write) -> CommandResult<()> {
    while let Some(piece) = download.next().await? {
        to.write_all(&piece)?;
    }
    Ok(to.flush()?)
}
