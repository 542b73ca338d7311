//! Runs a script's commands with bash, as the NixOS test driver does. Foreground commands that are
//! [`plain`] skip the shell.
//!
//! A command is complete when it has exited and its stdout is closed. Processes that still hold its
//! stderr keep running, and their output is logged.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use mvm_agent::client::{AgentError, Command, Event as CommandEvent, ExitStatus};
use mvm_clock::{Instant, Watched};
use mvm_lab_core::{
    event::{Event, LogLevel, milliseconds},
    machine::{Machine, MachineError},
    run_folder::shell_line,
};
use parking_lot::Mutex as SyncMutex;
use serde_json::Value;

use crate::{
    command_output::{
        BackgroundCommand, CommandResult, OutputCollector, collect_in_background,
        log_remaining_stderr,
    },
    firewall,
    machine::ScriptMachine,
    plain,
    session::ScriptSession,
    shaping,
    wire::{RequestError, RequestResult, RequestTimeout},
};

/// An absolute path, because bash searches `PATH` for itself at startup if called by name.
const BASH: &str = "/bin/bash";
/// The shell's `$0`.
const BASH_NAME: &str = "bash";
/// Makes errors fatal, except for writes to a pipe whose reader has exited, as on NixOS.
const SHELL_PRELUDE: &str = "set -euo pipefail; trap '' PIPE; ";
/// The variables that bash would set for the last program of a command.
const BASH_VARIABLES: [(&str, &str); 2] = [("PWD", WORKING_DIRECTORY), ("SHLVL", "0")];
/// Variables with this prefix change the behaviour of bash, so it cannot be skipped.
const BASH_VARIABLE_PREFIX: &str = "BASH_";
/// The variables of a login. Without them, each shell would query the user database.
const LOGIN_VARIABLES: [(&str, &str); 2] = [("HOME", "/root"), ("USER", "root")];
/// The working directory of commands.
pub(crate) const WORKING_DIRECTORY: &str = "/tmp";
/// Scripts also use this command on machines without systemd.
const SYSTEMCTL: &str = "systemctl";

impl ScriptSession<'_> {
    /// Builds the shell invocation for a script's command.
    fn shell(&self, machine: &Machine, command: &str) -> Result<Command, MachineError> {
        self.warn_if_ineffective(machine.name(), command);
        shell_command(machine, command)
    }

    /// Builds a command that runs `words` without a shell.
    fn plain(&self, machine: &Machine, words: Vec<String>) -> Result<Command, MachineError> {
        let mut words = words.into_iter();
        let name = words.next().unwrap_or_default();
        let mut program = program(machine, &name)?.args(words);
        for (name, value) in BASH_VARIABLES {
            program = program.env(name, value);
        }
        Ok(program)
    }

    /// Warns about commands that probably do not have their intended effect.
    fn warn_if_ineffective(&self, machine: &str, command: &str) {
        for name in self.firewalls.lock().observe(machine, command) {
            self.warn(firewall::warning(&name), name);
        }
        let container = self.run.machine(machine).container();
        let is_real = container.is_some_and(|container| container.config.is_of_compose);
        if !is_real
            && shaping::concerns_eth0(command)
            && self.shaped.lock().insert(machine.to_owned())
        {
            self.warn(shaping::warning(machine), machine.to_owned());
        }
    }

    fn warn(&self, text: String, machine: String) {
        self.run.recorder.record(Event::Log {
            level: LogLevel::Warning,
            text,
            machine: Some(machine),
        });
    }

    /// Runs a command to completion.
    pub(crate) async fn run_command(
        &self,
        machine: &Machine,
        command: &str,
        allowed: Option<Duration>,
    ) -> Result<CommandResult, RequestError> {
        let words = words_without_shell(machine, command);
        if let Some([program, arguments @ ..]) = words.as_deref()
            && program == SYSTEMCTL
            && machine.has_systemctl_of_agent(arguments)
        {
            let output = machine.systemctl(&shell_line(arguments), None).await?;
            let mut collected = OutputCollector::new(machine, &self.run.recorder);
            collected.take_stdout(&output.stdout);
            collected.take_stderr(&output.stderr);
            return Ok(collected.finish(output.status));
        }
        let limited = |program: Command| match allowed {
            Some(allowed) => program.timeout(allowed),
            None => program,
        };
        let shell = limited(self.shell(machine, command)?);
        let started = match words {
            Some(words) => match limited(self.plain(machine, words)?).spawn().await {
                // If the program cannot start, let bash produce its usual message and exit code.
                Err(AgentError::Guest { .. }) => shell.spawn().await,
                started => started,
            },
            None => shell.spawn().await,
        };
        let failed = |source| RequestError::from(machine.agent_error(source));
        let mut running = started.map_err(failed)?;
        let mut collected = OutputCollector::new(machine, &self.run.recorder);
        let mut status = None;
        let mut stdout_open = true;
        while let Some(event) = running.next_event().await.map_err(failed)? {
            match event {
                CommandEvent::Stdout(bytes) => collected.take_stdout(&bytes),
                CommandEvent::Stderr(bytes) => collected.take_stderr(&bytes),
                CommandEvent::StdoutClosed => stdout_open = false,
                CommandEvent::Exit(exit) => status = Some(exit),
            }
            if !stdout_open && let Some(status) = status {
                let ended = collected.finish(status);
                self.run
                    .background
                    .spawn(log_remaining_stderr(running.unlimited(), collected));
                return Ok(ended);
            }
        }
        // A command also times out if it has exited, but a child holds its output open.
        Ok(collected.finish(if running.timed_out() {
            ExitStatus::TimedOut
        } else {
            status.unwrap_or(ExitStatus::TimedOut)
        }))
    }

    pub(crate) async fn execute(
        &self,
        machine: &Arc<ScriptMachine>,
        command: String,
        timeout: RequestTimeout,
        told_as: Option<String>,
        may_end: bool,
    ) -> RequestResult {
        let inner = self.ensure_up(machine).await?;
        let ends = machine.watch_exit().await;
        let began = Instant::now();
        let ended = match self.run_command(inner, &command, timeout.bound()).await {
            Err(error) if may_end => {
                if ends.await {
                    CommandResult::default()
                } else {
                    return Err(error);
                }
            }
            ended => ended?,
        };
        self.run.recorder.record(Event::Command {
            machine: inner.name().to_owned(),
            told_as: told_as.unwrap_or_else(|| "executed".to_owned()),
            command,
            status: ended.status,
            duration_ms: milliseconds(began.elapsed()),
        });
        let mut response = ended.to_json();
        if ended.status != 0 {
            response["doubts"] =
                serde_json::json!(Vec::from_iter(inner.shortage_in(&ended.stderr)));
        }
        Ok(response)
    }

    /// Starts a detached command, which may stop the machine.
    pub(crate) async fn spawn(
        &self,
        machine: &Arc<ScriptMachine>,
        command: String,
    ) -> RequestResult {
        let inner = self.ensure_up(machine).await?;
        let ends = machine.watch_exit().await;
        let started = self.shell(inner, &command)?.detached().start().await;
        if let Err(error) = started
            && !(error.is_closed() && ends.await)
        {
            return Err(inner.agent_error(error).into());
        }
        Ok(Value::Null)
    }

    /// Starts a background command, and returns its number.
    pub(crate) async fn begin(
        &self,
        machine: &Arc<ScriptMachine>,
        command: String,
    ) -> RequestResult {
        let inner = self.ensure_up(machine).await?;
        let running = self.shell(inner, &command)?.spawn().await;
        let running = running.map_err(|source| inner.agent_error(source))?;
        let started = Arc::new(BackgroundCommand {
            output: SyncMutex::default(),
            ended: Watched::default(),
            kill: tokio::sync::Notify::new(),
        });
        let collected = OutputCollector::new(inner, &self.run.recorder);
        self.run.background.spawn(collect_in_background(
            running,
            collected,
            Arc::clone(&started),
        ));
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        self.started.lock().insert(number, started);
        Ok(number.into())
    }

    pub(crate) async fn wait_started(&self, number: u64, timeout: RequestTimeout) -> RequestResult {
        let started = self.command_started(number)?;
        match mvm_clock::timeout(timeout.get(), started.ended.wait_for(Option::is_some)).await {
            Ok(ended) => Ok(ended.unwrap_or_default().to_json()),
            Err(_elapsed) => Err(RequestError::timeout(
                timeout.get(),
                format!(
                    "the command did not end within {}",
                    mvm_text::duration::show(timeout.get())
                ),
            )),
        }
    }

    pub(crate) fn started_runs(&self, number: u64) -> RequestResult {
        let started = self.command_started(number)?;
        Ok(started.ended.get().is_none().into())
    }

    pub(crate) fn started_output(&self, number: u64) -> RequestResult {
        let started = self.command_started(number)?;
        let output = started.output.lock();
        Ok(String::from_utf8_lossy(&output).into())
    }

    pub(crate) fn kill_started(&self, number: u64) -> RequestResult {
        self.command_started(number)?.kill.notify_one();
        Ok(Value::Null)
    }

    fn command_started(&self, number: u64) -> Result<Arc<BackgroundCommand>, RequestError> {
        let started = self.started.lock().get(&number).cloned();
        started.ok_or_else(|| RequestError::value(format!("no command was started as {number}")))
    }
}

/// Builds the invocation of bash that runs a test's command.
pub fn shell_command(machine: &Machine, command: &str) -> Result<Command, MachineError> {
    let shell = program(machine, bash(machine))?.arg("-c");
    Ok(shell
        .arg(format!("{SHELL_PRELUDE}{command}"))
        .arg(BASH_NAME))
}

/// Builds a command with the environment and working directory of scripts.
fn program(machine: &Machine, name: &str) -> Result<Command, MachineError> {
    let mut program = machine
        .agent()?
        .command(name)
        .cwd(WORKING_DIRECTORY)
        .env("SHELL", bash(machine));
    for (name, value) in LOGIN_VARIABLES {
        program = program.env(name, value);
    }
    for (name, value) in &machine.member().config.provision.environment {
        program = program.env(name, value);
    }
    Ok(program)
}

/// Returns the path of bash. A container image need not have its own.
fn bash(machine: &Machine) -> &'static str {
    match machine.container() {
        Some(_) => mvm_agent::container::BASH,
        None => BASH,
    }
}

/// Returns the program and its arguments if the command needs no shell on this machine.
fn words_without_shell(machine: &Machine, command: &str) -> Option<Vec<String>> {
    let mut variables = machine.member().config.provision.environment.keys();
    let needs_bash = variables.any(|name| name.starts_with(BASH_VARIABLE_PREFIX));
    plain::words(command).filter(|_| !needs_bash)
}
