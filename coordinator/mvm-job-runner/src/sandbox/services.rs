//! The machines of a job's services. They are as untrusted as the job's own, and reach only it and
//! each other.

use std::{
    fs::File,
    io::{self, Read as _, Seek as _, SeekFrom, Write as _},
    time::Duration,
};

use futures_util::future::{join_all, try_join_all};
use mvm_clock::timeout;
use mvm_job_core::{Service, order::Ending};
use mvm_lab_core::{
    machine::{Machine, MachineError},
    service::GAP_ENDING,
};
use mvm_text::duration::show;
use mvm_topology::{Container, HealthOverrides, Hook, MachineConfig};

use super::{Sandbox, SandboxError, container, host_error};
use crate::output::print_status;

/// A service may fail its check for this long, as while a database creates its files.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(5 * 60);
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_BYTES_MAX: usize = 4 << 10;
/// The job's output gets so much of the ends of all logs. The lab keeps more of each, so a line
/// that it has cut is not among it.
const LOG_BYTES_MAX: u64 = 256 << 10;

/// `service` has its secrets among its variables.
pub(super) fn machine(name: &str, service: &Service, digest: String) -> MachineConfig {
    let container = Container {
        command: service.command.clone(),
        health: HealthOverrides {
            command: service.health.clone(),
            start_period: Some(HEALTHY_TIMEOUT),
            ..HealthOverrides::default()
        },
        ..container(&service.image, digest, &service.environment)
    };
    let machine = MachineConfig::new(name).with_container(container);
    MachineConfig {
        cpus: 1,
        memory_mib: service.memory_mib,
        ..machine.with_data_disk_mib(service.disk_mib)
    }
}

impl Sandbox {
    fn services(&self) -> impl Iterator<Item = &Machine> {
        (self.plan.services.keys()).map(|name| &**self.lab.machine(name))
    }

    /// Starts all machines. Some mistakes in a service, such as no command, show only now.
    pub(super) async fn start_machines(&self) -> Result<(), SandboxError> {
        let Err(error) = self.lab.start_all().await else {
            return Ok(());
        };
        match &error {
            MachineError::Impossible { machine, .. } | MachineError::Provision { machine, .. }
                if self.plan.services.contains_key(machine) =>
            {
                print_status(&error.to_string());
                Err(invalid(machine, "could not start"))
            }
            _ => Err(host_error(error)),
        }
    }

    /// Waits until all services are healthy. An image's own check could make that last for hours.
    pub(super) async fn await_services(&self) -> Result<(), SandboxError> {
        let allowed = self.plan.time_limit.min(HEALTHY_TIMEOUT);
        let healthy = async |machine: &Machine| {
            let name = machine.name();
            // The lab's errors quote the guest, and may cut a secret so that it is not masked.
            let problem = match timeout(allowed, machine.wait_until_healthy()).await {
                _ if machine.has_service_exited(Container::SERVICE).await => "has exited".into(),
                Ok(Ok(())) => {
                    print_status(&format!("the service {name} is ready"));
                    return Ok(());
                }
                _ if !machine.is_on().await => {
                    return Err(host_error(format_args!(
                        "the machine of {name} has stopped"
                    )));
                }
                Ok(Err(_)) => "did not become healthy".into(),
                Err(_) => format!("did not become healthy within {}", show(allowed)),
            };
            self.print_check(machine).await;
            Err(invalid(name, &problem))
        };
        try_join_all(self.services().map(healthy)).await.map(drop)
    }

    /// Runs a service's own health check once more, to show why it fails.
    async fn print_check(&self, machine: &Machine) {
        let Some(command) = self.plan.services[machine.name()].health.clone() else {
            return;
        };
        let hook = Hook {
            command,
            ..Hook::default()
        };
        if machine.service_ended(Container::SERVICE).await.is_none()
            && let Ok(output) = machine.run_in_container(&hook, CHECK_TIMEOUT).await
        {
            print_status(&format!("its health check ends with {}", output.status));
            for bytes in [output.stdout, output.stderr] {
                print_lines(machine, &bytes[..bytes.len().min(CHECK_BYTES_MAX)]);
            }
        }
    }

    /// Returns the result of a job whose command has succeeded, if a service has not lasted. One
    /// that has exited with 0 was probably stopped by the command.
    pub(crate) async fn service_failure(&self, time_left: Duration) -> Option<Ending> {
        let refreshed = (self.services()).map(|it| it.refresh_service(Container::SERVICE));
        // A machine that is too busy to respond has at least not reported an end.
        let allowed = time_left.clamp(Duration::from_secs(1), CHECK_TIMEOUT);
        let _ = timeout(allowed, join_all(refreshed)).await;
        for machine in self.services() {
            let name = machine.name();
            let Some(end) = machine.service_ended(Container::SERVICE).await else {
                continue;
            };
            if !machine.has_service_exited(Container::SERVICE).await {
                return Some(Ending::Lost(format!("the machine of {name} has stopped")));
            }
            if !machine.has_service_succeeded(Container::SERVICE).await {
                return Some(Ending::Failed(format!(
                    "the command succeeded, but the service {name} failed meanwhile ({end})"
                )));
            }
        }
        None
    }

    /// Adds the end of each service's log to the job's output.
    pub(crate) async fn print_service_logs(&self) {
        for machine in self.services() {
            let (name, ended) = (machine.name(), machine.service_ended(Container::SERVICE));
            let state =
                (ended.await).map_or(String::new(), |end| format!(", which has ended ({end})"));
            print_status(&format!("the log of the service {name}{state}:"));
            let has_exited = machine.has_service_exited(Container::SERVICE).await;
            match end_of_log(machine, LOG_BYTES_MAX / self.plan.services.len() as u64) {
                Ok(mut bytes) => {
                    bytes.extend(
                        (has_exited && bytes.last().is_some_and(|it| *it != b'\n'))
                            .then_some(b'\n'),
                    );
                    print_lines(machine, &bytes);
                }
                Err(error) => print_status(&format!("could not read it: {error}")),
            }
        }
    }
}

/// A commit's status may show this error, so it has nothing that a guest wrote.
fn invalid(service: &str, problem: &str) -> SandboxError {
    SandboxError::Invalid(format!("the service {service} {problem}; see the output"))
}

/// Returns at most so many bytes, from the start of a line.
fn end_of_log(machine: &Machine, bytes_max: u64) -> io::Result<Vec<u8>> {
    let (mut log, mut bytes) = (
        File::open(machine.service_log(Container::SERVICE))?,
        Vec::new(),
    );
    let omitted = log.metadata()?.len().saturating_sub(bytes_max);
    log.seek(SeekFrom::Start(omitted))?;
    log.take(bytes_max).read_to_end(&mut bytes)?;
    if omitted > 0 {
        print_status(&format!("this is only its last {} KiB", bytes_max >> 10));
    }
    Ok(without_cut_lines(&bytes, omitted > 0))
}

/// Leaves out the lines beside a gap, because a secret that is cut would not be masked. A cut
/// first line may be the rest of a gap's.
fn without_cut_lines(bytes: &[u8], is_start_cut: bool) -> Vec<u8> {
    let lines = Vec::from_iter(bytes.split_inclusive(|byte| *byte == b'\n'));
    let is_gap = |index: usize| {
        let line = lines.get(index);
        line.is_some_and(|line| line.ends_with(GAP_ENDING.as_bytes())) || index == 0 && is_start_cut
    };
    let is_whole = |index: &usize| {
        is_gap(*index) || !is_gap(index + 1) && !index.checked_sub(1).is_some_and(is_gap)
    };
    let kept = (usize::from(is_start_cut)..lines.len()).filter(is_whole);
    Vec::from_iter(kept.map(|index| lines[index])).concat()
}

/// Prints whole lines only, because a secret that is cut would not be masked.
fn print_lines(machine: &Machine, bytes: &[u8]) {
    let lines = bytes.split_inclusive(|byte| *byte == b'\n');
    let prefix = format!("{} | ", machine.name());
    let lines = lines.filter(|line| line.ends_with(b"\n"));
    let text = Vec::from_iter(lines.flat_map(|line| [prefix.as_bytes(), line])).concat();
    // A write fails only if the worker is gone.
    let _ = io::stderr().write_all(&text);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_line_is_shown_wherever_the_end_of_a_log_begins() {
        let log = format!("first\nkey: sec\n[9{GAP_ENDING}ret\nlast\n");
        let shown = |start: usize| {
            String::from_utf8(without_cut_lines(&log.as_bytes()[start..], start > 0)).unwrap()
        };
        assert_eq!(shown(0), format!("first\n[9{GAP_ENDING}last\n"));
        for start in 1..log.len() {
            let text = shown(start).replace(&format!("[9{GAP_ENDING}"), "");
            assert!(["last\n", ""].contains(&text.as_str()), "{start}: {text}");
        }
    }
}
