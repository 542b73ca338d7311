//! Faults of a guest's processes and services.

use async_recursion::async_recursion as boxed;
use mvm_agent::fault::{Answer, Order, Selector, Signal};
use mvm_fault::Fault;
use mvm_text::counted;

use crate::{
    event::Injected,
    journal::JOURNAL,
    ledger::Subject,
    node::{Node, NodeError},
    run_folder::shell_line,
};

impl Node {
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
        let process = name.to_owned();
        let hit = self.inject(|machine| Fault::Kill { machine, process });
        Ok(count(&hit.await?.answer))
    }

    /// Restarts a service of the topology, or a unit of the machine's systemd.
    ///
    /// # Errors
    ///
    /// If there is none of this name, or it does not start; if the machine is off, paused or hanging.
    #[boxed]
    pub async fn restart_service(&self, name: &str) -> Result<(), NodeError> {
        let service = name.to_owned();
        let fault = |machine| Fault::RestartService { machine, service };
        self.inject(fault).await.map(drop)
    }

    pub(super) async fn kill_processes(
        &self,
        new: &Injected,
        name: &str,
    ) -> Result<Answer, NodeError> {
        let killed = self.signal("kill processes on", name, Signal::Kill).await?;
        self.record_fault(with_count(new, &killed), Subject::Instant(new));
        Ok(killed)
    }

    pub(super) async fn restart(&self, new: &Injected, name: &str) -> Result<(), NodeError> {
        self.awake_agent()?;
        let arguments = format!("restart {}", shell_line(&[name.to_owned()]));
        let output = self.systemctl(&arguments, None).await?;
        if !output.success() {
            return Err(self.command_error(&format!("systemctl {arguments}"), &output));
        }
        self.record_fault(new.fault.description().to_string(), Subject::Instant(new));
        Ok(())
    }

    async fn signal(
        &self,
        what: &'static str,
        name: &str,
        signal: Signal,
    ) -> Result<Answer, NodeError> {
        let services = self.awake_agent()?.services().await;
        let services = services.map_err(|source| self.agent_error(source))?;
        let services = services.into_iter();
        let services = services.filter(|service| !(self.has_systemd() && service.name == JOURNAL));
        let selector = Selector {
            name: name.to_owned(),
            unit: self.resolve(name),
            services: services
                .map(|service| (service.name, service.pid))
                .collect(),
        };
        self.order(what, &Order::Signal(selector, signal)).await
    }
}

fn count(answer: &Answer) -> u32 {
    u32::try_from(answer.processes.len()).unwrap_or(u32::MAX)
}

fn with_count(new: &Injected, answer: &Answer) -> String {
    let processes = counted(count(answer), "process", "processes");
    format!("{} ({processes})", new.fault.description())
}
