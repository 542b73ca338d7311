//! Shell commands, waits and TCP connections, all through the agent.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use async_recursion::async_recursion as boxed;
use mvm_agent::client::{ANY_ADDRESS, DialedStream, ExitStatus, Forward, Output};
use mvm_text::quoted;
use mvm_verdict::{Code, Evidence};

use super::{Machine, MachineError};
use crate::wait::{self, ProbeResult};

/// The default timeout of a command.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// The most output of a failed command that an error shows.
const OUTPUT_SHOWN_BYTES: usize = 2000;

impl Machine {
    /// Runs a shell command as root and returns its status and output. After `timeout`, its whole
    /// process group is killed.
    #[boxed]
    pub async fn execute_within(
        &self,
        command: &str,
        timeout: Duration,
    ) -> Result<Output, MachineError> {
        let mut shell = self.agent()?.shell(command).timeout(timeout);
        for (name, value) in &self.member().config.provision.environment {
            shell = shell.env(name, value);
        }
        shell
            .output()
            .await
            .map_err(|source| self.agent_error(source))
    }

    /// Runs a shell command with a timeout of one minute.
    pub async fn execute(&self, command: &str) -> Result<Output, MachineError> {
        self.execute_within(command, COMMAND_TIMEOUT).await
    }

    /// Runs a command that must exit with 0; returns its standard output.
    #[boxed]
    pub async fn succeed(&self, command: &str) -> Result<String, MachineError> {
        let output = self.execute(command).await?;
        match output.status {
            ExitStatus::Code(0) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            _ => Err(self.command_error(command, &output)),
        }
    }

    /// Runs a command that must fail, by its exit code or by a signal; returns its standard output.
    #[boxed]
    pub async fn fail(&self, command: &str) -> Result<String, MachineError> {
        let output = self.execute(command).await?;
        match output.status {
            ExitStatus::Code(1..) | ExitStatus::Signal(_) => {
                Ok(String::from_utf8_lossy(&output.stdout).into_owned())
            }
            _ => Err(self.command_error(command, &output)),
        }
    }

    /// Retries a command until it exits with 0, and returns the last standard output.
    #[boxed]
    pub async fn wait_until_succeeds(
        &self,
        command: &str,
        allowed: Duration,
    ) -> Result<String, MachineError> {
        let probe = || async {
            match self.succeed(command).await {
                Ok(output) => ProbeResult::Done(Ok(output)),
                Err(error @ MachineError::Command { .. }) => ProbeResult::NotYet(error.to_string()),
                Err(error) => ProbeResult::Done(Err(error)),
            }
        };
        self.wait_for(&format!("{} succeed", quoted(command)), allowed, probe)
            .await?
    }

    /// Waits until something listens on a TCP port, at any address of the machine, of IPv4 or IPv6.
    #[boxed]
    pub async fn wait_for_open_port(
        &self,
        port: u16,
        allowed: Duration,
    ) -> Result<(), MachineError> {
        let waited = self
            .agent()?
            .wait_for_port(ANY_ADDRESS, port, allowed)
            .await;
        waited.map_err(|source| self.agent_error(source))
    }

    /// Polls a condition that concerns this machine.
    pub async fn wait_for<T, F>(
        &self,
        condition: &str,
        allowed: Duration,
        probe: impl FnMut() -> F,
    ) -> Result<T, MachineError>
    where
        F: Future<Output = ProbeResult<T>>,
    {
        wait::until(condition, allowed, probe)
            .await
            .map_err(|source| MachineError::Wait {
                machine: self.name().to_owned(),
                source,
            })
    }

    /// Opens a TCP connection to a port of the machine's loopback, or else of any address at which
    /// the machine listens on it. It goes through the agent, so it works whatever the network does.
    #[boxed]
    pub async fn dial(&self, port: u16) -> Result<DialedStream, MachineError> {
        self.agent()?
            .dial((Ipv4Addr::UNSPECIFIED, port).into())
            .await
            .map_err(|source| self.agent_error(source))
    }

    /// Listens on the host, at `local` (port 0: any free one), and forwards every connection to a
    /// port of the machine, as [`Machine::dial`] does, until the returned guard is dropped.
    ///
    /// Connections go through the agent, so network faults do not affect them. The listener
    /// survives restarts and checkpoints, and resets connections while the machine is off. A
    /// checkpoint is refused while connections are open.
    #[boxed]
    pub async fn forward(&self, local: SocketAddr, port: u16) -> Result<Forward, MachineError> {
        if mvm_clock::is_simulated() {
            let why =
                "in a deterministic run, programs of the host cannot reach the machines".to_owned();
            return Err(self.impossible("forward a port of", why));
        }
        let guest = SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));
        let listening = Forward::listen(local, guest, self.agent_source());
        listening.await.map_err(|source| MachineError::Forward {
            machine: self.name().to_owned(),
            source,
        })
    }

    /// Returns [`Machine::command_error`] with the causes for which that type has no fields.
    pub fn command_failure(&self, command: &str, output: &Output) -> Evidence {
        let mut failure = Evidence::broken(self.command_error(command, output).to_string());
        if output.status == ExitStatus::TimedOut {
            failure = Evidence::new(Code::Timeout, failure.message).after_waiting(output.duration);
        }
        failure
            .on(self.name())
            .with_doubts(self.shortage_in(&String::from_utf8_lossy(&output.stderr)))
    }

    /// Returns the error for a command that did not end as it had to.
    pub fn command_error(&self, command: &str, output: &Output) -> MachineError {
        let how = match output.status {
            ExitStatus::TimedOut => "did not end in time and was killed".to_owned(),
            status => format!("ended: {status}"),
        };
        let shown = [("stdout", &output.stdout), ("stderr", &output.stderr)]
            .into_iter()
            .filter(|(_, bytes)| !bytes.is_empty())
            .map(|(name, bytes)| format!("\n  {name}: {}", tail(bytes)))
            .collect();
        MachineError::Command {
            machine: self.name().to_owned(),
            command: command.to_owned(),
            how,
            output: shown,
        }
    }
}

/// Returns the end of an output as text.
fn tail(bytes: &[u8]) -> String {
    let start = bytes.len().saturating_sub(OUTPUT_SHOWN_BYTES);
    String::from_utf8_lossy(&bytes[start..])
        .trim_end()
        .to_owned()
}
