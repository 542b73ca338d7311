//! A machine of the lab.

use std::{net::SocketAddr, ops::Range, path::PathBuf, sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use mvm_agent::client::{Agent, DialedStream};
use mvm_lab_core::machine as internal;
use mvm_machine_core::{console::Console, machine::MemoryUse, qmp::QmpEvent};
use tokio::sync::broadcast;

use crate::{Forward, Output, PowerLoss, topology::Member, wait::Seen};

pub use mvm_lab_core::machine::{
    Clock, Disk, Errors, Guard, MachineError as NodeError, StartBy, Terminal, TerminalInput,
    TerminalOptions, UnitState, WindowSize,
};

/// A machine of a running lab.
pub struct Node {
    inner: Arc<internal::Machine>,
    member: Member,
}

impl Node {
    /// Waits until the machine's container is healthy, or has exited with 0 if it may. Without a health check, it must stay up.
    ///
    /// # Errors
    ///
    /// If it exits otherwise or is not healthy in time, with its last output; if the machine runs no container, or is off.
    #[boxed]
    pub async fn wait_until_healthy(&self) -> Result<(), NodeError> {
        Ok(self.inner.wait_until_healthy().await?)
    }

    /// Tells whether the machine is on. One that ended by itself is off from the moment this is asked.
    pub async fn is_on(&self) -> bool {
        self.inner.is_on().await
    }

    /// Waits until the machine is off, whoever ends it.
    #[boxed]
    pub async fn wait_for_end(&self) {
        self.inner.wait_for_end().await
    }

    /// Returns the machine's wall clock, to make it wrong or to look at it.
    pub fn clock(&self) -> Clock<'_> {
        self.inner.clock()
    }

    /// Returns one of the machine's private disks: by the name of its device, such as `vdb`, or by its serial number, such as
    /// `data` or `disk1`.
    ///
    /// # Errors
    ///
    /// If the machine has no such disk.
    pub fn disk(&self, name: &str) -> Result<Disk<'_>, NodeError> {
        self.inner.disk(name)
    }

    /// Flips `bits` different bits in each file that matches `path`, and returns these files. The run's seed chooses the
    /// bits within `bytes`, or else anywhere up to a file's last byte that is not zero.
    ///
    /// `path` is absolute, and may be a folder or a pattern with `*`, `?`, `[a-z]` and `**`. The damage is synced. If the
    /// machine is off, it happens during the next start, before any service runs, and no files are returned.
    ///
    /// # Errors
    ///
    /// If no file with data matches, or one cannot be written; if the machine is paused or hanging, or a disk stalls.
    #[boxed]
    pub async fn corrupt_files(
        &self,
        path: &str,
        bits: u32,
        bytes: Option<Range<u64>>,
    ) -> Result<Vec<String>, NodeError> {
        self.inner.corrupt_files(path, bits, bytes).await
    }

    /// Shortens each file that matches `path` by so many bytes, and returns these files. With `None`, the run's seed
    /// chooses a place before a file's last byte that is not zero. Otherwise it works like [`Node::corrupt_files`].
    ///
    /// # Errors
    ///
    /// As [`Node::corrupt_files`].
    #[boxed]
    pub async fn truncate_files(
        &self,
        path: &str,
        by: Option<u64>,
    ) -> Result<Vec<String>, NodeError> {
        self.inner.truncate_files(path, by).await
    }

    /// Returns a guard for this machine's faults. When it is dropped, the clock, processor, memory and disks are as they
    /// are now, and the machine and its processes continue unless they are stopped now.
    ///
    /// ```no_run
    /// # async fn example(run: &mvm_lab::scenario::Run) -> Result<(), mvm_lab::node::NodeError> {
    /// let node = run.node("n1");
    /// let guard = node.guard();
    /// node.clock().jump(-30.0).await?;
    /// node.cpu(0.1).await?;
    /// // Here n1 is slow and half a minute behind.
    /// guard.put_back().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn guard(self: &Arc<Self>) -> Guard {
        self.inner.guard()
    }

    /// Takes this much memory in total, in MiB, from the machine's programs, until another call or the machine's end.
    /// 0 gives it back.
    ///
    /// # Errors
    ///
    /// For more than the machine can spare, with how much that is; if it is off, paused or hanging.
    #[boxed]
    pub async fn memory_pressure(&self, mib: u32) -> Result<(), NodeError> {
        self.inner.memory_pressure(mib).await
    }

    /// Has the machine lose its power. Its memory is gone, and each write to its disks that no flush covered survives or not, as
    /// the run's seed has it; one may survive in part. No effect if it is off.
    ///
    /// [`Node::crash`] kills the machine alone: its disks keep all that it wrote.
    ///
    /// # Errors
    ///
    /// If the host cannot store what survives.
    #[boxed]
    pub async fn power_loss(&self) -> Result<(), NodeError> {
        self.inner.power_loss().await
    }

    /// [`Node::power_loss`], with a say in which writes survive.
    ///
    /// # Errors
    ///
    /// As [`Node::power_loss`].
    #[boxed]
    pub async fn power_loss_with(&self, writes: PowerLoss) -> Result<(), NodeError> {
        self.inner.power_loss_with(writes).await
    }

    /// Kills the machine at once; its memory is gone, its disks keep all that the guest wrote, flushed or not. No effect if
    /// it is off. [`Node::power_loss`] takes writes without a flush, too.
    #[boxed]
    pub async fn crash(&self) {
        self.inner.crash().await
    }

    /// Sends `SIGKILL` to processes, and returns their number.
    ///
    /// `name` is the name or the absolute path of a program or script. If no process has that name, it is a service of the
    /// topology or a unit of systemd, and selects all processes of that.
    ///
    /// # Errors
    ///
    /// If no process matches, with a list of those that run; if the machine is off, paused or hanging.
    #[boxed]
    pub async fn kill(&self, name: &str) -> Result<u32, NodeError> {
        self.inner.kill(name).await
    }

    /// Sends `SIGSTOP` to processes, which are selected as for [`Node::kill`], and returns their number. The kernel still
    /// accepts their connections and data.
    ///
    /// # Errors
    ///
    /// As [`Node::kill`].
    #[boxed]
    pub async fn stop_process(&self, name: &str) -> Result<u32, NodeError> {
        self.inner.stop_process(name).await
    }

    /// Ends every stop that was injected with this name. If the machine is paused or hanging, the processes continue when
    /// it runs again.
    ///
    /// # Errors
    ///
    /// If no stop with this name is in force, with a list of those that are; if the machine does not respond.
    #[boxed]
    pub async fn continue_process(&self, name: &str) -> Result<(), NodeError> {
        self.inner.continue_process(name).await
    }

    /// Restarts a service of the topology, or a unit of the machine's systemd.
    ///
    /// # Errors
    ///
    /// If there is none of this name, or it does not start; if the machine is off, paused or hanging.
    #[boxed]
    pub async fn restart_service(&self, name: &str) -> Result<(), NodeError> {
        self.inner.restart_service(name).await
    }

    /// Lets the machine have at most this share of one processor of the host, from 0.01 to 1, until told otherwise; 1 is no
    /// limit. It is so after a restart of the machine too, once its services are started.
    ///
    /// # Errors
    ///
    /// For another share; if the machine is off.
    pub async fn cpu(&self, limit: f64) -> Result<(), NodeError> {
        self.inner.cpu(limit).await
    }

    /// Stops the machine's processors, and its clocks with them: it does not notice that time passes, so that its leases and
    /// timeouts do not run out meanwhile. Its disks are flushed first.
    ///
    /// # Errors
    ///
    /// If the machine is off, or hangs, or one of its disks stalls.
    #[boxed]
    pub async fn pause(&self) -> Result<(), NodeError> {
        self.inner.pause().await
    }

    /// Stops all of the machine from outside, while its clocks go on: to itself it was without a processor for that long,
    /// once it is resumed, and its leases and timeouts have run out.
    ///
    /// # Errors
    ///
    /// If the machine is off, or paused.
    #[boxed]
    pub async fn hang(&self) -> Result<(), NodeError> {
        self.inner.hang().await
    }

    /// Lets a machine run on that is paused or hangs.
    ///
    /// # Errors
    ///
    /// If the machine is off.
    #[boxed]
    pub async fn resume(&self) -> Result<(), NodeError> {
        self.inner.resume().await
    }

    /// Returns the machine's name.
    pub fn name(&self) -> &str {
        self.inner.name()
    }

    /// Returns the machine's number and addresses.
    pub fn member(&self) -> &Member {
        &self.member
    }

    /// Has QEMU's human monitor carry out a command; returns what it printed, errors of the command included.
    pub async fn monitor_command(&self, command: &str) -> Result<String, NodeError> {
        self.inner.monitor_command(command).await
    }

    /// Returns a stream of the events that QEMU tells of the machine from now on; it ends with the machine.
    pub async fn monitor_events(&self) -> Result<broadcast::Receiver<QmpEvent>, NodeError> {
        self.inner.monitor_events().await
    }

    /// Powers the machine off in order. No effect if it is off.
    ///
    /// Its processes end first, for which systemd gives each service 90 s unless the service says otherwise.
    ///
    /// # Errors
    ///
    /// If it stands still; if it was not off after `allowed`, and is killed then; if QEMU ended in another way than in order.
    #[boxed]
    pub async fn shutdown(&self, allowed: Duration) -> Result<(), NodeError> {
        self.inner.shutdown(allowed).await
    }

    /// Returns the agent of the running machine.
    pub fn agent(&self) -> Result<Agent, NodeError> {
        self.inner.agent()
    }

    /// Runs a shell command as root and returns its status and output. At most `timeout`; then the
    /// command's whole process group is killed.
    #[boxed]
    pub async fn execute_within(
        &self,
        command: &str,
        timeout: Duration,
    ) -> Result<Output, NodeError> {
        self.inner.execute_within(command, timeout).await
    }

    /// Runs a shell command with the usual bound of a minute.
    pub async fn execute(&self, command: &str) -> Result<Output, NodeError> {
        self.inner.execute(command).await
    }

    /// Runs a command that must exit with 0; returns its standard output.
    #[boxed]
    pub async fn succeed(&self, command: &str) -> Result<String, NodeError> {
        self.inner.succeed(command).await
    }

    /// Runs a command that must fail, by its exit code or by a signal; returns its standard output.
    #[boxed]
    pub async fn fail(&self, command: &str) -> Result<String, NodeError> {
        self.inner.fail(command).await
    }

    /// Runs a command again and again until it exits with 0; returns that run's standard output.
    #[boxed]
    pub async fn wait_until_succeeds(
        &self,
        command: &str,
        allowed: Duration,
    ) -> Result<String, NodeError> {
        self.inner.wait_until_succeeds(command, allowed).await
    }

    /// Waits until something listens on a TCP port, at any address of the machine, of IPv4 or IPv6.
    #[boxed]
    pub async fn wait_for_open_port(&self, port: u16, allowed: Duration) -> Result<(), NodeError> {
        self.inner.wait_for_open_port(port, allowed).await
    }

    /// Polls a condition that concerns this machine.
    pub async fn wait_for<T, F>(
        &self,
        condition: &str,
        allowed: Duration,
        probe: impl FnMut() -> F,
    ) -> Result<T, NodeError>
    where
        F: Future<Output = Seen<T>>,
    {
        self.inner.wait_for(condition, allowed, probe).await
    }

    /// Opens a TCP connection to a port of the machine's loopback, or else of any address at which the machine listens on
    /// it. It goes through the agent, so it works whatever the network does.
    #[boxed]
    pub async fn dial(&self, port: u16) -> Result<DialedStream, NodeError> {
        self.inner.dial(port).await
    }

    /// Listens on the host, at `local` (port 0: any free one), and forwards every connection to a port of the machine,
    /// as [`Node::dial`] does, until the returned guard is dropped.
    ///
    /// It goes through the agent, so it works whatever the network does, and on across restarts of the machine and
    /// checkpoints. While the machine is off, connections are reset at once. A checkpoint is refused while
    /// connections are open.
    #[boxed]
    pub async fn forward(&self, local: SocketAddr, port: u16) -> Result<Forward, NodeError> {
        self.inner.forward(local, port).await
    }

    /// Starts a service of the machine's configuration. Its own environment comes before the machine's.
    #[boxed]
    pub async fn start_service(&self, name: &str) -> Result<(), NodeError> {
        self.inner.start_service(name).await
    }

    /// Ends a service with `SIGTERM`, and `SIGKILL` after `grace`; returns how it ended.
    pub async fn stop_service(&self, name: &str, grace: Duration) -> Result<String, NodeError> {
        self.inner.stop_service(name, grace).await
    }

    /// Kills a service with `SIGKILL`; returns how it ended.
    pub async fn kill_service(&self, name: &str) -> Result<String, NodeError> {
        self.inner.kill_service(name).await
    }

    /// Returns how a service ended, `None` while it runs.
    #[boxed]
    pub async fn service_ended(&self, name: &str) -> Option<String> {
        self.inner.service_ended(name).await
    }

    /// Returns the host memory the machine uses.
    #[boxed]
    pub async fn memory_use(&self) -> Result<MemoryUse, NodeError> {
        self.inner.memory_use().await
    }

    /// Returns the process id of the machine's QEMU.
    pub async fn pid(&self) -> Result<u32, NodeError> {
        self.inner.pid().await
    }

    /// Returns the file a service's output goes to.
    pub fn service_log(&self, name: &str) -> PathBuf {
        self.inner.service_log(name)
    }

    /// Returns the file the serial console goes to.
    pub fn console_log(&self) -> PathBuf {
        self.inner.console_log()
    }

    /// Tells the reports what the machine's role is now, such as "leader".
    pub fn set_role(&self, role: &str) {
        self.inner.set_role(role)
    }

    /// Brings the machine up, gives it its identity and what is its own, and starts its services.
    ///
    /// It is taken from the warm pool, resumed from a snapshot of a machine like it, or booted where that cannot be. A machine started again
    /// has its disks as they were left.
    ///
    /// Errors, delays and stalls of disks wait until the lab has mounted the disks and provisioned the machine, and apply
    /// from just before its services start. If the start fails nevertheless, the error names them and the machine is off.
    ///
    /// The first start of a container machine includes the wait for its dependencies.
    #[boxed]
    pub async fn start(&self) -> Result<(), NodeError> {
        self.inner.start().await
    }

    /// Opens a terminal, as root: a shell as at a login, or a command. Dropping it hangs up.
    ///
    /// It goes through the agent, so it works whatever the network does. A checkpoint is refused while it is open.
    pub async fn terminal(&self, options: TerminalOptions) -> Result<Terminal, NodeError> {
        self.inner.terminal(options).await
    }

    /// Returns the serial console, to listen to and to type on, which goes on across restarts of the machine.
    pub fn console(&self) -> Console {
        self.inner.console()
    }

    /// Tells the state of a unit, a service's with or without `.service`; a user's own with `user`.
    ///
    /// A unit that does not exist is inactive, as systemd says; its `LoadState` tells.
    ///
    /// # Errors
    ///
    /// If the machine is off or its systemd does not answer.
    #[boxed]
    pub async fn unit(&self, name: &str, user: Option<&str>) -> Result<UnitState, NodeError> {
        self.inner.unit(name, user).await
    }

    /// Runs `systemctl` with arguments as a shell reads them; a user's own with `user`. Where there is no systemd, and for
    /// services of the topology, the verbs that services need act on the agent's.
    ///
    /// # Errors
    ///
    /// If the machine is off or its agent does not answer; how the command ended is in what it returns.
    #[boxed]
    pub async fn systemctl(
        &self,
        arguments: &str,
        user: Option<&str>,
    ) -> Result<Output, NodeError> {
        self.inner.systemctl(arguments, user).await
    }

    /// Whether PID 1 of this machine is systemd.
    pub fn has_systemd(&self) -> bool {
        self.inner.has_systemd()
    }

    pub(crate) fn wrap(inner: &Arc<internal::Machine>) -> Arc<Node> {
        Arc::new(Node {
            inner: Arc::clone(inner),
            member: inner.member().clone().into(),
        })
    }
}
