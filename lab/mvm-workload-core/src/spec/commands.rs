//! The rules that only workloads of test commands have.

use mvm_lab_core::fault::{
    FaultChoice,
    NemesisKind::{Cpu, ThreadPause},
};
use mvm_text::{listed, quoted};
use mvm_topology::{CommandPrefix, TestCommand};

use super::SpecError;
use crate::faults::machines_needed;

pub(super) fn check_names(named: &[TestCommand]) -> Result<(), SpecError> {
    let mut has_load = named.is_empty();
    for command in named {
        let Some(prefix) = CommandPrefix::of(&command.name) else {
            let known = listed(CommandPrefix::ALL.map(CommandPrefix::text));
            return Err(SpecError::Commands(format!(
                "the name {} must begin with one of {known}",
                quoted(&command.name)
            )));
        };
        has_load |= prefix.meets_faults();
    }
    let why = "none would run during the faults; add one such as parallel_driver_load";
    has_load
        .then_some(())
        .ok_or_else(|| SpecError::Commands(why.to_owned()))
}

/// Makes the group `default` the faults that harnesses are written for: those of the network and of
/// scheduling.
pub(super) fn narrow_default(choice: &mut FaultChoice) {
    let has_group = choice.kinds.len() > choice.named.len();
    if !choice.starts_from_all() {
        choice.kinds.retain(|kind| {
            machines_needed(*kind) > 1 || *kind == Cpu || choice.named.contains(kind)
        });
    }
    if has_group && choice.mentioned().all(|kind| kind != ThreadPause) {
        choice.kinds.push(ThreadPause);
        choice.kinds.sort();
    }
}

#[cfg(test)]
mod tests {
    use mvm_topology::Topology;

    use super::*;
    use crate::spec::{Request, Spec};

    fn spec(keys: &str) -> Result<Spec, String> {
        let text = format!("machines = {{ db = {{}}, client = {{}} }}\n{keys}");
        let topology =
            Topology::parse(&text, "t.toml".as_ref()).map_err(|error| error.to_string())?;
        Spec::new(&topology, Request::default()).map_err(|error| error.to_string())
    }

    #[test]
    fn the_default_faults_of_commands_are_those_of_the_network_and_of_scheduling() {
        for (keys, expected) in [
            (
                "",
                "partition, one-way, delay, loss, slow-link, cpu, thread-pause",
            ),
            (
                "faults.kinds = ['default', '-loss', '-thread-pause', 'kill']",
                "partition, one-way, delay, slow-link, kill, cpu",
            ),
            ("faults.kinds = ['hang']", "hang"),
        ] {
            let spec = spec(&format!("workload.kind = 'commands'\n{keys}")).unwrap();
            let spec = spec.with_servers(vec!["db".to_owned()]).unwrap();
            assert_eq!(listed(&spec.sites.machine("db").unwrap().kinds), expected);
            assert!(spec.sites.machine("client").unwrap().kinds.is_empty());
        }
    }

    #[test]
    fn power_spares_the_files_of_commands_while_it_has_another_target() {
        for (keys, holders, expected) in [
            ("", "a", "b"),
            ("faults.machines = 'all'", "a", "b"),
            ("", "a b", "a?, b?"),
            ("workload.servers = ['a', 'b']", "a", "a, b"),
            ("faults.machines = ['a']", "a", "a"),
        ] {
            let text = format!(
                "machines = {{ a.image = 'x:1', b.image = 'x:1' }}
                workload.kind = 'commands'\nfaults.kinds = ['power']\n{keys}"
            );
            let topology = Topology::parse(&text, "t.toml".as_ref()).unwrap();
            let requested = Spec::new(&topology, Request::default()).unwrap();
            let mut spec = requested.with_servers(requested.machines.clone()).unwrap();
            spec.spare_command_files(&requested, &holders.split(' ').map(String::from).collect());
            let hit = spec.sites.machines().filter(|site| !site.kinds.is_empty());
            let hit = hit.map(|site| site.name() + if site.has_command_files { "?" } else { "" });
            assert_eq!(listed(hit), expected, "{keys}");
        }
    }

    #[test]
    fn an_operation_may_have_the_name_thread_pause() {
        for (kinds, operations) in [("'thread-pause'", 1), ("'default'", 0)] {
            let keys = format!(
                "workload.kind = 'commands'
                faults = {{ kinds = [{kinds}], operations.thread-pause.begin = 'true' }}"
            );
            let mut kinds = spec(&keys).unwrap().faults.kinds.kinds;
            assert!(!kinds.contains(&ThreadPause));
            kinds.retain(|kind| kind.is_operator_fault());
            assert_eq!(kinds.len(), operations);
        }
    }

    #[test]
    fn mistakes_in_named_commands_are_refused() {
        for (name, machine, run, keys, expected) in [
            ("load", "db", "a", "", "must begin with one of first_"),
            ("first_a", "db", "a", "", "none would run"),
            ("anytime_a", "bd", "a", "", "cannot run on"),
            ("anytime_a", "db", " ", "", "the command is empty"),
            (
                "anytime_a",
                "db",
                "a",
                "workload.port = 1",
                "port is a setting of clients",
            ),
            (
                "anytime_a",
                "db",
                "a",
                "workload.kind = 'set'",
                "or no kind",
            ),
            (
                "anytime_a",
                "db",
                "a",
                "faults.kinds = ['client-cut']",
                "use the network",
            ),
        ] {
            let command = format!("{{ name = '{name}', machine = '{machine}', run = '{run}' }}");
            let error = spec(&format!("{keys}\nworkload.command = [{command}]")).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
