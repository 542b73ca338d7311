//! `mvm-ci flow start`, `run` and `response`.

use std::{
    io::{self, Write as _},
    process::ExitCode,
    time::{Duration, Instant},
};

use mvm_flow_core::{
    api::{ResponseReply, StartRequest, StartedReply},
    id::ExecutionId,
    journal::State,
};
use serde_json::Value;

use super::client::{Client, FlowError};
use crate::{
    cli::{OneFlowArgs, StartWhat},
    command_error::CommandResult,
    commands::{
        connect,
        output::{self, printable},
    },
    exit_codes::INTERRUPTED,
};

/// How long an engine may be away while somebody waits for a response: so long a restart may take.
const AWAY_MAX: Duration = Duration::from_secs(30);
/// The pause before it is asked again.
const PAUSE: Duration = Duration::from_millis(300);

pub(super) async fn start(what: &StartWhat, wait: bool) -> CommandResult<ExitCode> {
    let request = StartRequest {
        module: what.module.name.clone(),
        version: what.module.version.clone(),
        workflow: what.workflow.clone(),
        input: connect::json("the input", &what.input)?,
    };
    let client = Client::new(&what.engine)?;
    let id = client.start(&request).await?;
    if wait {
        return unless_interrupted(id, run(&client, id, what.engine.json)).await;
    }
    let mut output = io::stdout().lock();
    match what.engine.json {
        true => output::json_line(&mut output, &StartedReply { id })?,
        false => writeln!(output, "{id}")?,
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn response(arguments: &OneFlowArgs) -> CommandResult<ExitCode> {
    let client = Client::new(&arguments.engine)?;
    let id = arguments.id;
    unless_interrupted(id, answer(&client, id, arguments.engine.json)).await
}

/// Waits for the response, and prints it.
async fn answer(client: &Client, id: ExecutionId, json: bool) -> CommandResult<()> {
    let response = patiently(async || client.response(id).await).await?;
    Ok(tell(id, response, json)?)
}

/// Tells the id, and waits for the response, or for the end where none is declared.
async fn run(client: &Client, id: ExecutionId, json: bool) -> CommandResult<()> {
    output::say(&format!("workflow {id}"))?;
    let response = patiently(async || client.response(id).await).await?;
    if response.is_null() {
        // A workflow that declares no response has this one from its beginning: it tells nothing before the end.
        ended(client, id).await?;
    }
    Ok(tell(id, response, json)?)
}

/// Waits for the end; one that is not good is an error.
async fn ended(client: &Client, id: ExecutionId) -> Result<(), FlowError> {
    loop {
        let shown = patiently(async || client.ended(id).await).await?;
        let how = match shown.state {
            State::Completed => return Ok(()),
            State::Failed => Some("failed"),
            State::Cancelled => Some("was cancelled"),
            State::Ready | State::Running | State::Waiting | State::Paused => None,
        };
        if let Some(how) = how {
            let reason = shown.reason.unwrap_or_default();
            let why = printable(&format!("workflow {id} {how}: {reason}"));
            return Err(FlowError::Ended { why });
        }
        // An engine of an earlier version does not wait.
        tokio::time::sleep(PAUSE).await;
    }
}

/// Waits, at most until Ctrl-C, which does nothing to the workflow.
async fn unless_interrupted(
    id: ExecutionId,
    waiting: impl Future<Output = CommandResult<()>>,
) -> CommandResult<ExitCode> {
    tokio::select! {
        // Ctrl-C is heard before the id is told.
        biased;
        _ = tokio::signal::ctrl_c() => {
            output::say(&format!(
                "workflow {id} continues; `mvm-ci flow show {id}` shows its state, `mvm-ci flow cancel {id}` ends it"
            ))?;
            Ok(ExitCode::from(INTERRUPTED))
        }
        waited = waiting => waited.map(|()| ExitCode::SUCCESS),
    }
}

fn tell(id: ExecutionId, response: Value, json: bool) -> io::Result<()> {
    let mut output = io::stdout().lock();
    match json {
        true => output::json_line(&mut output, &ResponseReply { id, response }),
        false => writeln!(output, "{response}"),
    }
}

/// Asks again after an engine that went away, since the workflow outlives it.
async fn patiently<T>(ask: impl AsyncFn() -> Result<T, FlowError>) -> Result<T, FlowError> {
    let mut seen = Instant::now();
    loop {
        match ask().await {
            // There was somebody until now.
            Err(FlowError::Lost { .. }) => seen = Instant::now(),
            Err(FlowError::Unreachable { .. } | FlowError::Unavailable { .. })
                if seen.elapsed() < AWAY_MAX => {}
            ended => return ended,
        }
        tokio::time::sleep(PAUSE).await;
    }
}
