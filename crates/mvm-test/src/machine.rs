//! One machine of a running test: power, commands, waits, services, files and ports.

use std::{
    fmt,
    future::poll_fn,
    net::{Ipv4Addr, SocketAddr},
    pin::pin,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use mvm_lab_core::{
    AgentError, ExitStatus, Forward,
    machine::{Machine as LabMachine, Trace, TraceFrom},
    wait::ProbeResult,
};
use mvm_text::{duration::show, quoted};
use mvm_verdict::{Code, Evidence};

use crate::error::{Error, ErrorKind, Result};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// Longer timeouts, such as `Duration::MAX`, would overflow a deadline.
const TIMEOUT_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// Bounds the host memory that a guest's file can take.
const FILE_BYTES_MAX: u64 = 1 << 30;
const FILE_MODE: u32 = 0o644;

/// A virtual machine of a [`Cluster`](crate::Cluster).
///
/// Commands run as in scripts: as root, in bash with `set -euo pipefail`. One ends when its output
/// closes, so redirect that of a background process.
///
/// Commands, files and forwarded ports bypass the cluster's network, so its faults do not affect
/// them. They need a machine that is on, and never start it.
///
/// ```no_run
/// use std::time::Duration;
///
/// mvm_test::test_cluster("tests/web.toml", async |cluster| {
///     let web = cluster.machine("web");
///     web.start().await?;
///     web.write_file("/srv/index.html", "hello").await?;
///     web.wait_for_open_port(80, Duration::from_secs(30)).await?;
///     assert_eq!(web.succeed("wget -q -O - localhost").await?, "hello");
///     Ok(())
/// });
/// ```
#[derive(Clone)]
pub struct Machine {
    inner: Arc<LabMachine>,
}

impl Machine {
    /// Returns the host name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.inner.name()
    }

    /// Returns the address on a segment, if the machine is on it. The default segment is 1.
    #[must_use]
    pub fn ipv4(&self, segment: u8) -> Option<Ipv4Addr> {
        Some(self.inner.member().card_on(segment)?.ipv4)
    }

    /// Returns whether the machine is on. A paused machine is on.
    #[must_use]
    pub async fn is_on(&self) -> bool {
        self.inner.is_on().await
    }

    /// Starts a machine that is off, and its services. It does not wait until they are ready.
    pub async fn start(&self) -> Result {
        self.inner.start().await.map_err(Error::from_lab)
    }

    /// Shuts the machine down in order, unless it is off. After `timeout` it is killed, which is an
    /// error. [`Fault`](crate::Fault) has crashes and power losses.
    pub async fn shutdown(&self, timeout: Duration) -> Result {
        self.inner
            .shutdown(timeout.min(TIMEOUT_MAX))
            .await
            .map_err(Error::from_lab)
    }

    /// Runs a command that must exit with 0 within a minute, and returns its standard output.
    pub async fn succeed(&self, command: impl AsRef<str>) -> Result<String> {
        self.expect(command.as_ref(), true).await
    }

    /// Runs a command that must fail within a minute, and returns its standard output.
    ///
    /// # Errors
    ///
    /// Also if the shell cannot parse the command, or find or run its program, since that failure
    /// shows nothing about the system.
    pub async fn fail(&self, command: impl AsRef<str>) -> Result<String> {
        self.expect(command.as_ref(), false).await
    }

    /// Runs a command that may succeed or fail.
    ///
    /// # Errors
    ///
    /// If it still runs after `timeout`, and is killed; if it writes more than 16 MiB to a stream.
    pub async fn execute(&self, command: impl AsRef<str>, timeout: Duration) -> Result<Output> {
        let command = command.as_ref();
        let shell = mvm_script::shell_command(&self.inner, command).map_err(Error::from_lab)?;
        let output = Box::pin(shell.timeout(timeout.min(TIMEOUT_MAX)).output()).await;
        let output = output.map_err(|error| Error::from_lab(self.inner.agent_error(error)))?;
        let subject = format!("command {} on {}", quoted(command), self.name());
        if output.status == ExitStatus::TimedOut {
            let message = format!("{subject} did not end within {}", show(timeout));
            let evidence = Evidence::new(Code::Timeout, message).after_waiting(timeout);
            return Err(Error::from_lab(evidence.on(self.name())));
        }
        if output.stdout_truncated || output.stderr_truncated {
            let message = format!("{subject} wrote too much output; redirect it to a file");
            return Err(self.error(Code::TestError, message));
        }
        Ok(Output(output))
    }

    /// Repeats a command until it exits with 0, and returns that attempt's standard output.
    pub async fn wait_until_succeeds(
        &self,
        command: impl AsRef<str>,
        timeout: Duration,
    ) -> Result<String> {
        let (command, timeout) = (command.as_ref(), timeout.min(TIMEOUT_MAX));
        let probe = || async {
            match self.succeed(command).await {
                Err(error) if error.kind() == ErrorKind::Failed => {
                    ProbeResult::NotYet(error.to_string())
                }
                result => ProbeResult::Done(result),
            }
        };
        let condition = format!("{} succeed", quoted(command));
        let result = self.inner.wait_for(&condition, timeout, probe).await;
        result.map_err(Error::from_lab)?
    }

    /// Waits until a TCP port accepts connections at any address of the machine.
    pub async fn wait_for_open_port(&self, port: u16, timeout: Duration) -> Result {
        self.inner
            .wait_for_open_port(port, timeout.min(TIMEOUT_MAX))
            .await
            .map_err(Error::from_lab)
    }

    /// Waits until the machine's container is ready, by the rules and time limits of
    /// `docs/containers.md`. It is an error if the machine runs no container.
    pub async fn wait_until_healthy(&self) -> Result {
        self.inner
            .wait_until_healthy()
            .await
            .map_err(Error::from_lab)
    }

    /// Starts a service of the topology. For systemd's units, run `systemctl` as a command.
    pub async fn start_service(&self, name: &str) -> Result {
        self.inner
            .start_service(name)
            .await
            .map_err(Error::from_lab)
    }

    /// Stops a service of the topology with `SIGTERM`, and with `SIGKILL` after `grace`.
    pub async fn stop_service(&self, name: &str, grace: Duration) -> Result {
        self.inner
            .stop_service(name, grace.min(TIMEOUT_MAX))
            .await
            .map(drop)
            .map_err(Error::from_lab)
    }

    /// Runs `trigger`, and returns once `process` is held before a `call`, such as `"rename"`, on a
    /// file that matches the glob `files`; see `docs/faults.md`. A trigger that still runs then is
    /// dropped.
    ///
    /// # Errors
    ///
    /// If the trigger fails; if the call is not reached within `timeout`.
    pub async fn hold_at<T>(
        &self,
        process: &str,
        call: &str,
        files: &str,
        trigger: impl Future<Output = Result<T>>,
        timeout: Duration,
    ) -> Result<Hold> {
        let trace = self.inner.hold_at(process, TraceFrom::Now, call, files, 1);
        let trace = trace.await.map_err(Error::from_lab)?;
        let mut hit = trace.require_hit(timeout.min(TIMEOUT_MAX));
        let mut failure = pin!(async {
            trigger.await?;
            std::future::pending().await
        });
        poll_fn(move |context| match hit.as_mut().poll(context) {
            Poll::Pending => failure.as_mut().poll(context),
            ready => ready.map_err(Error::from_lab),
        })
        .await?;
        Ok(Hold { _trace: trace })
    }

    /// Reads a regular file of at most 1 GiB by its absolute path.
    pub async fn read_file(&self, path: &str) -> Result<Vec<u8>> {
        let agent = self.inner.agent().map_err(Error::from_lab)?;
        let result = agent.download(path, FILE_BYTES_MAX).await;
        let (content, _mode) = result.map_err(|error| self.file_error("read", path, error))?;
        Ok(content)
    }

    /// Creates or replaces a file by its absolute path, with mode 0644 and its parent directories.
    pub async fn write_file(&self, path: &str, content: impl AsRef<[u8]>) -> Result {
        let agent = self.inner.agent().map_err(Error::from_lab)?;
        let result = agent.upload(path, FILE_MODE, content.as_ref()).await;
        result.map_err(|error| self.file_error("write", path, error))
    }

    /// Forwards a free port of the host's loopback to a TCP port of the machine, also across
    /// restarts. While the machine is off, connections are reset.
    pub async fn forward_port(&self, port: u16) -> Result<PortForward> {
        let forward = self
            .inner
            .forward((Ipv4Addr::LOCALHOST, 0).into(), port)
            .await;
        forward.map(PortForward).map_err(Error::from_lab)
    }

    pub(crate) fn new(inner: &Arc<LabMachine>) -> Self {
        Self {
            inner: Arc::clone(inner),
        }
    }

    async fn expect(&self, command: &str, must_succeed: bool) -> Result<String> {
        let output = self.execute(command, COMMAND_TIMEOUT).await?;
        let kind = match output.code() {
            _ if !must_succeed && output.is_shell_error() => ErrorKind::Unknown,
            code if (code == Some(0)) != must_succeed => ErrorKind::Failed,
            _ => return Ok(String::from_utf8_lossy(output.stdout()).into_owned()),
        };
        let failure = self.inner.command_failure(command, &output.0);
        if kind == ErrorKind::Unknown {
            return Err(self.error(Code::TestError, failure.message));
        }
        Err(Error::new(kind, failure))
    }

    fn error(&self, code: Code, message: impl fmt::Display) -> Error {
        Error::from_lab(Evidence::new(code, message.to_string()).on(self.name()))
    }

    fn file_error(&self, verb: &str, path: &str, error: AgentError) -> Error {
        let code = match error {
            AgentError::Guest { .. } => Code::Assertion,
            _ => Code::LabError,
        };
        let (path, name) = (quoted(path), self.name());
        self.error(code, format!("could not {verb} {path} on {name}: {error}"))
    }
}

impl fmt::Debug for Machine {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_tuple("Machine")
            .field(&self.name())
            .finish()
    }
}

/// The result of [`Machine::execute`].
#[derive(Clone, Debug)]
#[must_use = "the command may have failed"]
pub struct Output(mvm_lab_core::Output);

impl Output {
    /// Returns the exit code, or `None` if a signal ended the command.
    #[must_use]
    pub fn code(&self) -> Option<i32> {
        match self.0.status {
            ExitStatus::Code(code) => Some(code),
            ExitStatus::Signal(_) | ExitStatus::TimedOut => None,
        }
    }

    /// Returns the standard output.
    #[must_use]
    pub fn stdout(&self) -> &[u8] {
        &self.0.stdout
    }

    /// Returns the standard error.
    #[must_use]
    pub fn stderr(&self) -> &[u8] {
        &self.0.stderr
    }

    /// The exit code does not show a syntax error, or a missing program early in a pipeline.
    fn is_shell_error(&self) -> bool {
        let stderr = String::from_utf8_lossy(self.stderr());
        let mut errors = stderr
            .lines()
            .filter_map(|line| line.strip_prefix("bash: "));
        matches!(self.code(), Some(126 | 127))
            || errors.any(|error| error.starts_with("-c: ") || error.ends_with("command not found"))
    }
}

/// Processes that [`Machine::hold_at`] holds.
#[derive(Debug)]
#[must_use = "the processes continue when this is dropped"]
pub struct Hold {
    _trace: Trace,
}

/// A port of the host that leads to a machine; see [`Machine::forward_port`].
#[derive(Debug)]
#[must_use = "the port and its connections close when this is dropped"]
pub struct PortForward(Forward);

impl PortForward {
    /// Returns the address to connect to.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.0.local_addr()
    }
}
