//! Requests that wait for commands, units, ports and console output.

use std::{sync::Arc, time::Duration};

use mvm_agent::client::AgentError;
use mvm_clock::Instant;
use mvm_lab_core::{
    event::{Event, milliseconds},
    machine::{MachineError, UnitState},
    wait::{self, POLL_INTERVAL, ProbeResult, WaitError},
};
use serde_json::{Value, json};

use crate::{
    command_output::{CommandResult, exit_code},
    files::quoted,
    machine::{ScriptMachine, console_lines},
    session::ScriptSession,
    wire::{RequestError, RequestResult, RequestTimeout},
};

/// The default timeout of `execute`.
const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// The minimum time for one probe, however little of the wait is left.
const SHORTEST_PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Messages of `systemctl` that a retry cannot fix. Any other failure counts as transient, because
/// systemd may be re-executing itself or be overloaded.
const PERMANENT_ERRORS: [&str; 3] = ["no such user", "Unit name", "mangle unit name"];
/// The length of the output that a message includes.
const SHOWN_CHARACTERS: usize = 500;

impl ScriptSession<'_> {
    /// Repeats a command until it succeeds or fails as requested.
    ///
    /// A wait for success gives each run the remaining time. A wait for failure gives each run the
    /// full timeout, because a command that times out counts as failed.
    pub(crate) async fn wait_until(
        &self,
        machine: &Arc<ScriptMachine>,
        command: String,
        succeeds: bool,
        timeout: RequestTimeout,
    ) -> RequestResult {
        let inner = self.ensure_up(machine).await?;
        let began = Instant::now();
        let allowed = timeout.get();
        let wanted = if succeeds { "succeed" } else { "fail" };
        let ended = loop {
            let each = if succeeds {
                allowed
                    .saturating_sub(began.elapsed())
                    .max(SHORTEST_PROBE_TIMEOUT)
            } else {
                allowed.max(SHORTEST_PROBE_TIMEOUT)
            };
            let looking = Instant::now();
            let ended = self.run_command(inner, &command, Some(each)).await?;
            if (ended.status == 0) == succeeds {
                break ended;
            }
            let left = allowed.saturating_sub(began.elapsed());
            mvm_clock::sleep(wait::pause(looking.elapsed(), left)).await;
            let elapsed = began.elapsed();
            if elapsed >= allowed {
                return Err(RequestError::from(WaitError {
                    condition: format!(
                        "{command} on {} {wanted}",
                        inner.name(),
                        command = mvm_text::quoted(command)
                    ),
                    elapsed,
                    allowed,
                    observation: describe_result(&ended),
                }));
            }
        };
        self.run.recorder.record(Event::Command {
            machine: inner.name().to_owned(),
            told_as: format!("waited until it {wanted}s"),
            command,
            status: ended.status,
            duration_ms: milliseconds(began.elapsed()),
        });
        Ok(ended.stdout.into())
    }

    pub(crate) async fn wait_for_port(
        &self,
        machine: &Arc<ScriptMachine>,
        address: &str,
        port: u16,
        open: bool,
        timeout: RequestTimeout,
    ) -> RequestResult {
        let inner = self.ensure_up(machine).await?;
        let agent = inner.agent()?;
        let waited = if open {
            agent.wait_for_port(address, port, timeout.get()).await
        } else {
            let probe = || async {
                match agent.wait_for_port(address, port, Duration::ZERO).await {
                    Ok(()) => ProbeResult::NotYet("a connection was accepted".to_owned()),
                    Err(AgentError::PortClosed { .. }) => ProbeResult::Done(Ok(())),
                    Err(error) => ProbeResult::Done(Err(error)),
                }
            };
            let condition = format!("port {port} of {address} closed on {}", inner.name());
            wait::until(&condition, timeout.get().max(SHORTEST_PROBE_TIMEOUT), probe).await?
        };
        match waited {
            // The name is not in /etc/hosts. bash resolves it through libc, and tries all its
            // addresses.
            Err(AgentError::Guest { .. }) => {
                let connect = format!("exec 3<>/dev/tcp/{}/{port}", quoted(address));
                self.wait_until(machine, connect, open, timeout).await
            }
            waited => {
                waited.map_err(|source| inner.agent_error(source))?;
                Ok(Value::Null)
            }
        }
    }

    pub(crate) async fn systemctl(
        &self,
        machine: &Arc<ScriptMachine>,
        arguments: &str,
        user: Option<&str>,
    ) -> RequestResult {
        let inner = self.ensure_up(machine).await?;
        let (status, stdout) = match inner.systemctl_command(arguments, user) {
            // Run it as an ordinary command, because the arguments may continue as a pipeline.
            Some(command) => {
                let allowed = Some(SYSTEMCTL_TIMEOUT);
                let ended = self.run_command(inner, &command, allowed).await?;
                (ended.status, ended.stdout)
            }
            None => {
                let output = inner.systemctl(arguments, user).await?;
                let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
                (exit_code(output.status), stdout)
            }
        };
        Ok(json!({ "status": status, "stdout": stdout }))
    }

    pub(crate) async fn unit(
        &self,
        machine: &Arc<ScriptMachine>,
        unit: &str,
        user: Option<&str>,
    ) -> RequestResult {
        let state = self.ensure_up(machine).await?.unit(unit, user).await?;
        Ok(json!({
            "active_state": state.active_state,
            "has_job": state.has_job,
            "properties": state.properties,
        }))
    }

    /// Waits until a unit is active. Fails early if the unit has failed, or is inactive without a
    /// pending job. Retries while systemd does not respond.
    pub(crate) async fn wait_for_unit(
        &self,
        machine: &Arc<ScriptMachine>,
        unit: &str,
        user: Option<&str>,
        timeout: RequestTimeout,
    ) -> RequestResult {
        let inner = self.ensure_up(machine).await?;
        let probe = || async {
            match inner.unit(unit, user).await {
                Ok(state) if is_settled(&state) => ProbeResult::Done(Ok(state)),
                Ok(state) => ProbeResult::NotYet(format!("it is {}", state.active_state)),
                Err(error) if is_transient(&error) => ProbeResult::NotYet(error.to_string()),
                Err(error) => ProbeResult::Done(Err(error)),
            }
        };
        let name = inner.name();
        let condition = format!("unit {unit} active on {name}");
        let allowed = timeout.get().max(SHORTEST_PROBE_TIMEOUT);
        let state = wait::until(&condition, allowed, probe).await??;
        match state.active_state.as_str() {
            "active" => Ok(Value::Null),
            "failed" => {
                let journal = match user {
                    None => inner.unit_journal(&state).await,
                    Some(_) => Vec::new(),
                };
                let shown = journal.iter().map(|line| format!("\n  journal: {line}"));
                Err(RequestError::assertion(format!(
                    "unit {unit} on {name} reached state \"failed\"{}",
                    shown.collect::<String>()
                )))
            }
            _ => {
                let why = match state.properties.get("LoadState").map(String::as_str) {
                    Some("not-found") => ": there is no such unit",
                    _ => "",
                };
                Err(RequestError::assertion(format!(
                    "unit {unit} on {name} is inactive and there are no pending jobs{why}"
                )))
            }
        }
    }

    /// Returns the console's lines from `start` on, and its partial last line. Waits up to `wait`
    /// for either to be new. Lines from before the machine's last start are skipped.
    pub(crate) async fn console(
        &self,
        machine: &ScriptMachine,
        start: usize,
        known: &str,
        wait: RequestTimeout,
    ) -> RequestResult {
        let began = Instant::now();
        let allowed = wait.get();
        let start = start.max(machine.console_start());
        loop {
            let begun = machine.inner.console().begun();
            let lines = console_lines(machine.inner.console_log().as_path(), start).await;
            if !lines.is_empty() || begun != known || began.elapsed() >= allowed {
                let waited = began.elapsed().as_secs_f64();
                return Ok(
                    json!({ "start": start, "lines": lines, "begun": begun, "waited": waited }),
                );
            }
            // No more output comes from a machine that failed to start, or whose QEMU was killed.
            let missing = machine
                .take_start_error()
                .or_else(|| machine.inner.take_lost());
            if let Some(error) = missing {
                return Err(RequestError::of_start(error));
            }
            mvm_clock::sleep(POLL_INTERVAL).await;
            // Detects an exit, which flushes the last lines. Skipped during a start, when there is
            // no agent and the call would block.
            if machine.inner.agent().is_ok() {
                machine.inner.is_on().await;
            }
        }
    }
}

/// Returns whether a unit has reached a stable state.
fn is_settled(state: &UnitState) -> bool {
    match state.active_state.as_str() {
        "active" | "failed" => true,
        "inactive" => !state.has_job,
        _ => false,
    }
}

/// Returns whether a failed query for a unit is worth retrying.
fn is_transient(error: &MachineError) -> bool {
    match error {
        MachineError::Command { output, .. } => !PERMANENT_ERRORS
            .iter()
            .any(|message| output.contains(message)),
        _ => false,
    }
}

fn describe_result(ended: &CommandResult) -> String {
    let how = if ended.timed_out {
        "the command timed out".to_owned()
    } else {
        format!("exit code {}", ended.status)
    };
    let output = format!("{}{}", ended.stdout, ended.stderr);
    let output = output.trim();
    let start = output.chars().count().saturating_sub(SHOWN_CHARACTERS);
    let tail: String = output.chars().skip(start).collect();
    if tail.is_empty() {
        how
    } else {
        format!("{how}, {tail}", tail = mvm_text::quoted(tail))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_systemd_that_does_not_answer_is_asked_again() {
        for (message, expected) in [
            ("Failed to connect to bus: Connection refused", true),
            ("Failed to get properties: Connection timed out", true),
            ("id: 'carol': no such user", false),
            (
                "Failed to get properties: Unit name a@.service is missing the instance name.",
                false,
            ),
        ] {
            let error = MachineError::Command {
                machine: "a".to_owned(),
                command: "systemctl show".to_owned(),
                how: "ended: exit code 1".to_owned(),
                output: format!("\n  stderr: {message}"),
            };
            assert_eq!(is_transient(&error), expected, "{message}");
        }
        let off = MachineError::Off {
            machine: "a".to_owned(),
        };
        assert!(!is_transient(&off));
    }
}
