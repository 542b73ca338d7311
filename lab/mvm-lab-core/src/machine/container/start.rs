//! Starts and stops the container of a machine: its mounts, its dependencies, its entrypoint and
//! its hooks.

use std::{
    collections::BTreeMap,
    collections::BTreeSet,
    io::{self, Write},
    net::IpAddr,
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
    time::Duration,
};

use async_recursion::async_recursion as boxed;
use futures_util::future::try_join_all;
use mvm_agent::{
    client::{Command, Event as CommandEvent, Output},
    container::{AGENT, COPY, EXEC, MODE, Plan, Process, SET_UP, TOOLS},
};
use mvm_clock::{Instant, on_host, sleep};
use mvm_topology::{Condition, Container, Hook, Mount, hosts, shared_names};
use tokio::sync::mpsc;

use super::{MachineContainer, readiness::HealthProof};
use crate::{
    container::{CopyRules, archive, failure_message, plan},
    event::Event,
    machine::{Common, ContainerError, Machine, MachineError, START},
    run_folder::shell_line,
    wait::POLL_INTERVAL,
};

/// For a step that may copy a volume's first files, and for a hook.
const STEP_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Machines that are started together begin within this time.
const START_SPREAD: Duration = Duration::from_secs(10);

const NAMESPACES_POLL: Duration = Duration::from_millis(20);
const CHUNK_BYTES: usize = 256 * 1024;

type HostEntries = Vec<(IpAddr, String)>;

/// Whether a container waits for its dependencies when its machine starts again. At the first
/// start, it always does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DependencyWait {
    /// It does not, as under Docker's restart policies.
    FirstStart,
    /// It does, but starts anyway if they do not get ready, since members of a cluster may now need
    /// each other.
    EveryStart,
    /// No service starts, so that their files stay as they are.
    NoServices,
}

impl Common {
    /// Returns all machines of the lab.
    pub(super) fn machines(&self) -> Vec<Arc<Machine>> {
        self.machines
            .get()
            .into_iter()
            .flatten()
            .filter_map(Weak::upgrade)
            .collect()
    }

    /// Returns the rules for a container's copies.
    pub(crate) fn copy_rules(&self, container: &Container) -> CopyRules {
        self.environment.copy_rules(self.folder.path(), [container])
    }
}

impl Machine {
    /// Sends the agent the plan, and the copies that the disk lacks. The volumes are mounted after
    /// that.
    pub(crate) async fn set_up_container(
        &self,
        was_on: bool,
        ordering: DependencyWait,
    ) -> Result<(), ContainerError> {
        let Some(MachineContainer { config, image, .. }) = self.container() else {
            return Ok(());
        };
        let plan = plan::plan(&self.member().config, config, &image.config)
            .map_err(|why| self.impossible(START, why))?;
        let plan = Plan {
            records: self.hosts_and_records().1,
            // One-shot services run again before such a start.
            renews_copies: ordering == DependencyWait::EveryStart,
            ..plan
        };
        let plan = serde_json::to_vec(&plan).expect("plans serialize");
        self.prepare_volumes(&plan, was_on, ordering).await?;
        let mut missing = self.send_plan(SET_UP, &plan).await?;
        if missing.is_empty() {
            return Ok(());
        }
        for mount in &config.mounts {
            if let Some(place) = missing
                .iter()
                .position(|key| *key == plan::key(config, mount))
            {
                self.copy(config, mount, &missing.swap_remove(place))
                    .await?;
            }
        }
        Ok(self.send_plan(SET_UP, &plan).await.map(drop)?)
    }

    /// Returns the lines of the machine's hosts file, and those that only a container's DNS server
    /// has.
    pub(crate) fn hosts_and_records(&self) -> (HostEntries, HostEntries) {
        let shared = match self.container() {
            Some(MachineContainer { config, image, .. })
                if plan::has_resolver(&self.member().config, config, &image.config) =>
            {
                shared_names(config, &self.common.members)
            }
            _ => BTreeSet::new(),
        };
        hosts(self.member(), &self.common.members)
            .into_iter()
            .partition(|(_, name)| !shared.contains(name))
    }

    /// Runs a step of the agent that reads the plan, and returns the lines that it prints.
    pub(super) async fn send_plan(
        &self,
        step: &str,
        plan: &[u8],
    ) -> Result<Vec<String>, MachineError> {
        let command = self
            .agent()?
            .command(AGENT)
            .args([MODE, step])
            .stdin_bytes(plan);
        let output = command
            .timeout(STEP_TIMEOUT)
            .output()
            .await
            .map_err(|source| self.agent_error(source))?;
        if output.success() {
            Ok(String::from_utf8_lossy(&output.stdout)
                .lines()
                .map(str::to_owned)
                .collect())
        } else {
            Err(self.impossible(START, failure_message(&output.stderr, output.status)))
        }
    }

    #[boxed]
    async fn copy(&self, config: &Container, mount: &Mount, key: &str) -> Result<(), MachineError> {
        let (sender, mut chunks) = mpsc::channel(4);
        let (content, rules) = (mount.content.clone(), self.common.copy_rules(config));
        let bytes_max = self.member().data_disk_bytes().unwrap_or_default();
        // A fresh checkout must give the same run.
        let time = mvm_clock::is_simulated().then_some(mvm_clock::EPOCH);
        // It runs beside the guest, and is only awaited on the host.
        let packing = tokio::task::spawn_blocking(move || {
            archive(
                &content,
                &rules,
                bytes_max,
                time,
                io::BufWriter::with_capacity(CHUNK_BYTES, ChunkSender(sender)),
            )
        });
        let failed = |source| self.agent_error(source);
        let command = self
            .agent()?
            .command(AGENT)
            .args([MODE, COPY, key])
            .stdin_piped();
        let mut running = command.spawn().await.map_err(failed)?;
        let mut input = running.take_stdin().expect("standard input is piped");
        while let Some(chunk) = on_host(chunks.recv()).await {
            if !input.write_all(&chunk).await.map_err(failed)? {
                break;
            }
        }
        drop(chunks);
        let refused = |why: String| {
            self.impossible(
                START,
                format!("could not copy the files for {}: {why}", mount.target),
            )
        };
        if let Err(error) = on_host(packing)
            .await
            .unwrap_or_else(|error| Err(io::Error::other(error)))
            && error.kind() != io::ErrorKind::BrokenPipe
        {
            // Before its input ends, so that the guest does not keep half of a copy.
            drop(running);
            return Err(refused(error.to_string()));
        }
        drop(input);
        let mut output = Vec::new();
        while let Some(event) = running.next_event().await.map_err(failed)? {
            match event {
                CommandEvent::Stderr(bytes) => output.extend(bytes),
                CommandEvent::Exit(status) if !status.success() => {
                    return Err(refused(failure_message(&output, status)));
                }
                CommandEvent::Exit(_) | CommandEvent::Stdout(_) | CommandEvent::StdoutClosed => {}
            }
        }
        Ok(())
    }

    /// Waits for the dependencies, starts the entrypoint and runs the hooks.
    #[boxed]
    pub(crate) async fn start_container(
        &self,
        was_on: bool,
        ordering: DependencyWait,
    ) -> Result<(), ContainerError> {
        let Some(MachineContainer { config, .. }) = self
            .container()
            .filter(|container| !(was_on && container.config.runs_once))
        else {
            return Ok(());
        };
        // With shared volumes, it has waited before it mounted them.
        if config.shared_mounts.is_empty() {
            self.wait_for_dependencies(was_on, ordering).await?;
        }
        self.start_service(Container::SERVICE).await?;
        // Docker's restart policies run no hooks either.
        for hook in config.post_start.iter().filter(|_| !was_on) {
            let output = self.run_in_container(hook, STEP_TIMEOUT).await?;
            if !output.success() {
                let error = self.command_error(&shell_line(&hook.command), &output);
                return Err(self.container_error(error));
            }
        }
        Ok(())
    }

    /// Waits until the entrypoint has its namespaces, so that the next command joins them.
    pub(crate) async fn wait_for_namespaces(&self) {
        let begun = async {
            while matches!(self.entrypoint_pid().await, Ok(None))
                && self.service_ended(Container::SERVICE).await.is_none()
            {
                sleep(NAMESPACES_POLL).await;
            }
        };
        // An entrypoint that is restarted all the time may never be seen.
        let _ = mvm_clock::timeout(START_SPREAD, begun).await;
    }

    #[boxed]
    pub(super) async fn wait_for_dependencies(
        &self,
        was_on: bool,
        ordering: DependencyWait,
    ) -> Result<(), ContainerError> {
        let config = &self.contained()?.config;
        if !was_on || ordering == DependencyWait::EveryStart {
            let waits = config
                .depends_on
                .iter()
                .map(|(other, condition)| async move {
                    match self.wait_for_dependency(other, *condition, was_on).await {
                        Err(_) if was_on => {
                            let text =
                                format!("{} starts although {other} is not ready", self.name());
                            self.common.recorder.record(Event::Note { text });
                            Ok(())
                        }
                        waited => waited,
                    }
                });
            try_join_all(waits).await?;
        }
        Ok(())
    }

    async fn wait_for_dependency(
        &self,
        name: &str,
        condition: Condition,
        was_on: bool,
    ) -> Result<(), ContainerError> {
        let machines = self.common.machines();
        let other = machines
            .iter()
            .find(|machine| machine.name() == name)
            .ok_or_else(|| self.off())?;
        let container = other.contained()?;
        if was_on && container.config.runs_once {
            return Ok(());
        }
        let mut absent = Instant::now();
        while !other.services.contains(Container::SERVICE).await {
            if other.is_starting() {
                absent = Instant::now();
            } else if absent.elapsed() > START_SPREAD {
                return Err(self
                    .impossible(
                        START,
                        format!("it depends on {name}, whose container has not been started"),
                    )
                    .into());
            }
            sleep(POLL_INTERVAL).await;
        }
        match condition {
            Condition::Started => Ok(()),
            Condition::Completed => other.wait_until_completed().await,
            Condition::Healthy => {
                let Some(check) = container.health_check() else {
                    return Err(self
                        .impossible(
                            START,
                            format!("it waits for {name} to be healthy, which has no health check"),
                        )
                        .into());
                };
                other
                    .wait_for_check(&check, HealthProof::Status, false)
                    .await?;
                if !was_on {
                    // It may exit with 0 from now on, unless it turns out to be a server.
                    let has_no_port = container.config.ports.is_empty();
                    container.is_preparatory.store(has_no_port, Relaxed);
                    other.wait_for_server().await?;
                    let listens = !other.listening_ports().await?.is_empty();
                    container
                        .is_preparatory
                        .store(has_no_port && !listens, Relaxed);
                }
                Ok(())
            }
        }
    }

    /// Flushes all that a container has written, unless its set-up is under test. Entrypoints and
    /// hooks rarely flush what they create only once. A machine that cannot write is left alone.
    ///
    /// # Errors
    ///
    /// If the machine is lost, or the flush does not end.
    #[boxed]
    pub async fn flush_first_start(&self) -> Result<(), MachineError> {
        let skips = self.container().is_none_or(|own| own.config.skips_flush);
        if skips || self.awake_agent().is_err() || self.has_stalled_disk() {
            return Ok(());
        }
        let command = format!("{TOOLS}/sync");
        if self.run(&command).await.is_ok() {
            return Ok(());
        }
        // A command is killed if the entrypoint ends meanwhile.
        let output = self.execute_within(&command, STEP_TIMEOUT).await?;
        self.require_success(&command, output).map(drop)
    }

    /// Stops the entrypoint with its stop signal, before a shutdown ends all other processes.
    pub(crate) async fn stop_container(&self) {
        if let Some(container) = self.container() {
            // The guest keeps this time itself. A machine that is off has nothing to stop.
            let grace = plan::stop_grace(&container.config).saturating_add(START_SPREAD);
            let _ = self.stop_service(Container::SERVICE, grace).await;
        }
    }

    /// Runs a command beside the entrypoint, by default as its user and in its working directory.
    pub async fn run_in_container(
        &self,
        hook: &Hook,
        allowed: Duration,
    ) -> Result<Output, MachineError> {
        let process = self.exec_argument(hook)?;
        let command = self
            .awake_agent()?
            .command(AGENT)
            .args([MODE, EXEC, &process]);
        command
            .timeout(allowed)
            .output()
            .await
            .map_err(|source| self.agent_error(source))
    }

    /// Returns the command that runs a program with its arguments: in a container as `docker exec`
    /// does, and elsewhere as root with the machine's variables. `environment` adds to these.
    pub fn program(
        &self,
        words: &[String],
        environment: BTreeMap<String, String>,
    ) -> Result<Command, MachineError> {
        let agent = self.agent()?;
        if let (None, [program, arguments @ ..]) = (self.container(), words) {
            let variables = self
                .member()
                .config
                .provision
                .environment
                .iter()
                .chain(&environment);
            let command = agent.command(program).args(arguments);
            return Ok(variables.fold(command, |command, (name, value)| command.env(name, value)));
        }
        let process = self.exec_argument(&Hook {
            command: words.to_vec(),
            environment,
            ..Hook::default()
        })?;
        Ok(agent.command(AGENT).args([MODE, EXEC, &process]))
    }

    /// Describes a command for the agent's [`EXEC`].
    pub(super) fn exec_argument(&self, hook: &Hook) -> Result<String, MachineError> {
        let MachineContainer { config, image, .. } = self.contained()?;
        let entrypoint = plan::plan(&self.member().config, config, &image.config)
            .map_err(|why| self.impossible(START, why))?
            .entrypoint;
        let process = Process {
            command: hook.command.clone(),
            environment: hook.environment.clone(),
            user: hook.user.clone().unwrap_or(entrypoint.user),
            directory: hook
                .working_dir
                .as_deref()
                .map_or(entrypoint.directory, plan::absolute),
            groups: entrypoint.groups,
        };
        Ok(serde_json::to_string(&process).expect("processes serialize"))
    }

    pub(crate) fn contained(&self) -> Result<&MachineContainer, MachineError> {
        let why = || {
            self.impossible(
                "wait for the container of",
                "it runs no container image".to_owned(),
            )
        };
        self.container().ok_or_else(why)
    }
}

/// Hands what a thread writes to a task.
struct ChunkSender(mpsc::Sender<Vec<u8>>);

impl Write for ChunkSender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0
            .blocking_send(bytes.to_vec())
            .map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
