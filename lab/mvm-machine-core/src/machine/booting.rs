//! A machine on its way up: QEMU runs, the agent has not answered yet, or systemd is not ready ([`super::systemd`]).

#![expect(clippy::result_large_err, reason = "a boot fails at most once")]

use std::{
    fmt, io,
    os::{fd::OwnedFd, unix::net::UnixStream as StdUnixStream},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use async_recursion::async_recursion as boxed;
use mvm_agent::client::{Agent, AgentError, ChannelEnd};
use mvm_clock::{Instant, on_host};
use tokio::net::UnixStream;

use super::{
    Accelerator, MachineSpec, Running,
    emulator::Emulator,
    loaded::Owner,
    log::Log,
    running::Parts,
    sockets::{Channel, Sockets, served_file},
    systemd::{self, SystemState},
};
use crate::{
    console::OpenConsole,
    data_disk::DataDisk,
    process::{Exit, ProcessError, in_small_pages},
    qemu::{self, Descriptors, Start},
    qmp::{Qmp, QmpError},
    recording::Recording,
};

/// Monitor commands answer in milliseconds; a loaded host may need a thousand times that.
const MONITOR_ALLOWED: Duration = Duration::from_secs(10);
/// For the host's part of a stepped machine's start, whose result must not depend on the host's load.
pub(super) const STEPPED_ALLOWED: Duration = Duration::from_secs(600);
/// How QEMU's memory is handed out where its C library is glibc: from one place, asked for in few pieces.
const ALLOCATOR: &str = "glibc.malloc.arena_max=1:glibc.malloc.top_pad=16777216";
/// After the process ended its console socket still holds what the guest said last.
pub(super) const DRAIN_ALLOWED: Duration = Duration::from_secs(2);
/// Between a closed channel and the end of its QEMU.
const END_ALLOWED: Duration = Duration::from_secs(5);
/// Console lines shown with a boot that failed.
const TAIL_LINES: usize = 15;
/// Among more of them is why a kernel gave up.
const PANIC_LINES: usize = 80;
/// Lines of QEMU's own shown with it.
const QEMU_LINES: usize = 5;

/// Why QEMU could not be started.
#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    /// A socket pair, log file or console file could not be made.
    #[error("could not prepare {what} of machine {machine}: {source}")]
    Prepare {
        /// The machine's name.
        machine: String,
        /// What was being prepared.
        what: &'static str,
        /// What the system said.
        source: io::Error,
    },
    /// The process could not be started.
    #[error(transparent)]
    Process(#[from] ProcessError),
}

/// Why a launched machine did not get as far as an answering agent.
#[derive(Debug, thiserror::Error)]
pub enum BootError {
    /// QEMU ended by itself.
    #[error(
        "could not boot machine {machine}: QEMU ended with {exit} after {elapsed:.1}{}{evidence}",
        exit.likely_cause(), elapsed = mvm_text::duration::show(*elapsed))]
    Ended {
        /// The machine's name.
        machine: String,
        /// How QEMU ended.
        exit: Exit,
        /// Time since launch.
        elapsed: Duration,
        /// What QEMU and the console said last.
        evidence: Evidence,
    },
    /// No agent answered in time.
    #[error(
        "could not boot machine {machine}: no agent answered in {elapsed:.1} ({agent}){evidence}", elapsed = mvm_text::duration::show(*elapsed))]
    NoAgent {
        /// The machine's name.
        machine: String,
        /// Time since launch.
        elapsed: Duration,
        /// The last thing the channel said.
        agent: AgentError,
        /// What QEMU and the console said last.
        evidence: Evidence,
    },
    /// The agent answers, and the machine's systemd does not get far enough.
    #[error("could not boot machine {machine} in {elapsed:.1}: {system}{evidence}", elapsed = mvm_text::duration::show(*elapsed))]
    System {
        /// The machine's name.
        machine: String,
        /// What its systemd came to.
        system: SystemState,
        /// Time since launch.
        elapsed: Duration,
        /// What QEMU and the console said last.
        evidence: Evidence,
    },
    /// The monitor did not answer.
    #[error("could not boot machine {machine}: {source}")]
    Monitor {
        /// The machine's name.
        machine: String,
        /// What went wrong.
        source: QmpError,
    },
}

/// The last lines of a failed boot, printed below its error.
#[derive(Debug)]
pub struct Evidence {
    qemu: Vec<String>,
    console: Vec<String>,
    console_path: PathBuf,
    kernel_runs: bool,
    accelerator: Accelerator,
}

impl fmt::Display for Evidence {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.qemu {
            write!(formatter, "\n  qemu: {line}")?;
        }
        for line in &self.console {
            write!(formatter, "\n  console: {line}")?;
        }
        if self.console.is_empty() {
            let hint = match self.accelerator {
                _ if self.kernel_runs => "",
                Accelerator::Kvm => "; if the kernel is right and KVM fails, use --accelerator tcg",
                Accelerator::Tcg => "; is this a kernel for this machine?",
            };
            write!(formatter, "\n  console: nothing was printed{hint}")?;
        }
        write!(
            formatter,
            "\n  the whole console is in {}",
            self.console_path.display()
        )
    }
}

/// A machine whose QEMU runs and whose agent has not answered yet. Dropping it kills it.
pub struct Booting {
    pub(super) process: Process,
    /// Open already where the machine was loaded.
    pub(super) monitor: Option<Qmp>,
}

/// A QEMU with its ends of everything it talks through.
pub(super) struct Process {
    pub(super) spec: MachineSpec,
    pub(super) child: Emulator,
    pub(super) monitor: Option<UnixStream>,
    pub(super) agent: Channel,
    pub(super) shared: Channel,
    /// The read-only disks of a stepped machine.
    pub(super) served_files: Vec<DataDisk>,
    pub(super) console: Recording<OpenConsole>,
    pub(super) log: Log,
    pub(super) launched: Instant,
}

impl Booting {
    /// Starts QEMU. `nic_sockets` are the switch's ends, one per NIC of the specification.
    #[boxed]
    pub async fn launch(
        spec: MachineSpec,
        nic_sockets: Vec<OwnedFd>,
    ) -> Result<Booting, LaunchError> {
        Ok(Booting {
            process: Process::start(spec, Start::Cold, Owner::Known, nic_sockets, Vec::new())
                .await?,
            monitor: None,
        })
    }

    /// Waits until the agent answers, at most `allowed`.
    #[boxed]
    pub async fn ready(self, allowed: Duration) -> Result<Running, BootError> {
        let Booting {
            mut process,
            monitor,
        } = self;
        let machine = process.spec.name.clone();
        let is_loaded = monitor.is_some();
        let monitor = match process.child.as_stepped() {
            Some(_) if !is_loaded => Some(process.begin_steps().await?),
            _ => monitor,
        };
        let agent = process.agent(allowed).await?;
        // One that was loaded had got there before it was saved.
        if process.spec.image.has_systemd() && !is_loaded {
            process.system(&agent, allowed).await?;
        }
        let booted_in = process.launched.elapsed();
        let qmp = match monitor {
            Some(qmp) => qmp,
            None => process
                .monitor()
                .await
                .map_err(|source| BootError::Monitor { machine, source })?,
        };
        let running = Running {
            parts: Parts {
                spec: process.spec,
                child: process.child,
                channel: process.agent,
                shared: process.shared,
                _served_files: process.served_files,
                qmp,
                console: process.console,
                log: process.log,
            },
            agent,
            booted_in,
        };
        Ok(running.patient(allowed))
    }

    /// Waits until QEMU ends by itself; for guests that run no agent.
    pub async fn wait(mut self) -> Exit {
        let exit = self.process.child.wait().await;
        self.process.last_words().await;
        exit
    }
}

impl Process {
    /// Starts QEMU; `inherited` are more descriptors that it keeps, under their own numbers.
    pub(super) async fn start(
        spec: MachineSpec,
        start: Start,
        owner: Owner,
        nic_sockets: Vec<OwnedFd>,
        inherited: Vec<OwnedFd>,
    ) -> Result<Process, LaunchError> {
        assert_eq!(spec.nics.len(), nic_sockets.len(), "one socket per NIC");
        let prepare = |what| {
            let machine = spec.name.clone();
            move |source| LaunchError::Prepare {
                machine,
                what,
                source,
            }
        };
        let mut sockets = Sockets::new(&spec, inherited);
        let (console, guest_console) = sockets.channel().map_err(prepare("the console"))?;
        let (monitor, guest_monitor) = sockets.direct().map_err(prepare("the monitor"))?;
        let (agent, guest_agent) = sockets.channel().map_err(prepare("the agent channel"))?;
        let (shared, guest_shared) = sockets
            .channel()
            .map_err(prepare("the port of the shared directory"))?;
        let (log, complaints) = on_host(Log::open(&spec.qemu_log, owner))
            .await
            .map_err(prepare("the log"))?;
        let console = console.open().map_err(prepare("the console"))?;
        let console = spec
            .console
            .record(console)
            .await
            .map_err(prepare("the console file"))?;

        let folder = spec.qemu_log.parent().unwrap_or(Path::new("."));
        let files = qemu::read_only_files(&spec).filter(|_| sockets.is_stepped());
        let served_files =
            files.map(|(_, file)| served_file(file, folder).map_err(io::Error::other));
        let served_files: Vec<DataDisk> = served_files
            .collect::<Result<_, _>>()
            .map_err(prepare("a disk"))?;
        let exported = served_files.iter().map(|disk| sockets.disk(disk));
        let exported = exported
            .collect::<Result<_, _>>()
            .map_err(prepare("a disk"))?;
        let disks = spec.private_disks().map(|(_, disk)| sockets.disk(disk));
        let disks = disks.collect::<Result<_, _>>().map_err(prepare("a disk"))?;
        let nics = nic_sockets.into_iter().map(|socket| sockets.nic(socket));
        let nics = nics
            .collect::<Result<_, _>>()
            .map_err(prepare("a network interface"))?;
        let descriptors = Descriptors {
            console: guest_console,
            monitor: guest_monitor,
            agent: guest_agent,
            shared: guest_shared,
            nics,
            disks,
            served_files: sockets.is_stepped().then_some(exported),
            forks: sockets.forks,
        };
        // An emulated guest on a busy host can measure a thirtieth of its TSC's rate, and then its
        // clocks run thirty times too fast. Our measurement varies, so it is in no cache key.
        let mut launched = spec.clone();
        if spec.accelerator == Accelerator::Tcg
            && !sockets.is_stepped()
            && let Some(parameter) = crate::arch::GUEST.counter_rate_parameter
            && let Some(khz) = crate::snapshot::ticks::khz()
        {
            launched
                .kernel_parameters
                .insert(0, format!("{parameter}={khz}"));
        }
        let mut command = Command::new(&spec.qemu);
        command
            .args(qemu::arguments(&launched, start, &descriptors))
            .env("GLIBC_TUNABLES", ALLOCATOR)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(complaints);
        // With huge pages, twenty emulated machines resume a fifth slower, take 5 MiB more each, and
        // compute no faster. Under KVM, each page that a guest first touches costs an exit.
        if spec.accelerator == Accelerator::Tcg {
            in_small_pages(&mut command);
        }
        let monitor = UnixStream::from_std(monitor).map_err(prepare("the monitor"))?;
        let child = sockets.spawn(&spec, command)?;
        Ok(Process {
            spec,
            child,
            monitor: Some(monitor),
            agent,
            shared,
            served_files,
            console,
            log,
            launched: Instant::now(),
        })
    }

    /// Opens the monitor; it can be opened once.
    pub(super) async fn monitor(&mut self) -> Result<Qmp, QmpError> {
        let monitor = self.monitor.take().ok_or_else(|| QmpError::Closed {
            command: "greeting".to_owned(),
        })?;
        let Some(stepped) = self.child.as_stepped() else {
            return Qmp::connect(monitor, MONITOR_ALLOWED).await;
        };
        let mut unused = Some(monitor);
        let mut socket = || unused.take().expect("it is either connected or not");
        let connecting = async { Qmp::connect(socket(), STEPPED_ALLOWED).await };
        let Some(qmp) = stepped.serving_disks(connecting).await.transpose()? else {
            let (qmp, events) = Qmp::unserved(socket());
            stepped.announce_to(Some(events));
            return Ok(qmp);
        };
        if stepped.has_stepper() {
            return Ok(qmp);
        }
        let said = evidence(&self.spec).qemu.pop();
        Err(QmpError::Job {
            operation: "load the stepper into QEMU",
            description: said
                .unwrap_or_else(|| "it ignores LD_PRELOAD, as a static program does".to_owned()),
        })
    }

    /// Lets a stepped machine execute its first instruction.
    async fn begin_steps(&mut self) -> Result<Qmp, BootError> {
        let begun = async {
            let qmp = self.monitor().await?;
            self.child.go(&qmp).await.map(|()| qmp)
        };
        match begun.await {
            Ok(qmp) => Ok(qmp),
            Err(QmpError::Closed { .. }) => Err(self.ended().await),
            Err(source) => Err(BootError::Monitor {
                machine: self.spec.name.clone(),
                source,
            }),
        }
    }

    /// Returns the error of a QEMU that is ending by itself.
    async fn ended(&mut self) -> BootError {
        let exit = self.child.wait().await;
        // Its last words are worth a moment.
        self.last_words().await;
        BootError::Ended {
            machine: self.spec.name.clone(),
            exit,
            elapsed: self.launched.elapsed(),
            evidence: evidence(&self.spec),
        }
    }

    /// Waits until the agent answers.
    async fn agent(&mut self, allowed: Duration) -> Result<Agent, BootError> {
        let machine = self.spec.name.clone();
        let answered = tokio::select! {
            biased;
            exit = self.child.wait() => Err(exit),
            agent = connect(&self.agent, allowed) => match agent {
                // The channel of a QEMU that ends is closed a moment before its end is known.
                Err(AgentError::Closed(end)) => {
                    match mvm_clock::timeout(END_ALLOWED, self.child.wait()).await {
                        Ok(exit) => Err(exit),
                        Err(_) => Ok(Err(AgentError::Closed(end))),
                    }
                }
                other => Ok(other),
            },
        };
        match answered {
            Ok(Ok(agent)) => Ok(agent),
            Ok(Err(error)) => Err(BootError::NoAgent {
                machine,
                elapsed: self.launched.elapsed(),
                agent: error,
                evidence: evidence(&self.spec),
            }),
            Err(_exit) => Err(self.ended().await),
        }
    }
}

impl Process {
    /// Waits until systemd has done what it does before anybody's services.
    async fn system(&self, agent: &Agent, allowed: Duration) -> Result<(), BootError> {
        let left = allowed.saturating_sub(self.launched.elapsed());
        let up = systemd::wait_until_held(agent, left).await;
        up.map_err(|system| BootError::System {
            machine: self.spec.name.clone(),
            system,
            elapsed: self.launched.elapsed(),
            evidence: Evidence {
                kernel_runs: true,
                ..evidence(&self.spec)
            },
        })
    }

    /// Waits until all is recorded that a QEMU which has ended said.
    pub(super) async fn last_words(&mut self) {
        self.console.ended(DRAIN_ALLOWED).await;
        self.log.ended(DRAIN_ALLOWED).await;
    }
}

/// Socket pairs for network cards that are connected to nothing: the ends to hold, and those for QEMU.
pub fn unconnected(nics: usize) -> io::Result<(Vec<OwnedFd>, Vec<OwnedFd>)> {
    let pairs = (0..nics).map(|_| {
        let (ours, theirs) = StdUnixStream::pair()?;
        Ok((ours.into(), theirs.into()))
    });
    let pairs = pairs.collect::<io::Result<Vec<(OwnedFd, OwnedFd)>>>()?;
    Ok(pairs.into_iter().unzip())
}

/// Talks to the agent over a channel that stays open for others after this.
pub(super) async fn connect(channel: &Channel, allowed: Duration) -> Result<Agent, AgentError> {
    let stream = channel
        .open()
        .map_err(|error| AgentError::Closed(ChannelEnd::Io(error.into())))?;
    Agent::connect(stream, allowed).await
}

/// The last lines; before them why the kernel gave up, which a long trace leaves out of sight.
fn last_lines(mut lines: Vec<String>) -> Vec<String> {
    let last = lines.split_off(lines.len().saturating_sub(TAIL_LINES));
    lines.retain(|line| line.contains("Kernel panic"));
    lines.extend(last);
    lines
}

/// What QEMU and the console said last.
pub(super) fn evidence(spec: &MachineSpec) -> Evidence {
    let log = std::fs::read(&spec.qemu_log).unwrap_or_default();
    let log = String::from_utf8_lossy(&log);
    let lines: Vec<&str> = log.lines().collect();
    Evidence {
        qemu: lines
            .iter()
            .rev()
            .take(QEMU_LINES)
            .rev()
            .map(|line| (*line).to_owned())
            .collect(),
        console: last_lines(spec.console.tail(PANIC_LINES)),
        console_path: spec.console.path().to_owned(),
        kernel_runs: false,
        accelerator: spec.accelerator,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_named_when_it_has_ended_qemu() {
        let error = BootError::Ended {
            machine: "node1".to_owned(),
            exit: Exit::Signal(7),
            elapsed: Duration::from_secs(2),
            evidence: Evidence {
                qemu: Vec::new(),
                console: vec!["booting".to_owned()],
                console_path: "/console.log".into(),
                kernel_runs: true,
                accelerator: Accelerator::Tcg,
            },
        };
        let expected = "could not boot machine node1: QEMU ended with signal 7 after 2s, as when the disk with the cache is full\n";
        let message = error.to_string();
        assert!(message.starts_with(expected), "{message}");
    }
}
