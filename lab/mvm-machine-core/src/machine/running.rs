//! A machine whose agent answers, and one that has ended.

use std::{io, time::Duration};

use mvm_agent::client::{Agent, AgentError, ChannelEnd, Share};
use tokio::{net::UnixStream, sync::broadcast};

use super::{
    MachineSpec, Parted, Stream, booting::DRAIN_ALLOWED, emulator::Emulator, log::Log,
    sockets::Channel,
};
use crate::{
    console::OpenConsole,
    data_disk::DataDisk,
    process::{Brake, Exit},
    qmp::{Qmp, QmpError, QmpEvent},
    recording::Recording,
};

/// A machine whose agent answers. Dropping it kills it.
pub struct Running {
    pub(super) parts: Parts,
    pub(super) agent: Agent,
    pub(super) booted_in: Duration,
}

/// What a machine has whether or not somebody talks to its agent.
pub(super) struct Parts {
    pub(super) spec: MachineSpec,
    pub(super) child: Emulator,
    pub(super) channel: Channel,
    pub(super) shared: Channel,
    pub(super) _served_files: Vec<DataDisk>,
    pub(super) qmp: Qmp,
    pub(super) console: Recording<OpenConsole>,
    pub(super) log: Log,
}

/// Host memory of one machine, in bytes, as the kernel counts it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUse {
    /// Pages that are this machine's alone.
    pub private: u64,
    /// Its fair share of all pages it uses: those it shares with others count in part (PSS).
    pub proportional: u64,
}

impl Running {
    /// The same machine, on a host where a boot may take `boot_allowed`. If that is longer than usual, the agent's answers and
    /// the saving of the machine's state may take longer, too.
    pub fn patient(mut self, boot_allowed: Duration) -> Running {
        // Half of the usual minute for a boot is the usual patience.
        self.agent = self.agent.patient(boot_allowed / 2);
        self.parts.qmp.be_patient(boot_allowed);
        self
    }

    /// Returns the agent in the guest.
    pub fn agent(&self) -> &Agent {
        &self.agent
    }

    /// Has the machine mount the folder in common; who gets the result answers its kernel.
    ///
    /// # Errors
    ///
    /// [`AgentError::Closed`].
    pub fn share(&self) -> Result<Share<UnixStream>, AgentError> {
        self.agent
            .share(self.parts.shared.socket().map_err(closed)?)
    }

    /// [`Running::share`] for any machine, stepped ones too.
    #[doc(hidden)]
    pub fn share_stream(&self) -> Result<Share<Box<dyn Stream>>, AgentError> {
        self.agent.share(self.parts.shared.open().map_err(closed)?)
    }

    /// Returns what the machine is made of.
    pub fn spec(&self) -> &MachineSpec {
        &self.parts.spec
    }

    /// Returns the time from QEMU's start to the agent's first answer.
    pub fn booted_in(&self) -> Duration {
        self.booted_in
    }

    /// Returns QEMU's process id.
    pub fn pid(&self) -> u32 {
        self.parts.child.pid()
    }

    /// Returns what stops QEMU from outside: the guest's clocks go on meanwhile.
    pub fn brake(&self) -> &Brake {
        self.parts.child.brake()
    }

    /// Stops the guest's processors. Its clocks stand still too.
    pub async fn pause(&self) -> Result<(), QmpError> {
        let Some(stepped) = self.parts.child.as_stepped() else {
            return self.parts.qmp.stop().await;
        };
        stepped.pause();
        Ok(())
    }

    /// Lets a paused guest run on.
    pub async fn resume(&self) -> Result<(), QmpError> {
        let Some(stepped) = self.parts.child.as_stepped() else {
            return self.parts.qmp.resume().await;
        };
        stepped.resume();
        Ok(())
    }

    /// Waits until QEMU has answered its monitor; an error if it does not within the monitor's bound.
    pub async fn settle(&self) -> Result<(), QmpError> {
        match self.parts.child.as_stepped() {
            None => self.parts.qmp.run_status().await.map(drop),
            // It finishes its work before each barrier.
            Some(_) => Ok(()),
        }
    }

    /// Returns the host memory it uses.
    pub fn memory_use(&self) -> io::Result<MemoryUse> {
        let path = format!("/proc/{}/smaps_rollup", self.parts.child.pid());
        Ok(MemoryUse::read(&std::fs::read_to_string(path)?))
    }

    /// Ends the conversation with the agent in order, so that the machine's state can be saved.
    ///
    /// # Errors
    ///
    /// The guest refuses while commands or transfers of the conversation are under way; the machine runs on
    /// undisturbed then, and comes back with the error.
    #[expect(clippy::result_large_err, reason = "the error returns the machine")]
    pub async fn part(self) -> Result<Parted, (Running, AgentError)> {
        match self.agent.part().await {
            Ok(()) => Ok(Parted { parts: self.parts }),
            Err(error) => Err((self, error)),
        }
    }

    /// Kills the machine at once. Its disks keep all that the guest wrote, flushed or not: this is a crash of the machine, and
    /// the disks have power.
    pub async fn crash(self) -> Stopped {
        self.parts.child.kill();
        self.parts.stopped().await
    }

    /// Kills the machine without waiting for its end: several can be killed at one moment, and [`Running::crash`] waits then.
    pub fn kill(&self) {
        self.parts.child.kill();
    }

    /// Asks the guest to end its processes, unmount and power off; kills it if that is not done when `enough` is, which its exit
    /// tells.
    pub async fn power_off(self, enough: impl Future<Output = ()>) -> Stopped {
        let machine = &self.parts.spec.name;
        let ending = async {
            // The agent may be gone before its answer is out; the process's end is what counts.
            if let Err(error) = self.agent.power_off().await {
                tracing::debug!(machine, %error, "the power-off request got no response");
            }
            self.parts.child.wait().await
        };
        tokio::select! {
            biased;
            _ = ending => {}
            () = enough => self.parts.child.kill(),
        }
        self.parts.stopped().await
    }

    /// Tells whether the machine has ended by itself; then [`Running::wait`] returns at once.
    pub fn has_ended(&self) -> bool {
        self.parts.child.try_exit().is_some()
    }

    /// Waits until the machine has ended, without a hold on it.
    pub fn end(&self) -> impl Future<Output = ()> + Send + use<> {
        self.parts.child.end()
    }

    /// Has QEMU's human monitor carry out a command; returns what it printed.
    ///
    /// # Errors
    ///
    /// If the monitor does not answer. What the command came to is in its words.
    pub async fn monitor_command(&self, command: &str) -> Result<String, QmpError> {
        let Some(machine) = self.parts.child.as_stepped() else {
            return self.parts.qmp.human_monitor(command).await;
        };
        match Vec::from_iter(command.split_whitespace())[..] {
            ["set_link", name, state @ ("on" | "off")] => match machine
                .set_link(name.trim_matches('"'), state == "on")
                .await
            {
                Some(true) => Ok(String::new()),
                Some(false) => Ok(format!("Error: Device '{name}' not found\r\n")),
                None => Err(QmpError::Closed {
                    command: command.to_owned(),
                }),
            },
            ["set_link", ..] => Ok("Expected a name, and 'on' or 'off'\r\n".to_owned()),
            _ => Err(QmpError::Refused {
                command: command.to_owned(),
                class: "deterministic run".to_owned(),
                description:
                    "the monitor takes only set_link, because other commands depend on the host"
                        .to_owned(),
            }),
        }
    }

    /// Returns a stream of the monitor's events from now on; it ends with the machine.
    pub fn monitor_events(&self) -> broadcast::Receiver<QmpEvent> {
        self.parts.qmp.events()
    }

    /// Waits until the machine ends by itself.
    pub async fn wait(self) -> Stopped {
        self.parts.stopped().await
    }

    /// Waits until the machine has ended by itself and all that it said is recorded; returns how it ended. Cancel safe, and may
    /// be called again.
    pub async fn ended(&mut self) -> Exit {
        self.parts.ended().await
    }
}

fn closed(error: io::Error) -> AgentError {
    AgentError::Closed(ChannelEnd::Io(error.into()))
}

impl Parts {
    pub(super) async fn stopped(mut self) -> Stopped {
        let exit = self.ended().await;
        Stopped {
            spec: self.spec,
            exit,
        }
    }

    async fn ended(&mut self) -> Exit {
        let exit = self.child.wait().await;
        self.console.ended(DRAIN_ALLOWED).await;
        self.log.ended(DRAIN_ALLOWED).await;
        exit
    }
}

/// A machine that has ended and can be launched again.
pub struct Stopped {
    /// What it was made of.
    pub spec: MachineSpec,
    /// How QEMU ended.
    pub exit: Exit,
}

impl MemoryUse {
    /// Reads a `smaps_rollup`, which counts in kB.
    fn read(rollup: &str) -> MemoryUse {
        let sum = |prefix: &str| {
            let lines = rollup.lines().filter(|line| line.starts_with(prefix));
            lines
                .filter_map(|line| line.split_ascii_whitespace().nth(1)?.parse::<u64>().ok())
                .map(|kib| kib * 1024)
                .sum()
        };
        MemoryUse {
            private: sum("Private_"),
            proportional: sum("Pss:"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_summed() {
        let rollup = "Rss: 10 kB\nPss:  7 kB\nPss_Dirty: 5 kB\nPrivate_Clean:        4 kB\n\
                      Private_Dirty:      96 kB\nPrivate_Hugetlb: 0 kB\nbad";
        let expected = MemoryUse {
            private: 100 * 1024,
            proportional: 7 * 1024,
        };
        assert_eq!(MemoryUse::read(rollup), expected);
    }
}
