//! Waits until a container is healthy, has completed, or, without a health check, has shown that it
//! stays up.

use std::{fmt, time::Duration};

use async_recursion::async_recursion as boxed;
use mvm_agent::{
    client::AgentError,
    container::{PID_FILE, Restart},
};
use mvm_clock::{Watched, sleep, timeout};
use mvm_machine_core::status::Status;
use mvm_topology::Container;
use mvm_verdict::{Code, Evidence};

use super::{
    MachineContainer,
    health::{Health, HealthStatus},
    stopwatch::Stopwatch,
};
use crate::{
    container::plan::{self, HealthCheck},
    machine::{ContainerError, Machine, MachineError, error::WAIT},
    run_folder::shell_line,
    wait::WaitError,
};

// All these times are on a `Stopwatch`.

/// The minimum time to become healthy, regardless of the check's settings.
const HEALTHY_TIMEOUT_MIN: Duration = Duration::from_secs(30);
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(300);
/// Without a health check, a container must stay up for this long once it listens, or for this long
/// if it does not.
const LISTENING_UPTIME: Duration = Duration::from_secs(3);
const RUNNING_UPTIME: Duration = Duration::from_secs(15);
/// The time to stop restarting, and to open a port that is declared or was open before.
const STABILITY_TIMEOUT: Duration = Duration::from_secs(60);
/// The time from a container's first passed check until it listens.
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const LINES_SHOWN: usize = 15;
const TABLE_BYTES_MAX: u64 = 16 << 20;

/// The strongest evidence that a container works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Readiness {
    Healthy,
    Completed,
    Listening(u16),
    Running,
}

impl fmt::Display for Readiness {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Readiness::Healthy => formatter.write_str("is healthy"),
            Readiness::Completed => formatter.write_str("exited with 0"),
            Readiness::Listening(port) => {
                write!(formatter, "has no health check, and listens on port {port}")
            }
            Readiness::Running => {
                formatter.write_str("has no health check, and is only known to keep running")
            }
        }
    }
}

/// The evidence that ends a wait for a health check.
#[derive(Clone, Copy)]
pub(super) enum HealthProof {
    /// The status is healthy, as Docker would show it.
    Status,
    /// A check passes that began during the wait, which may last for at least this time.
    NewCheck(Duration),
}

/// Makes checks more frequent until it is dropped.
struct HealthWaiter<'h>(&'h Watched<Health>);

impl HealthWaiter<'_> {
    fn new(health: &Watched<Health>) -> HealthWaiter<'_> {
        health.modify(|health| health.waiters += 1);
        HealthWaiter(health)
    }
}

impl Drop for HealthWaiter<'_> {
    fn drop(&mut self) {
        self.0.modify(|health| health.waiters -= 1);
    }
}

impl Machine {
    /// Waits until the machine's container is healthy, or has exited with 0 if it may. Without a
    /// health check, it must stay up.
    ///
    /// # Errors
    ///
    /// If it exits otherwise or is not healthy in time, with its last output; if the machine runs
    /// no container, or is off.
    #[boxed]
    pub async fn wait_until_healthy(&self) -> Result<(), ContainerError> {
        self.wait_until_ready(None).await.map(drop)
    }

    /// Returns whether the machine runs a container that has a health check.
    pub fn has_health_check(&self) -> bool {
        self.container()
            .is_some_and(|container| container.health_check().is_some())
    }

    /// Runs the health check of a container that was ready before, at once and until it passes.
    /// `allowed` may extend the check's own time limit. Does nothing without a check.
    ///
    /// # Errors
    ///
    /// As [`Machine::wait_until_healthy`].
    #[boxed]
    pub async fn confirm_health(&self, allowed: Duration) -> Result<(), ContainerError> {
        let container = self.contained()?;
        let Some(check) = container.health_check() else {
            return Ok(());
        };
        container
            .health
            .modify(|health| health.requested = health.begun + 1);
        self.wait_for_check(&check, HealthProof::NewCheck(allowed), false)
            .await
            .map(drop)
    }

    /// Runs the container's health check once, and returns whether there is one and it passes.
    #[boxed]
    pub async fn passes_health_check(&self) -> bool {
        let Some(container) = self.container().filter(|_| self.has_health_check()) else {
            return false;
        };
        let number = container.health.get().begun + 1;
        container.health.modify(|health| health.requested = number);
        let Ok(pid @ Some(_)) = self.entrypoint_pid().await else {
            return false;
        };
        while self.entrypoint_pid().await.is_ok_and(|now| now == pid) {
            let ended = container
                .health
                .wait_for(|health| health.entrypoint.ended >= number);
            if let Ok(health) = timeout(POLL_INTERVAL, ended).await {
                return health.entrypoint.passed >= number;
            }
        }
        false
    }

    /// Returns whether the container's status is healthy, as of its last checks.
    pub(crate) fn is_healthy(&self) -> bool {
        let status = |container: &MachineContainer| container.health.get().entrypoint.status;
        self.container().map(status) == Some(HealthStatus::Healthy)
    }

    /// `earlier` is what the container had reached before its machine started again. It must reach
    /// that again.
    pub(crate) async fn wait_until_ready(
        &self,
        earlier: Option<Readiness>,
    ) -> Result<Readiness, ContainerError> {
        let container = self.contained()?;
        let (config, check) = (&container.config, container.health_check());
        if config.is_one_shot || earlier == Some(Readiness::Completed) {
            return self
                .wait_until_completed()
                .await
                .map(|()| Readiness::Completed);
        }
        let Some(check) = check else {
            return self.wait_until_stable(config, earlier).await;
        };
        // A one-shot service often has the image of a server, and with it the server's check.
        let readiness = self
            .wait_for_check(
                &check,
                HealthProof::NewCheck(Duration::ZERO),
                earlier.is_none() && config.may_complete(),
            )
            .await?;
        if earlier.is_none() {
            self.wait_for_server().await?;
        }
        // One passed check proves little if the entrypoint keeps restarting.
        if readiness == Readiness::Healthy && config.options.restart != Restart::Never {
            self.wait_until_stable(config, None).await?;
        }
        Ok(readiness)
    }

    /// Gives a healthy container that declares a TCP port some time to listen. Entrypoints of
    /// databases first run a temporary server on a Unix socket, which passes the usual checks. That
    /// takes a moment under Docker, and much longer under emulation.
    pub(super) async fn wait_for_server(&self) -> Result<(), MachineError> {
        let MachineContainer { config, image, .. } = self.contained()?;
        let mut exposed = image.config.exposed_ports.iter();
        let has_port = config.ports.iter().any(|port| !port.is_udp)
            || exposed.any(|port| !port.ends_with("/udp"));
        let mut watch = Stopwatch::start(self.common.machines());
        while has_port
            && watch.read() < SERVER_TIMEOUT
            && self.entrypoint_pid().await?.is_some()
            && self.listening_ports().await?.is_empty()
        {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    pub(super) async fn wait_until_completed(&self) -> Result<(), ContainerError> {
        let _status = Status::new(format_args!("waiting for {} to exit", self.name()));
        let mut watch = Stopwatch::start(self.common.machines());
        while !self.has_completed(true).await? {
            if watch.read() > COMPLETION_TIMEOUT {
                return Err(self.timeout_error(&watch, "exit", "it is still running"));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    pub(super) async fn wait_for_check(
        &self,
        check: &HealthCheck,
        proof: HealthProof,
        may_complete: bool,
    ) -> Result<Readiness, ContainerError> {
        let _status = Status::new(format_args!(
            "waiting for {} to become healthy",
            self.name()
        ));
        let health = &self.contained()?.health;
        let (_waiter, begun) = (HealthWaiter::new(health), health.get().begun);
        let (stale, allowed) = match proof {
            HealthProof::Status => (0, HEALTHY_TIMEOUT_MIN),
            HealthProof::NewCheck(allowed) => (begun, allowed.max(HEALTHY_TIMEOUT_MIN)),
        };
        // All machines extend the time limit, since this one may be waiting for others.
        let mut watch = Stopwatch::start(self.common.machines());
        let mut at_limit = None;
        while !self.has_completed(may_complete).await? {
            let pid = self.entrypoint_pid().await?;
            let seen = health.get().entrypoint;
            if seen.pid == pid && seen.status == HealthStatus::Healthy && seen.passed > stale {
                return Ok(Readiness::Healthy);
            }
            // One more check may end after the limit, unless the entrypoint ends first.
            let progress = (pid, seen.ended);
            if watch.read() > allowed.max(seen.time_limit(check))
                && (pid.is_none() || *at_limit.get_or_insert(progress) != progress)
            {
                let goal = match seen.status {
                    HealthStatus::Starting => "become healthy",
                    HealthStatus::Healthy | HealthStatus::Unhealthy => "become healthy again",
                };
                return Err(match seen.failure {
                    Some(failure) if failure.was_starved => {
                        let mut error = self.timeout_error(&watch, goal, &failure.description);
                        let why = "its machine lacked CPU time; use a quieter host, more \
                                   cpus, or a longer timeout";
                        error.doubts.retain(|doubt| doubt.code != Code::MachineBusy);
                        error
                            .doubts
                            .push(Evidence::new(Code::MachineBusy, why).on(self.name()));
                        error
                    }
                    Some(failure) => self.timeout_error(&watch, goal, &failure.description),
                    None if seen.pid == pid && seen.status == HealthStatus::Healthy => {
                        return Ok(Readiness::Healthy);
                    }
                    None => self.timeout_error(&watch, goal, "its entrypoint keeps exiting"),
                });
            }
            let ended = health.wait_for(|health| health.entrypoint.ended != seen.ended);
            let _ = timeout(POLL_INTERVAL, ended).await;
        }
        Ok(Readiness::Completed)
    }

    async fn wait_until_stable(
        &self,
        config: &Container,
        earlier: Option<Readiness>,
    ) -> Result<Readiness, ContainerError> {
        let _status = Status::new(format_args!(
            "watching {}, which has no health check",
            self.name()
        ));
        let had_listened = matches!(earlier, Some(Readiness::Listening(_)));
        let declared = Vec::from_iter(
            config
                .ports
                .iter()
                .filter(|port| !port.is_udp)
                .map(|port| port.number),
        );
        let mut watch = Stopwatch::start(self.common.machines());
        // The entrypoint's process and whether it listens, and since when that is so.
        let (mut state, mut since) = ((None, false), Duration::ZERO);
        while !self
            .has_completed(!had_listened && config.may_complete())
            .await?
        {
            let open = self.listening_ports().await?;
            // A declared port gets more time, unless the server evidently has another.
            let enough = if declared.is_empty() || !open.is_empty() {
                RUNNING_UPTIME
            } else {
                STABILITY_TIMEOUT
            };
            let port = open
                .into_iter()
                .find(|port| declared.is_empty() || declared.contains(port));
            let (now, seen) = (watch.read(), (self.entrypoint_pid().await?, port.is_some()));
            if seen != state {
                (state, since) = (seen, now);
            }
            match (state.0, port) {
                (Some(_), Some(port)) if now - since >= LISTENING_UPTIME => {
                    return Ok(Readiness::Listening(port));
                }
                (Some(_), None) if now - since >= enough && !had_listened => {
                    return Ok(Readiness::Running);
                }
                (Some(_), None) if now - since >= STABILITY_TIMEOUT => {
                    return Err(self.timeout_error(
                        &watch,
                        "listen again",
                        "it runs, and does not listen",
                    ));
                }
                // A container that has just come up gets the time to show that it stays.
                _ if since > STABILITY_TIMEOUT => {
                    return Err(self.timeout_error(
                        &watch,
                        "stay up",
                        "its entrypoint keeps exiting",
                    ));
                }
                _ => sleep(POLL_INTERVAL).await,
            }
        }
        Ok(Readiness::Completed)
    }

    /// Returns whether the entrypoint has exited with 0. Any other end is an error, and that one
    /// too unless it `may` or the container is preparatory.
    ///
    /// # Errors
    ///
    /// Also if the machine is off.
    pub async fn has_completed(&self, may: bool) -> Result<bool, ContainerError> {
        let container @ MachineContainer { config, image, .. } = self.contained()?;
        let may = may || container.is_preparatory();
        self.awake_agent()?;
        let how = match self.service_ended(Container::SERVICE).await {
            None if self.services.contains(Container::SERVICE).await => {
                return Ok(false);
            }
            None if config.runs_once => return Ok(true),
            None => {
                return Err(self
                    .impossible(
                        WAIT,
                        format!("its service {} is stopped", Container::SERVICE),
                    )
                    .into());
            }
            Some(how) if !self.has_service_succeeded(Container::SERVICE).await => how,
            Some(_) if may => return Ok(true),
            Some(how) => format!(
                "{how}, but a server must stay in the foreground (`one_shot` overrides this)"
            ),
        };
        let error = MachineError::Command {
            machine: self.name().to_owned(),
            command: shell_line(&plan::command(config, &image.config)),
            how: format!("ended: {how}"),
            output: self.last_output(),
        };
        Err(self.container_error(error))
    }

    fn timeout_error(&self, watch: &Stopwatch, goal: &str, seen: &str) -> ContainerError {
        let source = WaitError {
            condition: format!("the container {goal}"),
            elapsed: watch.elapsed(),
            allowed: watch.elapsed(),
            observation: format!("{seen}{}", self.last_output()),
        };
        let machine = self.name().to_owned();
        let mut error = self.container_error(MachineError::Wait { machine, source });
        if watch.was_mostly_busy() {
            let why = "machines were busy for most of that time, so it may only be slow (a health check's `start_period` allows more time)";
            error
                .doubts
                .push(Evidence::new(Code::MachineBusy, why).on(self.name()));
        }
        error
    }

    pub(super) fn container_error(&self, error: MachineError) -> ContainerError {
        let doubts = Vec::from_iter(self.shortage_in(&self.last_output()));
        ContainerError { error, doubts }
    }

    /// Returns the end of the entrypoint's log, as the end of a message.
    pub fn last_output(&self) -> String {
        let log = std::fs::read(self.service_log(Container::SERVICE)).unwrap_or_default();
        let log = String::from_utf8_lossy(&log[log.len().saturating_sub(LINES_SHOWN * 400)..]);
        let lines = Vec::from_iter(log.lines());
        match &lines[lines.len().saturating_sub(LINES_SHOWN)..] {
            [] => "\n  the container printed nothing".to_owned(),
            last => format!(
                "\n  the container's last output:\n    {}",
                last.join("\n    ")
            ),
        }
    }

    /// Returns the process id of the entrypoint, unless it waits for a restart or has ended.
    pub async fn entrypoint_pid(&self) -> Result<Option<u32>, MachineError> {
        Ok(self
            .read_file(PID_FILE)
            .await?
            .and_then(|pid| pid.parse().ok()))
    }

    /// Returns whether the machine runs a container image that exposes a TCP port.
    pub fn image_exposes(&self, port: u16) -> bool {
        let mut exposed = self
            .container()
            .into_iter()
            .flat_map(|container| &container.image.config.exposed_ports);
        exposed.any(|exposed| exposed.trim_end_matches("/tcp").parse() == Ok(port))
    }

    pub(in crate::machine) async fn read_file(
        &self,
        path: &str,
    ) -> Result<Option<String>, MachineError> {
        match self.awake_agent()?.download(path, TABLE_BYTES_MAX).await {
            Ok((content, _)) => Ok(Some(String::from_utf8_lossy(&content).into_owned())),
            Err(AgentError::Guest { .. }) => Ok(None),
            Err(source) => Err(self.agent_error(source)),
        }
    }
}
