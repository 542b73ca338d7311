//! Decides which processes a name, a path, a command line, a port, a service or a unit selects.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::process::{self, Process};
use crate::daemon::listeners;
use crate::fault::Selector;

/// Begins a selector for the server with this command line.
pub(super) const COMMAND_PREFIX: &str = "command:";
/// Begins a selector for the server that listens on this TCP port.
pub(super) const PORT_PREFIX: &str = "port:";
/// The kernel keeps this many bytes of a process's name.
const NAME_BYTES: usize = 15;
/// Programs that run a script which their command line names, without the version in their names.
const INTERPRETERS: &[&str] = &[
    "ash", "bash", "dash", "ksh", "sh", "zsh", "lua", "node", "nodejs", "perl", "php", "python",
    "ruby",
];
/// Options of interpreters that have their value in the next argument.
const OPTIONS_WITH_VALUE: &[&str] = &["-o", "-W", "-X"];
/// systemd's aliases of units are links in these folders.
const UNIT_FOLDERS: [&str; 2] = ["/etc/systemd/system", "/lib/systemd/system"];

/// Returns the processes with the selector's name or path; if there are none, those of its service or unit.
pub(super) fn select<'p>(selector: &Selector, all: &'p [Process]) -> Vec<&'p Process> {
    let name = selector.name.as_str();
    let filter = |wanted: &dyn Fn(&Process) -> bool| -> Vec<&Process> {
        all.iter().filter(|process| wanted(process)).collect()
    };
    if name.starts_with('/') {
        return filter(&|process| has_path(process, Path::new(name)));
    }
    if let Some(line) = name.strip_prefix(COMMAND_PREFIX) {
        return family(&filter(&|process| process.command_line() == line), all);
    }
    if let Some(Ok(port)) = name.strip_prefix(PORT_PREFIX).map(str::parse) {
        let sockets = sockets_of(port);
        let listens = |process: &Process| process::has_socket(process.status.id.pid, &sockets);
        return family(&filter(&listens), all);
    }
    let named = filter(&|process| has_name(process, name));
    if !named.is_empty() {
        return named;
    }
    let service = selector.unit.strip_suffix(".service");
    let service = service.unwrap_or(&selector.unit);
    if let Some(group) = selector.services.get(service) {
        return filter(&|process| is_in_service(process, *group, all));
    }
    let names = unit_names(selector);
    filter(&|process| has_unit(&process.units, &names))
}

/// Returns the names that the selector's unit may have.
pub(super) fn unit_names(Selector { unit, .. }: &Selector) -> [String; 2] {
    let service = unit.strip_suffix(".service").unwrap_or(unit);
    [unit.clone(), real_unit(service)]
}

pub(super) fn has_unit(units: &[String], names: &[String]) -> bool {
    let is_meant = |unit: &String| names.contains(unit) || names.contains(&template(unit));
    units.iter().any(is_meant)
}

/// Returns the sockets of the server on a port, named as the targets of descriptors. If servers share the port at different
/// addresses, it is the one that a forwarded connection reaches.
pub(super) fn sockets_of(port: u16) -> Vec<PathBuf> {
    let found = listeners::on_port(port);
    let reached = found.iter().filter(|one| one.address == found[0].address);
    let names = reached.map(|listener| format!("socket:[{}]", listener.inode));
    names.map(PathBuf::from).collect()
}

/// Returns the sockets of a port at all addresses.
pub(super) fn all_sockets_of(port: u16) -> Vec<PathBuf> {
    let found = listeners::on_port(port).into_iter();
    let names = found.map(|listener| format!("socket:[{}]", listener.inode));
    names.map(PathBuf::from).collect()
}

/// Returns these processes with their descendants and their wrappers, which are ancestors without other children.
fn family<'p>(processes: &[&Process], all: &'p [Process]) -> Vec<&'p Process> {
    let mut pids = BTreeSet::from_iter(processes.iter().map(|process| process.status.id.pid));
    loop {
        let is_new_member = |status: &&process::Status| {
            let children = all
                .iter()
                .filter(|child| child.status.parent == status.id.pid);
            let mut children = children.map(|child| child.status.id.pid).peekable();
            let is_wrapper = children.peek().is_some() && children.all(|pid| pids.contains(&pid));
            !pids.contains(&status.id.pid) && (is_wrapper || pids.contains(&status.parent))
        };
        let new = all
            .iter()
            .map(|process| &process.status)
            .filter(is_new_member);
        let new = Vec::from_iter(new.map(|status| status.id.pid));
        if new.is_empty() {
            let is_member = |process: &&Process| pids.contains(&process.status.id.pid);
            return all.iter().filter(is_member).collect();
        }
        pids.extend(new);
    }
}

/// Returns the template of a unit, such as `a@.service` for `a@1.service`; the unit itself if it has none.
fn template(unit: &str) -> String {
    let name = unit.split_once('@').map(|(name, _)| name);
    name.map_or_else(|| unit.to_owned(), |name| format!("{name}@.service"))
}

/// The error for a selector that matches nothing. It lists what could be selected.
pub(super) fn none_found(selector: &Selector, all: &[Process]) -> io::Error {
    let names = all.iter().map(|process| match script(process) {
        Some(script) => file_name(script),
        None if process.status.name.len() < NAME_BYTES => &process.status.name,
        None => full_name(process).unwrap_or(&process.status.name),
    });
    let runs = |group: i32| all.iter().any(|process| is_in_service(process, group, all));
    let services = selector.services.iter().filter(|(_, group)| runs(**group));
    let units = all.iter().filter_map(|process| process.units.last());
    let services = services.map(|(name, _)| name).chain(units);
    io::Error::other(format!(
        "no running process, service or unit matches \"{}\"\n  processes: {}\n  services: {}",
        selector.name,
        list(names),
        list(services.map(String::as_str)),
    ))
}

fn list<'n>(names: impl Iterator<Item = &'n str>) -> String {
    match Vec::from_iter(BTreeSet::from_iter(names)).as_slice() {
        [] => "none".to_owned(),
        names => names.join(", "),
    }
}

fn has_name(process: &Process, name: &str) -> bool {
    process.status.name == name
        || process.program.file_name().is_some_and(|file| file == name)
        || full_name(process) == Some(name)
        || script(process).is_some_and(|script| file_name(script) == name)
}

/// Returns the name that the process was started by, which the kernel may have shortened.
fn full_name(process: &Process) -> Option<&str> {
    started_as(process).map(file_name)
}

/// Returns the argument that the kernel took the process's name from: the program, or a script after its interpreter.
fn started_as(process: &Process) -> Option<&str> {
    let mut arguments = process.arguments.iter().map(String::as_str);
    arguments.find(|argument| {
        let name = file_name(argument).as_bytes();
        String::from_utf8_lossy(&name[..name.len().min(NAME_BYTES)]) == process.status.name
    })
}

fn has_path(process: &Process, path: &Path) -> bool {
    let real = |path: &Path| fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let file = real(path);
    // One program may have many links, as BusyBox has. A link selects only the processes that were started by its name.
    let is_meant = file.file_name() == path.file_name() || {
        let first = process.arguments.first().map(|first| file_name(first));
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        first == Some(&name) || has_name(process, &name)
    };
    let mut scripts = script(process).into_iter().chain(started_as(process));
    is_meant
        && (process.program == file
            || scripts.any(|script| real(&process.directory.join(script)) == file))
}

/// Returns the script, or the jar, that an interpreter runs.
fn script(process: &Process) -> Option<&str> {
    let mut arguments = process.arguments.iter().map(String::as_str);
    let program = file_name(arguments.next()?);
    let program = program.trim_end_matches(|last: char| last.is_ascii_digit() || last == '.');
    if program == "java" {
        return arguments.skip_while(|argument| *argument != "-jar").nth(1);
    }
    if !INTERPRETERS.contains(&program) {
        return None;
    }
    while let Some(argument) = arguments.next() {
        let Some(option) = argument.strip_prefix('-') else {
            return Some(argument);
        };
        // The code is on the command line: `sh -ec CODE`, `python3 -c CODE`, `perl -e CODE`.
        let code = if program.ends_with("sh") { "c" } else { "ce" };
        if !option.starts_with('-') && option.ends_with(|last| code.contains(last)) {
            return None;
        }
        if OPTIONS_WITH_VALUE.contains(&argument) || option.ends_with('o') {
            arguments.next();
        }
    }
    None
}

/// Whether a process is in the process group of a service, or descends from a process that is, such as a container's supervisor.
pub(super) fn is_in_service(process: &Process, group: i32, all: &[Process]) -> bool {
    let parent = |child: &&Process| {
        let mut all = all.iter();
        all.find(|parent| parent.status.id.pid == child.status.parent)
    };
    let mut lineage = std::iter::successors(Some(process), parent).take(all.len());
    lineage.any(|process| process.status.group == group || process.status.parent == group)
}

/// Returns the unit that a service's name stands for: `redis` is `redis-server.service` on Debian.
fn real_unit(service: &str) -> String {
    let unit = format!("{service}.service");
    let mut folders = UNIT_FOLDERS.iter();
    let link = folders.find_map(|folder| fs::read_link(Path::new(folder).join(&unit)).ok());
    let target = link.and_then(|link| Some(link.file_name()?.to_str()?.to_owned()));
    // An instance of a template links to the template.
    let target = target.filter(|target| !target.contains("@."));
    target.unwrap_or(unit)
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::{super::process::Status, *};
    use crate::fault::ProcessId;

    /// Each process has its place in this table as its id.
    fn running() -> Vec<Process> {
        #[rustfmt::skip]
        let table = [
            ("replication-wor", "/x/busybox", "/x/sh /x/replication-worker.sh", 0, 0, ""),
            ("sleep", "/x/busybox", "sleep 1", 0, 0, ""),
            ("tail", "/x/busybox", "tail -f /x/replication-worker.sh", 99, 2, ""),
            ("python3", "/x/python3.11", "python3 -u -X dev app/main.py --port 1", 99, 3, ""),
            ("sh", "/x/busybox", "sh -ec main.py", 99, 4, ""),
            ("java", "/x/java", "java -Xmx1g -jar /x/kafka.jar", 99, 5, "kafka.service"),
            ("prometheus-node", "/x/prometheus-node-exporter", "exporter", 99, 6, ""),
            ("daemon", "/x/daemon", "daemon", 1, 7, ""),
            ("web", "/x/web", "web", 99, 8, "web.service"),
            ("helper", "/x/helper", "helper", 8, 8, "web.service"),
            ("bash", "/x/bash", "bash -euo pipefail /x/job.sh", 99, 10, "job@1.service"),
        ];
        let processes = (0..).zip(table);
        let processes = processes.map(|(pid, (name, program, line, parent, group, unit))| {
            let status = Status {
                id: ProcessId { pid, started: 0 },
                name: name.to_owned(),
                state: 'S',
                parent,
                group,
                flags: 0,
                threads: 1,
                pending: 0,
            };
            Process {
                status,
                program: program.into(),
                arguments: line.split(' ').map(str::to_owned).collect(),
                directory: "/srv".into(),
                units: unit.split_whitespace().map(str::to_owned).collect(),
            }
        });
        processes.collect()
    }

    fn selector(name: &str) -> Selector {
        Selector {
            name: name.to_owned(),
            unit: name.to_owned(),
            services: [("worker".to_owned(), 0), ("ended".to_owned(), 50)].into(),
        }
    }

    #[test]
    fn processes_are_found_by_name_path_service_and_unit() {
        let all = running();
        for (name, expected) in [
            ("sleep", &[1][..]),
            ("replication-worker.sh", &[0]),
            ("/x/replication-worker.sh", &[0]),
            ("replication-worker", &[]),
            ("main.py", &[3]),
            ("/srv/app/main.py", &[3]),
            ("job.sh", &[10]),
            ("kafka.jar", &[5]),
            ("prometheus-node-exporter", &[6]),
            ("prometheus", &[]),
            ("/x/java", &[5]),
            ("/y/java", &[]),
            ("worker", &[0, 1, 7]),
            ("worker.service", &[0, 1, 7]),
            ("ended", &[]),
            ("kafka", &[5]),
            ("web", &[8]),
            ("web.service", &[8, 9]),
            ("job@1.service", &[10]),
            ("job@.service", &[10]),
            ("job@2.service", &[]),
            ("command:web", &[8, 9]),
            ("command:helper", &[8, 9]),
            ("command:daemon", &[1, 7]),
            ("command:sleep", &[]),
        ] {
            let found = select(&selector(name), &all);
            let found: Vec<i32> = found.iter().map(|process| process.status.id.pid).collect();
            assert_eq!(found, expected, "{name}");
        }
    }

    #[test]
    fn finding_none_lists_what_runs() {
        assert_eq!(
            none_found(&selector("etcd"), &running()[..6]).to_string(),
            "no running process, service or unit matches \"etcd\"\n  \
             processes: kafka.jar, main.py, replication-worker.sh, sh, sleep, tail\n  \
             services: kafka.service, worker"
        );
    }
}
