//! Services of the topology that have ended with an error.

use mvm_lab_core::machine::Machine;

const LINES_KEPT: usize = 8;

pub(crate) struct FailedService {
    pub(crate) name: String,
    /// Its exit code or signal.
    pub(crate) how: String,
    /// Its last lines.
    pub(crate) output: String,
}

impl FailedService {
    /// Returns the services of a machine that have failed since its last boot.
    pub(crate) async fn all(machine: &Machine) -> Vec<FailedService> {
        let mut failed = Vec::new();
        for service in &machine.member().config.services {
            let how = machine.service_ended(&service.name).await;
            if let Some(how) = how
                && !machine.has_service_succeeded(&service.name).await
            {
                let log = std::fs::read(machine.service_log(&service.name)).unwrap_or_default();
                let log = String::from_utf8_lossy(&log);
                let lines = Vec::from_iter(log.lines());
                let output = lines[lines.len().saturating_sub(LINES_KEPT)..].join("\n");
                let name = service.name.clone();
                failed.push(FailedService { name, how, output });
            }
        }
        failed
    }

    /// Returns whether it ended with `EADDRINUSE`, in the words of glibc or musl.
    pub(crate) fn found_its_port_taken(&self) -> bool {
        let output = self.output.to_lowercase();
        output.contains("address already in use") || output.contains("address in use")
    }
}
