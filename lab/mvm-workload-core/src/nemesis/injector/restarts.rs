//! Waits for servers to listen again, measures their restarts, and hits them during these.

use std::time::Duration;

use futures_util::future::join_all;
use mvm_clock::{Instant, sleep, timeout};
use mvm_lab_core::{fault::FaultId, scenario::Outcome};

use super::FaultInjector;
use crate::{
    faults::{Activity, PlannedFault},
    nemesis::Traffic,
};

/// A server that takes longer to listen, and longer than twice any before it, may be waiting for
/// its peers.
pub(super) const LISTEN_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between a fault that is repeated and the next start.
const REPEAT_DOWNTIME: Duration = Duration::from_millis(50);
/// A guest that takes longer to say whether its server listens is busy, or still boots.
const LOOK_TIMEOUT: Duration = Duration::from_secs(1);

impl FaultInjector<'_> {
    /// Returns whether a machine is on, and listens on all of these ports.
    pub(super) async fn listens(&self, machine: &str, ports: &[u16]) -> bool {
        let machine = self.run.machine(machine);
        let open = join_all(ports.iter().map(|port| machine.is_listening(*port))).await;
        open.iter().all(|is_open| matches!(is_open, Ok(true))) && machine.is_on().await
    }

    pub(crate) async fn is_running(&self, machine: &str) -> bool {
        let port = self.services(machine).port;
        let listens = self.listens(machine, port.as_slice());
        let answer = timeout(LOOK_TIMEOUT, listens).await.ok();
        let late = &mut self.state.lock().late;
        if answer == Some(true) {
            late.remove(machine);
        }
        answer.unwrap_or(!late.contains(machine))
    }

    /// Waits until the server of a machine listens again after `fault`, and measures how long that
    /// took.
    pub(crate) async fn await_server(&self, fault: &PlannedFault, machine: &str) {
        let began = Instant::now();
        let ports = self.services(machine).ports_after(fault);
        let is_traced =
            fault.aims_during() == Some(Activity::Recovery) && fault.aimed_hit().is_none();
        if fault.action.ends_server() && self.await_ports(machine, &ports).await && !is_traced {
            let mut state = self.state.lock();
            state.restarts[usize::from(fault.action.reboots())] = Some(began.elapsed());
            state.longest_restart = state.longest_restart.max(began.elapsed());
        }
    }

    /// Waits until the main server of each machine listens, or has had its time for that.
    pub(crate) async fn await_all_servers(&self) {
        let mut waits = Vec::new();
        for name in self.services.keys().filter(|name| !self.is_reserved(name)) {
            let port = self.services(name).port;
            waits.push(async move { self.await_ports(name, port.as_slice()).await });
        }
        join_all(waits).await;
    }

    /// Returns those of `ports` whose service has exited, each with whether it has failed. Units
    /// are no services, and that of a container lasts while its policy restarts it.
    async fn exited_ports(&self, machine: &str, ports: &[u16]) -> Vec<(u16, bool)> {
        let (services, machine) = (self.services(machine), self.run.machine(machine));
        let mut exited = Vec::new();
        for server in services.all() {
            if let (Some(name), Some(port)) = (&server.service, server.port)
                && ports.contains(&port)
                && machine.has_service_exited(name).await
            {
                exited.push((port, !machine.has_service_succeeded(name).await));
            }
        }
        exited
    }

    /// Returns whether all ports listen. It does not wait for that of a failed service, which only
    /// the recovery starts again. One that has exited with 0 may have left a daemon.
    async fn await_ports(&self, machine: &str, ports: &[u16]) -> bool {
        let began = Instant::now();
        let longest = self.longest_restart();
        let is_damaged = self.damaged().iter().any(|name| name == machine);
        let allowed = (2 * longest).max(if is_damaged {
            REPEAT_DOWNTIME
        } else {
            LISTEN_TIMEOUT
        });
        let mut awaited = ports.to_vec();
        while !self.listens(machine, &awaited).await {
            let exited = self.exited_ports(machine, &awaited).await;
            awaited.retain(|port| !exited.contains(&(*port, true)));
            if began.elapsed() > allowed {
                // It takes this long at least. Not more than the first wait, or waits for a server
                // that is gone would keep doubling.
                let is_starting = !is_damaged && exited.is_empty();
                let mut state = self.state.lock();
                state.longest_restart = state
                    .longest_restart
                    .max(allowed.min(LISTEN_TIMEOUT) * u32::from(is_starting));
                state.late.insert(machine.to_owned());
                return false;
            }
            sleep(
                (began.elapsed() / 10).clamp(Duration::from_millis(10), Duration::from_millis(400)),
            )
            .await;
        }
        if awaited != ports {
            let mut state = self.state.lock();
            if !awaited.is_empty() {
                state.longest_restart = state.longest_restart.max(began.elapsed());
            }
            state.late.insert(machine.to_owned());
            return false;
        }
        self.state.lock().late.remove(machine);
        self.update_services(machine).await;
        true
    }

    /// Hits the machines of a fault again while they recover, once for each of its shares. Keeps
    /// only the shares that hit, and returns the faults of the lab that are in force.
    pub(crate) async fn repeat(
        &self,
        fault: &mut PlannedFault,
        mut ids: Vec<FaultId>,
        traffic: Traffic<'_>,
    ) -> Outcome<Vec<FaultId>> {
        // Data and other faults change the time of a restart, so it is measured now. A single hit
        // is not worth that, if a kill has shown the time.
        let measures = fault.again.len() > 1 || self.state.lock().restarts[0].is_none();
        let reboots = measures && fault.action.reboots();
        if measures {
            self.end(fault, &ids).await?;
            self.await_processes(fault).await;
            join_all(
                fault
                    .machines
                    .iter()
                    .map(|name| self.await_server(fault, name)),
            )
            .await;
            ids = self.inject_again(fault, traffic, Duration::ZERO).await;
        }
        let shares = std::mem::take(&mut fault.again);
        let Some(restart) = self.state.lock().restarts[usize::from(reboots)] else {
            self.run.note(format!(
                "could not repeat {fault} during recovery: its server did not listen again"
            ));
            return Ok(ids);
        };
        let mut hits = Vec::new();
        for share in shares {
            sleep(REPEAT_DOWNTIME).await;
            self.end(fault, &ids).await?;
            self.await_processes(fault).await;
            sleep(Duration::try_from_secs_f64(restart.as_secs_f64() * share).unwrap_or_default())
                .await;
            ids = self.inject_again(fault, traffic, restart).await;
            if !ids.is_empty() {
                hits.push(share);
            }
        }
        fault.again = hits;
        Ok(ids)
    }

    /// Waits until a rebooted machine has started its server, which systemd does last.
    pub(crate) async fn await_processes(&self, fault: &PlannedFault) {
        let machines = fault.machines.iter().filter(|_| fault.action.reboots());
        let started = machines.map(|name| async move {
            while let Some(server) = self.server(name)
                && self.run.machine(name).lacks_unit_process(&server).await
            {
                sleep(4 * REPEAT_DOWNTIME).await;
            }
        });
        let _ = timeout(
            LISTEN_TIMEOUT.max(self.longest_restart()),
            join_all(started),
        )
        .await;
    }

    /// A kill finds no process if it comes too early in a restart, so this keeps trying for
    /// `allowed`.
    async fn inject_again(
        &self,
        fault: &PlannedFault,
        traffic: Traffic<'_>,
        allowed: Duration,
    ) -> Vec<FaultId> {
        let began = Instant::now();
        loop {
            if traffic.wants_quiet() {
                return Vec::new();
            }
            match self.inject_action(fault).await {
                Ok(injection) => return injection.ids,
                Err(_) if began.elapsed() < allowed => sleep(REPEAT_DOWNTIME).await,
                Err(why) => {
                    self.run.note(format!("could not repeat {fault}: {why}"));
                    return Vec::new();
                }
            }
        }
    }
}
