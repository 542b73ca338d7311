//! Runs a container's health checks for as long as the agent of its machine is connected.
//!
//! The lab runs them, not the guest, because only the host can tell a slow machine from a check
//! that hangs.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use mvm_agent::{
    client::{Agent, AgentError, Event as CommandEvent, ExitStatus, Output},
    container::{AGENT, EXEC, MODE, PID_FILE},
};
use mvm_clock::{Instant, Watched, timeout, timeout_at};
use mvm_text::duration::show;
use mvm_topology::Hook;
use tokio::{runtime::Handle, task::JoinSet};

use super::{
    health::{CheckFailure, EntrypointHealth, Health, HealthStatus},
    stopwatch::Stopwatch,
};
use crate::{container::plan::HealthCheck, event::Event, machine::Machine, run_folder::shell_line};

/// The range of pauses between two looks at the entrypoint.
const POLL_MIN: Duration = Duration::from_millis(250);
const POLL_MAX: Duration = Duration::from_secs(1);
/// The time of a check includes the start of its program, which Docker does not count.
const TIMEOUT_MIN: Duration = Duration::from_secs(3);
/// Replaces the agent's time limit, since the monitor keeps its own.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// The longest wait for a check in progress before checks are suspended.
const SUSPEND_TIMEOUT: Duration = Duration::from_secs(30);
/// The wait for the end of a check's output, which a child in the background may keep open.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(500);
/// The number of ended checks whose children may run. Those of further checks are killed.
const LINGERING_MAX: usize = 64;
const OUTPUT_BYTES_MAX: usize = 64 << 10;

/// Keeps a machine's health checks from running until it is dropped.
struct HealthSuspension<'m>(&'m Machine);

impl Drop for HealthSuspension<'_> {
    fn drop(&mut self) {
        if Handle::try_current().is_ok() {
            self.0.start_health_monitor();
        }
    }
}

impl Machine {
    /// Forgets the checks of an earlier start, whose entrypoint may have had the same process id.
    pub(in crate::machine) fn reset_health(&self) {
        if let Some(container) = self.container() {
            container.health.modify(|health| {
                (health.entrypoint, health.requested) = (EntrypointHealth::default(), 0);
            });
        }
    }

    /// Does nothing if the machine has no health check, is off, or has a monitor already.
    pub(in crate::machine) fn start_health_monitor(&self) {
        if let Some(monitor) = HealthMonitor::of(self)
            && let Some(connection) = &mut self.state.lock().connection
            && connection.health_monitor.is_empty()
        {
            connection.health_monitor.spawn(monitor.run());
        }
    }

    /// Stops the health checks until the result is dropped.
    ///
    /// Lets the check in progress end first. PID 1 inherits the children of a check that is killed,
    /// and PostgreSQL, for example, takes their death for a crash of its own processes.
    pub async fn suspend_health_checks(&self) -> impl Send + Sync + '_ {
        let deadline = Instant::now() + SUSPEND_TIMEOUT;
        let health = self.container().map(|container| &container.health);
        if let Some(health) = health.filter(|_| self.awake_agent().is_ok()) {
            let ended = health.wait_for(|health| !health.entrypoint.is_checking);
            let _ = timeout_at(deadline, ended).await;
        }
        let suspension = HealthSuspension(self);
        let mut monitor = match &mut self.state.lock().connection {
            Some(connection) => std::mem::take(&mut connection.health_monitor),
            None => JoinSet::new(),
        };
        monitor.shutdown().await;
        let mut lingering = match &mut self.state.lock().connection {
            Some(connection) => std::mem::take(&mut connection.lingering_checks),
            None => JoinSet::new(),
        };
        while self.awake_agent().is_ok()
            && let Ok(Some(_)) = timeout_at(deadline, lingering.join_next()).await
        {}
        lingering.shutdown().await;
        suspension
    }
}

struct HealthMonitor {
    /// The machine owns the monitor, so this is never upgraded across an await.
    machine: Weak<Machine>,
    agent: Agent,
    check: HealthCheck,
    /// The argument of the agent's `exec`.
    process: String,
    health: Arc<Watched<Health>>,
}

impl HealthMonitor {
    fn of(machine: &Machine) -> Option<HealthMonitor> {
        let container = machine.container()?;
        let check = container.health_check()?;
        let hook = Hook {
            command: check.command.clone(),
            ..Hook::default()
        };
        let mut machines = machine.common.machines.get()?.iter();
        Some(HealthMonitor {
            machine: machines
                .find(|own| std::ptr::eq(own.as_ptr(), machine))?
                .clone(),
            agent: machine.agent().ok()?,
            check,
            // The start of the machine reports this error.
            process: machine.exec_argument(&hook).ok()?,
            health: Arc::clone(&container.health),
        })
    }

    async fn run(self) {
        let (mut watch, mut before) = (self.stopwatch(), Duration::ZERO);
        let mut result = None;
        // An earlier monitor may have been stopped during a check.
        self.health
            .modify(|health| health.entrypoint.is_checking = false);
        while let Ok(pid) = self.entrypoint_pid().await {
            let now = watch.read();
            self.health
                .modify(|health| health.advance(now - before, pid));
            before = now;
            // A check that outlived its entrypoint says nothing about the next one.
            if let Some((_, failure)) = result.take().filter(|(checked, _)| *checked == pid) {
                self.record(failure);
            }
            let seen = self.health.get();
            let due_in = seen.due_in(&self.check);
            if due_in == Some(Duration::ZERO) {
                self.health.modify(Health::begin_check);
                result = Some((pid, self.run_check().await));
                continue;
            }
            let demand = |health: &Health| (health.waiters, health.requested);
            let changed = self
                .health
                .wait_for(|health| demand(health) != demand(&seen));
            let pause = due_in.unwrap_or(POLL_MAX).clamp(POLL_MIN, POLL_MAX);
            let _ = timeout(pause, changed).await;
        }
    }

    fn stopwatch(&self) -> Stopwatch {
        Stopwatch::start(self.machine.upgrade())
    }

    /// Waits while the guest is paused or hangs. Fails if the channel has ended.
    async fn entrypoint_pid(&self) -> Result<Option<u32>, AgentError> {
        match self.agent.download(PID_FILE, 32).await {
            Ok((pid, _)) => Ok(String::from_utf8_lossy(&pid).parse().ok()),
            Err(error @ AgentError::Closed(_)) => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// Runs the check until it exits. Children that keep its output open continue.
    async fn execute(&self) -> Result<Output, AgentError> {
        let command = self.agent.command(AGENT).args([MODE, EXEC, &self.process]);
        let mut running = command.timeout(COMMAND_TIMEOUT).spawn().await?;
        let (mut stdout, mut stderr, mut status) = (Vec::new(), Vec::new(), ExitStatus::TimedOut);
        let began = Instant::now();
        let mut deadline = began + COMMAND_TIMEOUT;
        while Instant::now() < deadline
            && let Ok(event) = timeout_at(deadline, running.next_event()).await
            && let Some(event) = event?
        {
            match event {
                CommandEvent::Stdout(bytes) => stdout.extend(bytes),
                CommandEvent::Stderr(bytes) => stderr.extend(bytes),
                CommandEvent::StdoutClosed => {}
                CommandEvent::Exit(exit) => {
                    (status, deadline) = (exit, Instant::now() + OUTPUT_TIMEOUT);
                }
            }
            stdout.truncate(OUTPUT_BYTES_MAX);
            stderr.truncate(OUTPUT_BYTES_MAX);
        }
        if let Some(machine) = self.machine.upgrade()
            && let Some(connection) = &mut machine.state.lock().connection
        {
            let lingering = &mut connection.lingering_checks;
            while lingering.try_join_next().is_some() {}
            if lingering.len() < LINGERING_MAX {
                lingering
                    .spawn(async move { while let Ok(Some(_)) = running.next_event().await {} });
            }
        }
        Ok(Output {
            status,
            stdout_truncated: stdout.len() == OUTPUT_BYTES_MAX,
            stderr_truncated: stderr.len() == OUTPUT_BYTES_MAX,
            stdout,
            stderr,
            duration: began.elapsed(),
        })
    }

    async fn run_check(&self) -> Option<CheckFailure> {
        let mut watch = self.stopwatch();
        let mut running = std::pin::pin!(self.execute());
        while watch.read() <= self.check.timeout.max(TIMEOUT_MIN) {
            let description = match timeout(POLL_MIN, &mut running).await {
                Err(_) => continue,
                Ok(Ok(output)) if output.success() => return None,
                Ok(Ok(output)) => {
                    let line = shell_line(&self.check.command);
                    self.machine
                        .upgrade()?
                        .command_error(&line, &output)
                        .to_string()
                }
                Ok(Err(error)) => format!("its health check could not run: {error}"),
            };
            return Some(CheckFailure {
                description,
                duration: watch.read(),
                was_starved: false,
            });
        }
        Some(CheckFailure {
            description: format!(
                "its health check did not end within {}",
                show(self.check.timeout)
            ),
            duration: self.check.timeout,
            was_starved: watch.was_mostly_busy(),
        })
    }

    fn record(&self, failure: Option<CheckFailure>) {
        let status = || self.health.get().entrypoint.status;
        let before = status();
        self.health
            .modify(|health| health.record(&self.check, failure));
        let change = match (before, status()) {
            (HealthStatus::Healthy, HealthStatus::Unhealthy) => "has become unhealthy",
            (HealthStatus::Unhealthy, HealthStatus::Healthy) => "passes its health check again",
            _ => return,
        };
        if let Some(machine) = self.machine.upgrade() {
            let text = format!("{} {change}", machine.name());
            machine.recorder().record(Event::Note { text });
        }
    }
}
