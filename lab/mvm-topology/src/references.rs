//! Checks the names by which the sections `workload` and `faults` refer to groups, machines and
//! services. A misspelt one would silently change what a run tests.

use std::collections::BTreeSet;

use mvm_text::{listed, quoted};
use mvm_verdict::Code;

use crate::{
    exits::{ExitPolicy, Exits},
    faults::FaultMachines,
    machine::MachineConfig,
    service::SERVICE_SUFFIX,
    topology::Topology,
    workload::{Driver, TestCommand, WorkloadSection},
};

/// A key names something that the topology lacks.
pub(crate) struct BadReference {
    pub(crate) keys: [&'static str; 2],
    pub(crate) problem: String,
}

impl Topology {
    /// Sets the workload, with the groups among its servers replaced by their machines, and checks
    /// all references.
    pub(crate) fn set_workload(
        &mut self,
        workload: Option<WorkloadSection>,
    ) -> Result<(), BadReference> {
        let at = |keys| move |problem| BadReference { keys, problem };
        if let Some(mut workload) = workload {
            self.choose_servers(&mut workload)
                .map_err(at(["workload", "servers"]))?;
            if let Exits::ByName(policies) = &workload.exits {
                let checked = policies.keys().try_for_each(|name| self.check_name(name));
                checked.map_err(at(["workload", "exits"]))?;
            }
            if let Driver::Commands(commands) = &mut workload.driver {
                *commands = self
                    .place_commands(commands)
                    .map_err(at(["workload", "command"]))?;
                self.forbid_container_exits(&mut workload.exits);
            }
            self.workload = Some(workload);
        } else if let Some(problem) = self.faults.missing_declaration() {
            // With a workload, its client may still declare it.
            return Err(at(["faults", "kinds"])(problem));
        }
        self.check_operations()
            .map_err(at(["faults", "operations"]))?;
        self.check_machines(&self.faults.declared.members.spares)
            .map_err(at(["faults", "members"]))?;
        self.check_targets().map_err(at(["faults", "machines"]))?;
        self.check_exempt().map_err(at(["faults", "exempt"]))?;
        self.check_limits().map_err(at(["faults", "only"]))
    }

    fn choose_servers(&self, workload: &mut WorkloadSection) -> Result<(), String> {
        let hosts = || {
            self.machines
                .iter()
                .filter(|machine| !machine.is_nat_router())
        };
        for name in std::mem::take(&mut workload.servers) {
            let mut named =
                Vec::from_iter(hosts().filter(|host| host.group.as_ref() == Some(&name)));
            if named.is_empty() {
                named.extend(hosts().find(|host| host.name == name));
            }
            if named.is_empty() {
                let known = listed(hosts().map(|host| &host.name));
                return Err(format!(
                    "could not find the server {}; there are {known}",
                    quoted(&name)
                ));
            }
            workload
                .servers
                .extend(named.iter().map(|host| host.name.clone()));
        }
        if hosts().any(|host| workload.is_server(host)) {
            Ok(())
        } else {
            Err("the workload has no server".to_owned())
        }
    }

    /// Gives each machine of a group its own copy of the group's commands.
    fn place_commands(&self, commands: &[TestCommand]) -> Result<Vec<TestCommand>, String> {
        let hosts = || self.machines.iter().filter(|host| host.is_under_test());
        let (mut placed, mut seen) = (Vec::new(), BTreeSet::new());
        for command in commands {
            let name = quoted(&command.name);
            if !hosts().any(|host| host.is_named(&command.machine)) {
                let known = listed(hosts().map(|host| &host.name));
                return Err(format!(
                    "{name} cannot run on {}, only on {known}",
                    quoted(&command.machine)
                ));
            }
            for host in hosts().filter(|host| host.is_named(&command.machine)) {
                if !seen.insert((&command.name, &host.name)) {
                    return Err(format!("{} has two commands named {name}", host.name));
                }
                placed.push(TestCommand {
                    machine: host.name.clone(),
                    ..command.clone()
                });
            }
        }
        Ok(placed)
    }

    /// Makes the exit of a container with an error a failure, unless it has a policy.
    fn forbid_container_exits(&self, exits: &mut Exits) {
        let Exits::ByName(policies) = exits else {
            return;
        };
        let mut allowed = self.verdict.allow.entries();
        if allowed.any(|rule| rule == (Code::Exit, None)) {
            return;
        }
        for machine in self.machines.iter().filter(|it| it.container.is_some()) {
            policies
                .entry(machine.role().to_owned())
                .or_insert(ExitPolicy::Failure);
        }
    }

    fn check_targets(&self) -> Result<(), String> {
        let FaultMachines::Named(names) = &self.faults.machines else {
            return Ok(());
        };
        if names.is_empty() {
            return Err("faults need a machine; for no faults, set kinds = []".to_owned());
        }
        self.check_machines(names)
    }

    fn check_operations(&self) -> Result<(), String> {
        for operation in self.faults.declared.operations.values() {
            if operation.targets.as_ref().is_some_and(Vec::is_empty)
                || operation.machines.as_ref().is_some_and(Vec::is_empty)
            {
                return Err("the targets and machines of an operation cannot be empty".to_owned());
            }
            self.check_machines(operation.machines.as_deref().unwrap_or_default())?;
        }
        Ok(())
    }

    fn check_machines(&self, names: &[String]) -> Result<(), String> {
        let possible = || {
            self.machines
                .iter()
                .filter(|machine| machine.is_under_test())
        };
        for name in names {
            if !possible().any(|machine| machine.is_named(name)) {
                let roles = listed(BTreeSet::from_iter(possible().map(MachineConfig::role)));
                return Err(format!(
                    "faults cannot hit {}; they can hit {roles}",
                    quoted(name)
                ));
            }
        }
        Ok(())
    }

    /// Harnesses also label one-shot containers, so those are accepted.
    fn check_exempt(&self) -> Result<(), String> {
        let mut names = Vec::from_iter(self.faults.exempt.keys().cloned());
        names.retain(|name| {
            !self
                .machines
                .iter()
                .any(|it| it.is_named(name) && it.is_one_shot())
        });
        self.check_machines(&names)
            .map_err(|problem| format!("faults.exempt must name a possible target, but {problem}"))
    }

    fn check_limits(&self) -> Result<(), String> {
        for (name, kinds) in &self.faults.only {
            self.check_name(name)?;
            if let Some(workload) = &self.workload
                && kinds.mentioned().next().is_some()
                && !self
                    .machines_of(name)
                    .any(|machine| self.faults.hits(machine, workload))
            {
                return Err(format!(
                    "no fault hits {}; include it with faults.machines",
                    quoted(name)
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn check_name(&self, name: &str) -> Result<(), String> {
        if self.machines_of(name).next().is_some() {
            return Ok(());
        }
        let mut known = BTreeSet::new();
        for machine in self
            .machines
            .iter()
            .filter(|machine| !machine.is_nat_router())
        {
            known.insert(machine.role());
            known.extend(machine.services.iter().map(|service| service.name.as_str()));
            known.extend(machine.provision.units.keys().map(String::as_str));
        }
        let mut problem = format!(
            "could not find the group, machine or service {}; there are {}",
            quoted(name),
            listed(known)
        );
        if self
            .machines
            .iter()
            .any(|machine| self.has_systemd(machine))
        {
            let unit = quoted(format!("{name}{SERVICE_SUFFIX}"));
            problem += &format!("; for the unit of a package, write {unit}");
        }
        Err(problem)
    }

    /// Returns the machines that a name may concern. The units of packages are unknown before the
    /// image is built, so they need their suffix.
    fn machines_of(&self, name: &str) -> impl Iterator<Item = &MachineConfig> {
        self.machines.iter().filter(move |machine| {
            machine.is_named(name)
                || machine.declares(name)
                || name.ends_with(SERVICE_SUFFIX) && self.has_systemd(machine)
        })
    }

    fn has_systemd(&self, machine: &MachineConfig) -> bool {
        machine.container.is_none() && machine.image.unwrap_or(self.image.kind).has_systemd()
    }
}

#[cfg(test)]
mod tests {
    use mvm_fault_core::NemesisKind::{Kill, Pause};

    use super::*;
    use crate::ExitPolicy::{Expected, Failure, Listed};

    fn parse(keys: &str) -> Result<Topology, String> {
        let text = format!(
            "{keys}
            workload.kind = 'set'
            workload.client = 'etcd'
            segments.2.nat = 'symmetric'
            machines.db = {{ count = 2, services.db.command = ['a'], services.log.command = ['a'] }}
            machines.web = {{ image = 'debian', segments = [2] }}"
        );
        Topology::parse(&text, "t.toml".as_ref()).map_err(|error| error.to_string())
    }

    #[test]
    fn faults_hit_the_servers_unless_machines_are_named() {
        for (keys, expected) in [
            ("", "db1, db2, web"),
            ("workload.servers = ['db']", "db1, db2"),
            (
                "workload.servers = ['web']\nfaults.machines = 'all'",
                "db1, db2, web",
            ),
            ("faults.machines = ['db2', 'web']", "db2, web"),
            ("faults.only.db = ['pause']", "web"),
            (
                "faults.only = { db = ['-power'], db1 = ['-kill'] }",
                "db2, web",
            ),
            ("faults.only = { db = ['kill'], db1 = [] }", "db2, web"),
        ] {
            let Topology {
                mut machines,
                faults,
                workload,
                ..
            } = parse(keys).unwrap();
            let workload = workload.unwrap();
            machines
                .retain(|machine| faults.hits(machine, &workload) && faults.allows(Kill, machine));
            assert_eq!(
                listed(machines.iter().map(|machine| &machine.name)),
                expected
            );
        }
        let faults = parse("faults.only.'nginx.service' = ['pause']")
            .unwrap()
            .faults;
        assert!(faults.allows_service(Pause, "nginx") && !faults.allows_service(Kill, "nginx"));
    }

    #[test]
    fn the_narrowest_exit_policy_applies() {
        let keys = "workload.exits = { db = 'expected', db2 = 'failure', 'a.service' = 'failure' }";
        let topology = parse(keys).unwrap();
        let exits = topology.workload.unwrap().exits;
        let policies = [(0, "log"), (1, "db"), (1, "log"), (2, "a")]
            .map(|(machine, service)| exits.policy(&topology.machines[machine], service));
        assert_eq!(policies, [Listed, Expected, Failure, Failure]);
    }

    #[test]
    fn a_setting_that_would_do_nothing_or_fail_every_run_is_refused() {
        for (keys, expected) in [
            ("faults.machines = ['router2']", "they can hit db, web"),
            ("faults.only.db = ['kill', '-kill']", "subtracts every"),
            ("faults.exempt.log = ['kill']", "they can hit db, web"),
            ("faults.exempt.bd = ['kill']", "faults.exempt must name"),
            ("faults.exempt.db = ['power']", "network"),
            ("faults.machines = []", "set kinds = []"),
            ("faults.machines = 'db'", "or a list of groups and machines"),
            ("faults.only.nginx = []", "write \"nginx.service\""),
            (
                "faults.operations.kill.begin = 'a'",
                "cannot name an operation",
            ),
            (
                "faults.operations.a.begin = false",
                "a shell command, or true",
            ),
            ("faults.operations.a.targets = []", "cannot be empty"),
            (
                "faults.operations.a.machines = ['bd']",
                "they can hit db, web",
            ),
            ("faults.members.spares = ['db3']", "they can hit db, web"),
            (
                "faults.only.log = ['kill']\nworkload.servers = ['web']",
                "include it with faults.machines",
            ),
            ("workload.exits.lgo = 'failure'", "there are db, log, web"),
            ("workload.exits = 'fail'", "or a table of these"),
            (
                "workload.forbidden_logs = ['(']",
                "expression: unclosed group",
            ),
            ("workload.forbidden_logs = ['a|']", "even an empty line"),
            ("workload.preload = 0", "it must be 1 to 10000000"),
            ("workload.value_bytes = 524289", "it must be 16 to 524288"),
        ] {
            let error = parse(keys).unwrap_err();
            assert!(
                error.starts_with("t.toml:1: ") && error.contains(expected),
                "{error}"
            );
        }
    }
}
