//! Validates a deserialized definition, which no parser of topology files has checked.

use std::time::Duration;

use crate::{
    definition::Definition,
    limits::{FAULT_INTERVAL_RANGE, RECORDS_MAX, VALUE_BYTES_MAX, VALUE_BYTES_MIN},
    machine::MachineConfig,
    topology::Topology,
    workload::{CLIENTS, ClientPlan, Driver, WorkloadSection},
};

/// A longer time limit could overflow a deadline.
const TIMEOUT_MAX: Duration = Duration::from_secs(1 << 32);

impl Definition {
    /// Checks its names, references and ranges, without reading the host. The caller must still
    /// check [`Definition::visit_paths`] and [`Topology::host_access`].
    pub fn validate(&self) -> Result<(), String> {
        let Definition { name, topology, .. } = self;
        let is_odd = |letter: char| letter == '/' || letter.is_control();
        require("name", name != ".." && !name.contains(is_odd))?;
        require("image", topology.image.container.is_none())?;
        topology.members().map_err(|error| error.to_string())?;
        topology.builds.iter().try_for_each(|build| build.check())?;
        let faults = &topology.faults;
        for interval in faults.failover.iter().chain([&faults.every]) {
            require("fault interval", FAULT_INTERVAL_RANGE.contains(interval))?;
        }
        require("recovery", WorkloadSection::TIME.contains(&faults.recovery))?;
        let mut times = vec![Some(topology.boot_timeout), Some(topology.script.timeout)];
        let versions = topology.machines.iter().flat_map(MachineConfig::versions);
        for container in versions.flat_map(|machine| &machine.container) {
            let health = &container.health;
            times.extend([container.stop_grace, health.interval, health.timeout]);
            times.extend([health.start_period, health.start_interval]);
            for mount in container.shared_mounts.values() {
                let volume = mount.path.split('/').next().unwrap_or_default();
                require("shared mount", volume.parse::<usize>().is_ok())?;
            }
        }
        require("timeout", times.iter().all(|it| *it <= Some(TIMEOUT_MAX)))?;
        if let Some(workload) = &topology.workload {
            check_workload(workload, topology)?;
        }
        let references = topology.clone().set_workload(topology.workload.clone());
        references.map_err(|bad| bad.problem)
    }
}

fn check_workload(workload: &WorkloadSection, topology: &Topology) -> Result<(), String> {
    // Loading has replaced groups by their machines.
    let is_machine = |name: &String| topology.machines.iter().any(|it| it.name == *name);
    require("server", workload.servers.iter().all(is_machine))?;
    require("time", WorkloadSection::TIME.contains(&workload.time))?;
    require("setup", WorkloadSection::TIME.contains(&workload.setup))?;
    let clients = workload.clients_among(1);
    require("number of clients", CLIENTS.contains(&clients))?;
    match &workload.driver {
        Driver::Commands(commands) => commands
            .iter()
            .try_for_each(|it| require("command", is_machine(&it.machine) && !it.run.is_empty())),
        Driver::Clients(section) => {
            if let Some(preload) = section.preload {
                let sizes = VALUE_BYTES_MIN..=VALUE_BYTES_MAX;
                require("value size", sizes.contains(&preload.value_bytes))?;
                require("preload", (1..=RECORDS_MAX).contains(&preload.records))?;
            }
            require("port", section.port != 0 && !section.ports.contains(&0))?;
            require("client", section.client != ClientPlan::Program(Vec::new()))
        }
    }
}

fn require(what: &str, is_valid: bool) -> Result<(), String> {
    let problem = || format!("the test has an invalid {what}");
    is_valid.then_some(()).ok_or_else(problem)
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use serde_json::{Value, json};

    use super::*;
    use crate::definition::Selection;

    fn restore(stored: &Value) -> Result<Definition, String> {
        let test = serde_json::from_str::<Definition>(&stored.to_string());
        let test = test.map_err(|error| error.to_string())?;
        test.validate().map(|()| test)
    }

    /// Returns the number of tests at or below `path`.
    fn check_round_trips(path: &Path) -> usize {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with('.') || ["target", "build", "mvm-ci-runs"].contains(&&*name) {
            return 0;
        }
        if path.is_dir() && !path.is_symlink() {
            let entries = fs::read_dir(path).into_iter().flatten().flatten();
            return entries.map(|entry| check_round_trips(&entry.path())).sum();
        }
        if [".toml", ".yaml", ".yml"]
            .iter()
            .any(|end| name.ends_with(end))
            && let Ok(test) = Definition::read(path, &Selection::default())
        {
            let restored = restore(&json!(test));
            assert_eq!(format!("{restored:?}"), format!("Ok({test:?})"));
            return 1;
        }
        0
    }

    #[test]
    fn every_test_of_the_repository_is_stored_without_loss() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        assert!(check_round_trips(&root) >= 30);
    }

    #[test]
    fn a_stored_test_has_the_limits_of_a_file() {
        let text = "build.out = 'make'
            segments.1.mtu = 9000
            workload = { kind = 'set', client = 'etcd', preload = 5 }
            machines.n = { count = 2, collect = ['/data/*.log'] }";
        let path = Path::new("t.toml");
        let topology = Topology::parse(text, path).unwrap();
        let stored = json!(Definition::with_topology(path, topology));
        restore(&stored).unwrap();
        for (pointer, value) in [
            ("/name", json!("../t")),
            ("/topology/boot_timeout/secs", json!(u64::MAX)),
            ("/topology/builds/0/name", json!("/out")),
            ("/topology/faults/every/secs", json!(0)),
            ("/topology/faults/machines", json!({ "Named": ["other"] })),
            ("/topology/machines/0/name", json!("n,file=x")),
            ("/topology/machines/0/collect/0", json!("data/log")),
            ("/topology/machines/1/collect/0", json!("/../log")),
            (
                "/topology/machines/0/addresses",
                json!({ "eth1": ["10.0.0.1/99"] }),
            ),
            ("/topology/segments/1/mtu", json!(0)),
            ("/topology/workload/clients", json!(0)),
            ("/topology/workload/servers", json!(["n"])),
            ("/topology/workload/driver/Clients/kind", json!("commands")),
            (
                "/topology/workload/driver/Clients/preload/records",
                json!(0),
            ),
        ] {
            let mut changed = stored.clone();
            *changed.pointer_mut(pointer).unwrap() = value;
            assert!(restore(&changed).is_err(), "{pointer}");
        }
    }
}
