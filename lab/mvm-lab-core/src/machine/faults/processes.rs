//! Faults of a guest's processes and services.

use std::collections::{BTreeMap, BTreeSet};

use async_recursion::async_recursion as boxed;
use mvm_agent::fault::{Answer, Order, ProcessId, Selector, Signal};
use mvm_fault_core::Fault;
use mvm_text::{counted, listed, quoted};
use mvm_topology::JOURNAL;

use super::{cue::Cue, state::MachineSetting};
use crate::{
    event::InjectedFault,
    ledger::EventSubject,
    machine::{Machine, MachineError},
    run_folder::shell_line,
};

impl Machine {
    /// Sends `SIGKILL` to processes, and returns their number.
    ///
    /// `name` is the name or the absolute path of a program or script. If no process has that name,
    /// it is a service of the topology or a unit of systemd, and selects all processes of that.
    ///
    /// # Errors
    ///
    /// If no process matches, with a list of those that run; if the machine is off, paused or
    /// hanging.
    #[boxed]
    pub async fn kill(&self, name: &str) -> Result<u32, MachineError> {
        let process = name.to_owned();
        let hit = self.inject(|machine| Fault::Kill { machine, process });
        Ok(count(&hit.await?.answer))
    }

    /// Sends `SIGSTOP` to processes, which are selected as for [`Machine::kill`], and returns their
    /// number. The kernel still accepts their connections and data.
    ///
    /// # Errors
    ///
    /// As [`Machine::kill`].
    #[boxed]
    pub async fn stop_process(&self, name: &str) -> Result<u32, MachineError> {
        let process = name.to_owned();
        let hit = self.inject(|machine| Fault::StopProcess { machine, process });
        Ok(count(&hit.await?.answer))
    }

    /// Ends every stop that was injected with this name. If the machine is paused or hanging, the
    /// processes continue when it runs again.
    ///
    /// # Errors
    ///
    /// If no stop with this name is in force, with a list of those that are; if the machine does
    /// not respond.
    #[boxed]
    pub async fn continue_process(&self, name: &str) -> Result<(), MachineError> {
        let (mut ids, mut others) = (Vec::new(), BTreeSet::new());
        {
            let ledger = &self.state.lock().faults.ledger;
            for (id, _) in ledger.settings() {
                match ledger.fault(*id) {
                    Some(Fault::StopProcess { process, .. }) if process == name => ids.push(*id),
                    Some(Fault::StopProcess { process, .. }) => _ = others.insert(process.clone()),
                    _ => {}
                }
            }
        }
        if ids.is_empty() {
            let why = format!(
                "{} is not stopped; stopped processes: {}",
                quoted(name),
                listed(others)
            );
            return Err(self.impossible("continue processes on", why));
        }
        let words = format!("continue {name}");
        self.end_faults(words, |id, _| ids.contains(&id)).await
    }

    /// Restarts a service of the topology, or a unit of the machine's systemd.
    ///
    /// # Errors
    ///
    /// If there is none of this name, or it does not start; if the machine is off, paused or
    /// hanging.
    #[boxed]
    pub async fn restart_service(&self, name: &str) -> Result<(), MachineError> {
        let service = name.to_owned();
        let fault = |machine| Fault::RestartService { machine, service };
        self.inject(fault).await.map(drop)
    }

    pub(super) async fn kill_processes(
        &self,
        new: &InjectedFault,
        name: &str,
        cue: Option<Cue>,
    ) -> Result<Answer, MachineError> {
        let killed = self
            .signal("kill processes on", name, Signal::Kill, cue)
            .await?;
        self.forget_stops(|process| killed.processes.contains(process));
        self.record_fault(with_count(new, &killed), EventSubject::Instant(new));
        Ok(killed)
    }

    pub(super) async fn stop_processes(
        &self,
        new: &InjectedFault,
        name: &str,
        cue: Option<Cue>,
    ) -> Result<Answer, MachineError> {
        let _gate = self.gates.fault.lock().await;
        let stopped = self
            .signal("stop processes on", name, Signal::Stop, cue)
            .await?;
        let processes = stopped.processes.iter().copied();
        self.state
            .lock()
            .faults
            .applied
            .stopped
            .extend(processes.clone());
        self.push(new, processes.map(MachineSetting::Stopped).collect());
        self.record_fault(with_count(new, &stopped), EventSubject::Lasting(new.id));
        Ok(stopped)
    }

    /// Continues the processes that no fault stops any more.
    pub(super) async fn apply_stops(&self) -> Result<(), MachineError> {
        let _gate = self.gates.fault.lock().await;
        let wanted = self.wanted().stopped;
        let free = Vec::from_iter(
            self.state
                .lock()
                .faults
                .applied
                .stopped
                .difference(&wanted)
                .copied(),
        );
        if !free.is_empty() {
            let order = Order::SignalEach(free, Signal::Continue);
            self.order("continue processes on", &order).await?;
            self.state.lock().faults.applied.stopped = wanted;
        }
        Ok(())
    }

    /// Ends the stops of processes that have ended.
    fn forget_stops(&self, has_ended: impl Fn(&ProcessId) -> bool) {
        let faults = &mut self.state.lock().faults;
        faults.applied.stopped.retain(|process| !has_ended(process));
        faults.ledger.remove(
            |_, setting| matches!(setting, MachineSetting::Stopped(process) if has_ended(process)),
        );
    }

    pub(super) async fn restart(
        &self,
        new: &InjectedFault,
        name: &str,
    ) -> Result<(), MachineError> {
        self.awake_agent()?;
        let arguments = format!("restart {}", shell_line(&[name.to_owned()]));
        let output = self.systemctl(&arguments, None).await?;
        if !output.success() {
            return Err(self.command_error(&format!("systemctl {arguments}"), &output));
        }
        let stopped = Vec::from_iter(self.wanted().stopped);
        if !stopped.is_empty() {
            let order = Order::SignalEach(stopped.clone(), Signal::None);
            let left = self.order("list the processes of", &order).await?.processes;
            self.forget_stops(|process| stopped.contains(process) && !left.contains(process));
        }
        self.record_fault(
            new.fault.description().to_string(),
            EventSubject::Instant(new),
        );
        Ok(())
    }

    pub(in crate::machine) async fn signal(
        &self,
        what: &'static str,
        name: &str,
        signal: Signal,
        cue: Option<Cue>,
    ) -> Result<Answer, MachineError> {
        let selector = Selector {
            name: name.to_owned(),
            unit: self.resolve(name),
            services: self.service_groups().await?,
        };
        let Some(cue) = cue else {
            return self.order(what, &Order::Signal(selector, signal)).await;
        };
        let order = Order::SignalOnCue(selector, signal);
        self.order_on_cue(what, &order, cue).await
    }

    /// Returns the process group of each service of the topology that was started.
    pub(in crate::machine) async fn service_groups(
        &self,
    ) -> Result<BTreeMap<String, i32>, MachineError> {
        let services = self.awake_agent()?.services().await;
        let services = services.map_err(|source| self.agent_error(source))?;
        let services = services.into_iter();
        let services = services.filter(|service| !(self.has_systemd() && service.name == JOURNAL));
        Ok(services
            .map(|service| (service.name, service.pid))
            .collect())
    }
}

fn count(answer: &Answer) -> u32 {
    u32::try_from(answer.processes.len()).unwrap_or(u32::MAX)
}

fn with_count(new: &InjectedFault, answer: &Answer) -> String {
    let processes = counted(count(answer), "process", "processes");
    format!("{} ({processes})", new.fault.description())
}
