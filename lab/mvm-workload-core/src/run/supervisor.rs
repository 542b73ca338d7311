//! Starts services again after the faults, and finds those that are not up. A service may end while
//! its peers are away, and rely on being started again.

use std::{collections::BTreeMap, convert::Infallible, fmt, time::Duration};

use async_recursion::async_recursion as boxed;
use futures_util::future::join_all;
use mvm_clock::{Instant, sleep};
use mvm_lab_core::machine::MachineError;
use mvm_topology::Container;
use parking_lot::Mutex;

use crate::nemesis::{FaultInjector, SupervisedService};

/// The pause between two attempts to start the services that have ended.
pub(super) const SUPERVISE_INTERVAL: Duration = Duration::from_secs(5);
/// A service that has failed is up once it has lasted this long. A unit without a port needs the
/// second time, which exceeds the delays of systemd that the lab awaits.
const STEADY_UPTIME: [Duration; 2] = [Duration::from_secs(4), Duration::from_secs(14)];
/// The same for one that has not failed, with and without a port.
const FIRST_UPTIME: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(4)];
/// A service that has lasted longer than this did not fail because of its start.
const FAILED_START_MAX: Duration = Duration::from_secs(60);

pub(super) struct Supervisor<'a> {
    machines: &'a FaultInjector<'a>,
    /// The start and the end of the last attempt.
    attempt: Mutex<[Instant; 2]>,
    /// By machine and service.
    histories: Mutex<BTreeMap<(String, String), ServiceHistory>>,
    /// The containers without a TCP port that must listen on UDP or on a Unix socket.
    socket_servers: Vec<String>,
}

/// The ends of one service since the workload began.
#[derive(Clone, Default)]
struct ServiceHistory {
    failures_in_setup: u64,
    failures: u64,
    restarts: u64,
    /// The times at which the service was seen to have ended, in the current recovery.
    ends: Vec<Instant>,
    /// The time of the last end or restart.
    changed: Option<Instant>,
}

/// A service that does not listen, or has not stayed up yet.
pub(super) struct DownService {
    pub(super) machine: String,
    /// `None` if the lab cannot start it.
    pub(super) name: Option<String>,
    pub(super) port: Option<u16>,
    pub(super) listens: bool,
    /// Whether it no longer listens on UDP or on a Unix socket.
    pub(super) lacks_socket: bool,
    /// Whether a container's restart policy delays its next start.
    pub(super) awaits_restart: bool,
    /// Whether it is a container that the policy has restarted.
    pub(super) has_restart_policy: bool,
    /// Whether it has ended by itself since the workload began.
    pub(super) has_ended: bool,
    /// The further time for which it must stay up to outlast its last failed start.
    pub(super) probation: Duration,
    /// The times at which it was seen to have ended, in the current recovery.
    pub(super) ends: Vec<Instant>,
}

impl DownService {
    /// Returns whether it was started after `since`, has ended again, and still did so `lately`.
    pub(super) fn keeps_ending(&self, since: Instant, lately: Instant) -> bool {
        matches!(self.ends[..], [.., earlier, last] if earlier > since && last > lately)
    }
}

impl fmt::Display for DownService {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (machine, name) = (&self.machine, self.name.as_deref().unwrap_or("a service"));
        match self.port.filter(|_| !self.listens) {
            Some(port) => write!(out, "{machine} no longer listens on port {port}"),
            None if self.lacks_socket => write!(out, "{machine} no longer listens on its socket"),
            None => write!(out, "{name} on {machine} does not stay up"),
        }
    }
}

impl<'a> Supervisor<'a> {
    pub(super) fn new(machines: &'a FaultInjector<'a>) -> Supervisor<'a> {
        let histories = machines.supervised().into_iter().filter_map(|service| {
            let (machine, name) = (service.machine, service.name?);
            let history = ServiceHistory {
                failures_in_setup: machines.run.observer().failed_ends(&machine, &name),
                ..ServiceHistory::default()
            };
            Some(((machine, name), history))
        });
        Supervisor {
            machines,
            attempt: Mutex::new([Instant::now(); 2]),
            histories: Mutex::new(histories.collect()),
            socket_servers: Vec::new(),
        }
    }

    /// Notes the targets that listen without TCP. If only some of a role do, they may take turns.
    #[boxed]
    pub(super) async fn find_socket_servers(&mut self) {
        let (mut found, mut silent_roles) = (Vec::new(), Vec::new());
        for service in self.machines.supervised() {
            let machine = self.machines.run.machine(&service.machine);
            if let Some(site) = self.machines.spec.sites.machine(&service.machine)
                && site.is_target
                && !site.is_exempt()
                && service.port.is_none()
                && machine.container().is_some()
            {
                match machine.listens_without_tcp().await {
                    Ok(true) => found.push(site),
                    _ => silent_roles.push(&site.role),
                }
            }
        }
        found.retain(|site| !silent_roles.contains(&&site.role));
        self.socket_servers = found.iter().map(|site| site.machine.clone()).collect();
    }

    /// Forgets the ends so far, which faults may have caused.
    pub(super) fn begin_recovery(&self) {
        *self.attempt.lock() = [Instant::now(); 2];
        self.count_ends();
        self.histories
            .lock()
            .values_mut()
            .for_each(|history| history.ends.clear());
    }

    /// Keeps starting the services that have ended.
    pub(super) async fn run(&self) -> Infallible {
        loop {
            sleep(SUPERVISE_INTERVAL / 5).await;
            self.restart_if_due().await;
        }
    }

    pub(super) async fn restart(&self) -> Result<(), MachineError> {
        let began = Instant::now();
        let started = self.machines.start_servers().await;
        self.count_ends();
        *self.attempt.lock() = [began, Instant::now()];
        started
    }

    async fn restart_if_due(&self) {
        self.count_ends();
        if self.attempt.lock()[1].elapsed() >= SUPERVISE_INTERVAL {
            // If it fails, the service is reported as down.
            let _ = self.restart().await;
        }
    }

    /// Gives the services that the last faults have restarted the time to fail.
    pub(super) async fn await_recent_starts(&self) {
        let observer = self.machines.run.observer();
        let waits = self.machines.supervised().into_iter().filter_map(|it| {
            let age = observer.since_restart(&it.machine, &it.name?)?;
            FIRST_UPTIME[usize::from(it.port.is_none())].checked_sub(age)
        });
        sleep(waits.max().unwrap_or_default()).await;
    }

    /// Returns the services that are down. Polling this supervises them too.
    pub(super) async fn down(&self) -> Vec<DownService> {
        self.look_at_all(Duration::ZERO).await
    }

    /// Like [`Self::down`], but a service must also outlast its last failed start. It may listen
    /// first, and end while it replays its log.
    pub(super) async fn down_or_unproven(&self) -> Vec<DownService> {
        self.look_at_all(FAILED_START_MAX).await
    }

    #[boxed]
    async fn look_at_all(&self, life_max: Duration) -> Vec<DownService> {
        self.restart_if_due().await;
        let looks = self
            .machines
            .supervised()
            .into_iter()
            .map(|service| self.look(service, life_max));
        join_all(looks).await.into_iter().flatten().collect()
    }

    async fn look(&self, service: SupervisedService, life_max: Duration) -> Option<DownService> {
        let (machine, port) = (self.machines.run.machine(&service.machine), service.port);
        let key = (service.machine, service.name.clone().unwrap_or_default());
        let history = self.histories.lock().get(&key).cloned().unwrap_or_default();
        let lacks_socket = self.socket_servers.contains(&key.0)
            && !machine.listens_without_tcp().await.unwrap_or(false);
        // Nothing shows that it has ever stayed up.
        if port.is_none() && !lacks_socket && history.failures_in_setup > 0 {
            return None;
        }
        let listens = match port {
            Some(port) => machine.is_listening(port).await.unwrap_or(false),
            None => false,
        };
        let has_restart_policy = history.failures > history.restarts
            && machine.container().is_some()
            && key.1 == Container::SERVICE
            && machine.service_ended(Container::SERVICE).await.is_none();
        let awaits_restart =
            has_restart_policy && matches!(machine.entrypoint_pid().await, Ok(None));
        let uptime = STEADY_UPTIME[usize::from(port.is_none() && key.1.ends_with(".service"))];
        let life = self.machines.run.observer().failed_life(&key.0, &key.1);
        let probation = life.filter(|it| *it <= life_max).unwrap_or_default() * 3 / 2;
        let is_steady = listens && history.failures == 0
            || history
                .changed
                .is_none_or(|at| self.attempt.lock()[0] >= at + uptime + probation);
        let is_down = listens != port.is_some() || lacks_socket || awaits_restart || !is_steady;
        is_down.then_some(DownService {
            machine: key.0,
            name: service.name,
            port,
            listens,
            lacks_socket,
            awaits_restart,
            has_restart_policy,
            has_ended: history.changed.is_some(),
            probation,
            ends: history.ends,
        })
    }

    fn count_ends(&self) {
        for service in self.machines.supervised() {
            if let Some(name) = &service.name {
                let observer = self.machines.run.observer();
                let failures = observer.failed_ends(&service.machine, name);
                let mut histories = self.histories.lock();
                let history = histories
                    .entry((service.machine, name.clone()))
                    .or_default();
                history.update(failures, service.restarts, service.port, Instant::now());
            }
        }
    }
}

impl ServiceHistory {
    /// A restart policy shows only as failures, and a server that exits with 0 only as restarts.
    fn update(&mut self, failures: u64, restarts: u64, port: Option<u16>, now: Instant) {
        let failures = failures.saturating_sub(self.failures_in_setup);
        // Without a port, an exit with 0 completes a job. The report of a failure may lag.
        let restarts = port.map_or(restarts.min(failures + 1), |_| restarts);
        if failures.max(restarts) > self.failures.max(self.restarts) {
            self.ends.push(now);
        }
        if (failures, restarts) != (self.failures, self.restarts) {
            (self.failures, self.restarts, self.changed) = (failures, restarts, Some(now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_end_counts_once_and_a_job_that_completes_does_not_keep_ending() {
        for (port, counts, ends) in [
            (Some(1), [(1, 0), (1, 1), (2, 1)], 2),
            (Some(1), [(0, 1), (0, 2), (0, 3)], 3),
            (None, [(1, 0), (2, 0), (3, 0)], 3),
            (None, [(0, 1), (0, 2), (0, 3)], 1),
        ] {
            let mut history = ServiceHistory::default();
            for (failures, restarts) in counts {
                history.update(failures, restarts, port, Instant::now());
            }
            assert_eq!(history.ends.len(), ends, "{port:?} {counts:?}");
        }
    }
}
