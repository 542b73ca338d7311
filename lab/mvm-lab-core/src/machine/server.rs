//! The servers of a machine: finding them, stopping them, and starting them again.
//!
//! The guest looks at its own processes (`mvm-agent fault`). systemd is asked only if that does not
//! settle the matter, since each run of `systemctl` is expensive under an emulator.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use mvm_agent::{
    client::{ANY_ADDRESS, AgentError, ExitStatus, ServiceState},
    fault::{Life, Order, Owner, Signal},
};

use super::{Machine, MachineError, UnitState, is_refused_fault};
use crate::{activity::Activity, run_folder::shell_line, wait::ProbeResult};

const FIND: &str = "find the server on";
const START: &str = "start the server on";
const STOP: &str = "stop the server on";
/// Twice Docker's time between `SIGTERM` and `SIGKILL`, since machines may be emulated.
pub(super) const STOP_GRACE: Duration = Duration::from_secs(20);
/// Killed processes end, and systemd notices it, within seconds even on a busy host.
const SETTLING_TIMEOUT: Duration = Duration::from_secs(120);
/// Under a CPU limit, a machine that boots may not respond until that ends, and a workload's faults
/// do not end during this wait.
const THROTTLED_TIMEOUT: Duration = Duration::from_secs(20);
/// systemd's own restart is awaited if its delay is shorter. Cutting it short might stop a server
/// that has just started.
const RESTART_DELAY_AWAITED_SECONDS: f64 = 10.0;

/// The beginnings of units that come with the operating system, or that other packages pull in.
const SYSTEM_UNITS: [&str; 8] = [
    "systemd-",
    "ssh.",
    "exim4.",
    "postfix",
    "rpcbind.",
    "rpc-statd.",
    "epmd.",
    "cups.",
];
/// Each port costs a process in the guest.
const PORTS_SEARCHED_MAX: usize = 16;
/// The kernel chooses ports from here on, so a server may have another one after a restart.
pub(super) const FIRST_EPHEMERAL_PORT: u16 = 32_768;

/// A service, a unit, or a process that listens on a port; see [`Machine::server`].
#[derive(Clone, Debug)]
pub struct Server {
    /// Selects all of its processes and no others, for `Fault::Kill` and `Fault::StopProcess`.
    pub process: String,
    /// The service or unit that [`Machine::start_server`] starts; `None` if nothing would start the
    /// server again.
    pub service: Option<String>,
    /// Its data files, each as a `path` for `Fault::CorruptFiles`.
    pub files: Vec<String>,
    /// A service of the topology that listens on the same port at another address, where
    /// [`Machine::dial`] does not reach it.
    pub shadowed: Option<String>,
    /// A TCP port on which it listens after each start.
    pub port: Option<u16>,
    /// The unit by which systemd listens for it.
    socket: Option<String>,
}

impl Machine {
    /// Finds the server that listens on a TCP port, at any address.
    ///
    /// # Errors
    ///
    /// If no process listens there, with the ports that do listen; if the machine is off, paused or
    /// hanging.
    #[boxed]
    pub async fn server(&self, port: u16) -> Result<Server, MachineError> {
        let services = self.service_groups().await?;
        let order = Order::FindServer { port, services };
        let found = self.order(FIND, &order).await?.server;
        let (socket, activated) = if found.has_socket_unit {
            self.socket_unit(port).await?.unzip()
        } else {
            (None, None)
        };
        let (process, service) = match (activated, found.process) {
            // Each connection has an instance of its own, which only the socket starts.
            (Some(template), _) if template.ends_with("@.service") => (template, socket.clone()),
            (_, Some(process)) => (process, found.service),
            (Some(unit), None) => (unit.clone(), Some(unit)),
            (None, None) => {
                let why = format!("systemd listens on port {port}, but for no service");
                return Err(self.impossible(FIND, why));
            }
        };
        Ok(Server {
            process,
            service,
            files: found.files,
            shadowed: found.shadowed,
            port: Some(port),
            socket,
        })
    }

    /// Finds the other servers that run now: the topology's services and units, and whatever else
    /// listens on a TCP port. One-shot units and those of the operating system are left out. Those
    /// that can be started again come first, and of them those with a port.
    ///
    /// # Errors
    ///
    /// If the machine is off, paused or hanging.
    #[boxed]
    pub async fn servers_besides(
        &self,
        known: Option<&Server>,
    ) -> Result<Vec<Server>, MachineError> {
        let config = &self.member().config;
        if known.is_some() && config.container.is_some() && config.services.len() == 1 {
            return Ok(Vec::new());
        }
        // A table with very many connections is too large to read.
        let mut ports = self.listening_ports().await.unwrap_or_default();
        ports.dedup();
        ports.retain(|port| known.is_none_or(|known| known.port != Some(*port)));
        let mut found = Vec::from_iter(known.cloned());
        for port in ports.into_iter().take(PORTS_SEARCHED_MAX) {
            if let Ok(mut server) = self.server(port).await
                && !found.iter().any(|other| other.process == server.process)
                && !SYSTEM_UNITS
                    .iter()
                    .any(|unit| server.process.starts_with(unit))
            {
                server.port.take_if(|port| *port >= FIRST_EPHEMERAL_PORT);
                found.push(server);
            }
        }
        let services = self.service_groups().await?.into_iter();
        let services = services.filter(|(name, _)| self.has_service(name));
        let services =
            services.map(|(name, group)| (format!("{name}.service"), name, Owner::Group(group)));
        let units = self.declared_units().into_iter();
        let units = units.map(|name| (name.clone(), name.clone(), Owner::Unit(name)));
        let declared = Vec::from_iter(services.chain(units));
        for (process, name, owner) in declared {
            if !found.iter().any(|other| other.process == process)
                && self.life(owner, None).await? == Life::Running
            {
                found.push(Server {
                    process,
                    service: Some(name),
                    files: Vec::new(),
                    shadowed: None,
                    port: None,
                    socket: None,
                });
            }
        }
        found.drain(..usize::from(known.is_some()));
        found.sort_by_key(|server| {
            (
                server.service.is_none(),
                server.port.is_none(),
                server.process.clone(),
            )
        });
        Ok(found)
    }

    /// Returns the topology's units that are meant to keep running.
    pub fn declared_units(&self) -> Vec<String> {
        let units = self.member().config.provision.units.iter();
        let lasting = units.filter(|(name, text)| {
            name.ends_with(".service") && !name.ends_with("@.service") && !is_one_shot(text)
        });
        lasting.map(|(name, _)| name.clone()).collect()
    }

    /// Starts a server's service unless it runs or is being started, and returns whether it had to.
    /// It does not wait until the server is ready.
    ///
    /// It does nothing while a stalled disk has the server's program or keeps its killed processes
    /// from ending: call it again when the disk responds. It also gives up if systemd is too slow
    /// under a CPU limit.
    ///
    /// # Errors
    ///
    /// If the service cannot be started; if the machine is off, paused or hanging.
    #[boxed]
    pub async fn start_server(&self, server: &Server) -> Result<bool, MachineError> {
        self.awake_agent()?;
        let is_starting = self.is_starting();
        let Some(name) = server.service.as_deref().filter(|_| !is_starting) else {
            return Ok(false);
        };
        let probe = || async {
            if self.check_disk_responds().is_err() {
                return ProbeResult::Done(Ok(false));
            }
            let started = if self.has_service(name) {
                self.start_ended_service(name, server.port).await
            } else {
                self.start_ended_unit(name, server).await
            };
            match started {
                Ok(ProbeResult::Done(started)) => ProbeResult::Done(Ok(started)),
                Ok(ProbeResult::NotYet(_)) if self.has_stalled_disk() => {
                    ProbeResult::Done(Ok(false))
                }
                Ok(ProbeResult::NotYet(seen)) => ProbeResult::NotYet(seen),
                Err(error) => ProbeResult::Done(Err(error)),
            }
        };
        let condition = format!("{name} start");
        if self.has_cpu_limit() {
            let started = self.wait_for(&condition, THROTTLED_TIMEOUT, probe).await;
            return started.unwrap_or(Ok(false));
        }
        self.wait_for(&condition, SETTLING_TIMEOUT, probe).await?
    }

    /// Returns whether a server is a unit of systemd that has no process now.
    #[boxed]
    pub async fn lacks_unit_process(&self, server: &Server) -> bool {
        server
            .service
            .as_ref()
            .is_some_and(|name| !self.has_service(name))
            && self
                .signal(FIND, &server.process, Signal::None, None)
                .await
                .is_err()
    }

    /// Stops a server gracefully, kills the processes that remain, and waits for their end. It
    /// stays stopped, whatever its restart policy, until [`Machine::start_server`] or the machine's
    /// next start. It may have stopped already.
    ///
    /// # Errors
    ///
    /// If it has no service; if a disk stalls; if the machine is off, starting, paused or hanging.
    #[boxed]
    pub async fn stop_server(&self, server: &Server) -> Result<(), MachineError> {
        self.awake_agent()?;
        self.check_can_stop(STOP)?;
        let Some(name) = &server.service else {
            let why = "it is no service or unit, so nothing would start it again";
            return Err(self.impossible(STOP, why.to_owned()));
        };
        self.publish(Activity::Stopping(&server.process));
        if !self.has_service(name) {
            let units = Vec::from_iter(server.socket.iter().chain([name]).cloned());
            let stop = format!("systemctl stop {}", shell_line(&units));
            // The job continues after a timeout, and keeps systemd from restarting the unit.
            let is_stopped = self.execute_within(&stop, STOP_GRACE).await?.success();
            if !is_stopped {
                self.publish(Activity::Killing(&server.process));
            }
            self.kill_remaining(server, Owner::Unit(name.clone()))
                .await?;
            if !is_stopped {
                self.wait_until_succeeds(&stop, SETTLING_TIMEOUT).await?;
            }
            return Ok(());
        }
        if self.services.contains(name).await {
            self.stop_service(name, STOP_GRACE).await?;
        }
        let group = self.service_groups().await?.remove(name);
        match group {
            Some(group) => self.kill_remaining(server, Owner::Group(group)).await,
            None => Ok(()),
        }
    }

    /// Refuses to stop services that are yet to start, or that a disk keeps from ending.
    pub(super) fn check_can_stop(&self, what: &'static str) -> Result<(), MachineError> {
        if self.is_starting() {
            Err(self.impossible(what, "it is starting".to_owned()))
        } else if self.has_stalled_disk() {
            Err(self.impossible(what, "a disk stalls; clear it first".to_owned()))
        } else {
            Ok(())
        }
    }

    async fn kill_remaining(&self, server: &Server, owner: Owner) -> Result<(), MachineError> {
        // The guest refuses if no process is left.
        if let Err(error) = self.signal(STOP, &server.process, Signal::Kill, None).await
            && !is_refused_fault(&error)
        {
            return Err(error);
        }
        let probe = || async {
            match self.life(owner.clone(), server.port).await {
                Ok(Life::Gone) => ProbeResult::Done(Ok(())),
                Ok(_) => ProbeResult::NotYet("it still has processes".to_owned()),
                Err(error) => ProbeResult::Done(Err(error)),
            }
        };
        let condition = format!("{} stop", server.process);
        self.wait_for(&condition, SETTLING_TIMEOUT, probe).await?
    }

    /// Returns, after one attempt, whether a TCP port accepts connections at any address of the
    /// machine.
    ///
    /// # Errors
    ///
    /// If the machine is off, paused or hanging.
    #[boxed]
    pub async fn is_listening(&self, port: u16) -> Result<bool, MachineError> {
        let agent = self.awake_agent()?;
        match agent.wait_for_port(ANY_ADDRESS, port, Duration::ZERO).await {
            Ok(()) => Ok(true),
            Err(AgentError::PortClosed { .. }) => Ok(false),
            Err(source) => Err(self.agent_error(source)),
        }
    }

    /// Returns the socket unit that listens on a port, and the service that it activates.
    async fn socket_unit(&self, port: u16) -> Result<Option<(String, String)>, MachineError> {
        let arguments = "show --property=Id,Listen,Accept,Triggers '*.socket'";
        let shown = self.succeed(&format!("systemctl {arguments}")).await?;
        Ok(find_socket(&shown, port))
    }

    async fn life(&self, owner: Owner, port: Option<u16>) -> Result<Life, MachineError> {
        // Nothing listens on port 0.
        let port = port.unwrap_or(0);
        Ok(self.order(START, &Order::Look { owner, port }).await?.life)
    }

    async fn start_ended_service(
        &self,
        name: &str,
        port: Option<u16>,
    ) -> Result<ProbeResult<bool>, MachineError> {
        // Two callers must not both find that it has ended.
        let _gate = self.gates.fault.lock().await;
        let services = self.awake_agent()?.services().await;
        let services = services.map_err(|source| self.agent_error(source))?;
        if let Some(service) = services.iter().find(|service| service.name == name) {
            let life = self.life(Owner::Group(service.pid), port).await?;
            let was_stopped = !self.services.contains(name).await;
            match (service.state, life) {
                // A service that ended well may have left its server in the background.
                (
                    ServiceState::Running | ServiceState::Ended(ExitStatus::Code(0)),
                    Life::Running | Life::Listening,
                ) => return Ok(ProbeResult::Done(false)),
                // It has done its job.
                (ServiceState::Ended(ExitStatus::Code(0)), _) if port.is_none() && !was_stopped => {
                    return Ok(ProbeResult::Done(false));
                }
                (ServiceState::Running, _) | (_, Life::Ending) => {
                    return Ok(ProbeResult::NotYet("its processes are ending".to_owned()));
                }
                (ServiceState::Ended(_), _) => {}
            }
        }
        // Its last lines belong in the log before those of the next start.
        self.services.drain_output(name).await;
        self.start_service(name).await?;
        Ok(ProbeResult::Done(true))
    }

    async fn start_ended_unit(
        &self,
        name: &str,
        server: &Server,
    ) -> Result<ProbeResult<bool>, MachineError> {
        let look = || self.life(Owner::Unit(name.to_owned()), server.port);
        let mut life = look().await?;
        if life == Life::Listening {
            return Ok(ProbeResult::Done(false));
        }
        let unit = shell_line(&[name.to_owned()]);
        let properties = "ActiveState,SubState,Job,RestartUSec,MainPID,ControlPID";
        let show = format!("systemctl show --property={properties} {unit}");
        let shown = match self.succeed(&show).await {
            Ok(shown) => shown,
            // systemd does not respond while it executes itself again.
            Err(error @ MachineError::Command { .. }) => {
                return Ok(ProbeResult::NotYet(error.to_string()));
            }
            Err(error) => return Err(error),
        };
        let state = UnitState::parse(name, &shown);
        if life == Life::Gone {
            // systemd often restarts a unit in less time than `systemctl` takes.
            life = look().await?;
        }
        let verb = match next_step(&state, life) {
            UnitAction::Nothing => return Ok(ProbeResult::Done(false)),
            UnitAction::LookAgain => {
                let seen = format!("it is {}, but has no live process", state.active_state);
                return Ok(ProbeResult::NotYet(seen));
            }
            UnitAction::Start => "start",
            UnitAction::Restart => "restart",
        };
        let units = server.socket.iter().cloned().chain([name.to_owned()]);
        let units = shell_line(&Vec::from_iter(units));
        // `reset-failed` clears the count of starts, which kills drive to its limit. It fails for a
        // unit that is not loaded.
        let start = format!("systemctl reset-failed {units}; systemctl --no-block {verb} {units}");
        self.succeed(&start).await?;
        let was_due = state.active_state == "activating" && verb == "start";
        Ok(ProbeResult::Done(!was_due))
    }
}

fn is_one_shot(unit: &str) -> bool {
    unit.lines()
        .any(|line| line.replace([' ', '\t'], "") == "Type=oneshot")
}

/// The action that gets a unit running.
#[derive(Debug, PartialEq, Eq)]
enum UnitAction {
    Nothing,
    /// systemd has not noticed the end of the processes, or has just started new ones.
    LookAgain,
    Start,
    Restart,
}

fn next_step(state: &UnitState, life: Life) -> UnitAction {
    let property = |name: &str| state.properties.get(name).map_or("", String::as_str);
    let awaits_no_process = property("MainPID") == "0" && property("ControlPID") == "0";
    match (state.active_state.as_str(), property("SubState"), life) {
        ("inactive", ..) if state.has_job => UnitAction::Nothing,
        (_, "auto-restart", _) if is_long(property("RestartUSec")) => UnitAction::Restart,
        (_, "auto-restart", _) | ("inactive" | "failed" | "deactivating", ..) => UnitAction::Start,
        (.., Life::Running | Life::Listening) => UnitAction::Nothing,
        _ if state.name.ends_with(".socket") => UnitAction::Nothing,
        // With `RemainAfterExit`, as for init scripts, a unit stays active without processes.
        (_, "exited", Life::Gone) => UnitAction::Restart,
        // A forking unit waits for its PID file even after the daemon has died, until a timeout
        // that may be infinite.
        (_, "start" | "start-post", Life::Gone) if awaits_no_process => UnitAction::Restart,
        (.., Life::Gone | Life::Ending) => UnitAction::LookAgain,
    }
}

/// Whether a delay as systemd prints it, such as `100ms` or `1min 30s`, is too long to wait for.
fn is_long(delay: &str) -> bool {
    let largest = delay.split(' ').next().unwrap_or_default();
    match largest.strip_suffix('s').map(str::parse::<f64>) {
        Some(Ok(seconds)) => seconds >= RESTART_DELAY_AWAITED_SECONDS,
        Some(Err(_)) => false,
        None => largest != "0",
    }
}

/// Finds the socket of a port, and its service, in what `systemctl show` prints for socket units.
fn find_socket(shown: &str, port: u16) -> Option<(String, String)> {
    let listens = format!(":{port} (Stream)");
    let mut units = shown.split("\n\n");
    let unit = units.find(|unit| unit.lines().any(|line| line.ends_with(&listens)))?;
    let properties = UnitState::parse("", unit).properties;
    let socket = properties.get("Id")?;
    let service = match properties.get("Accept")?.as_str() {
        "yes" => format!("{}@.service", socket.strip_suffix(".socket")?),
        _ => properties.get("Triggers")?.clone(),
    };
    Some((socket.clone(), service))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_is_started_unless_it_has_processes_that_stay() {
        for (state, life, expected) in [
            ("active running 0", Life::Running, UnitAction::Nothing),
            ("activating start 0", Life::Running, UnitAction::Nothing),
            ("activating start 0", Life::Ending, UnitAction::LookAgain),
            ("active exited 0", Life::Running, UnitAction::Nothing),
            ("active exited 0", Life::Gone, UnitAction::Restart),
            ("active running 0 0 0", Life::Gone, UnitAction::LookAgain),
            ("activating start 0 7 0", Life::Gone, UnitAction::LookAgain),
            ("activating start 0 0 7", Life::Gone, UnitAction::LookAgain),
            (
                "activating start 0 0 0 12",
                Life::Running,
                UnitAction::Nothing,
            ),
            (
                "activating start 0 0 0 12",
                Life::Ending,
                UnitAction::LookAgain,
            ),
            ("activating start 0 0 0 12", Life::Gone, UnitAction::Restart),
            ("deactivating stop-post 0", Life::Running, UnitAction::Start),
            ("failed failed 0", Life::Gone, UnitAction::Start),
            ("inactive dead 0", Life::Gone, UnitAction::Start),
            ("inactive dead 0 0 0 12", Life::Gone, UnitAction::Nothing),
            ("activating auto-restart 0", Life::Gone, UnitAction::Start),
            (
                "activating auto-restart 100ms",
                Life::Gone,
                UnitAction::Start,
            ),
            ("activating auto-restart 5s", Life::Gone, UnitAction::Start),
            (
                "activating auto-restart 30s",
                Life::Gone,
                UnitAction::Restart,
            ),
            (
                "activating auto-restart 2min",
                Life::Gone,
                UnitAction::Restart,
            ),
        ] {
            let names = "ActiveState SubState RestartUSec MainPID ControlPID Job";
            let values = names.split(' ').zip(state.split(' '));
            let shown = Vec::from_iter(values.map(|(name, value)| format!("{name}={value}")));
            let unit = UnitState::parse("a.service", &shown.join("\n"));
            assert_eq!(next_step(&unit, life), expected, "{state}");
        }
    }

    #[test]
    fn a_socket_unit_is_found_by_its_port() {
        let shown = "Accept=no\nListen=0.0.0.0:8080 (Stream)\nListen=/run/a (Stream)\nId=a.socket\nTriggers=web.service\n\n\
                     Accept=yes\nListen=[::]:80 (Stream)\nId=b.socket\nTriggers=\n";
        let found = |port| find_socket(shown, port).map(|(socket, unit)| socket + " " + &unit);
        assert_eq!(found(8080).unwrap(), "a.socket web.service");
        assert_eq!(found(80).unwrap(), "b.socket b@.service");
        assert_eq!(found(8), None);
    }
}
