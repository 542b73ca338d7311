//! The guest's processes, as `/proc` describes them (proc(5)).

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::fault::ProcessId;

/// The kernel appends this to the path of a program whose file was removed or replaced.
const REMOVED: &str = " (deleted)";

/// A process that runs a program.
#[derive(Clone, Debug)]
pub(super) struct Process {
    pub(super) status: Status,
    pub(super) program: PathBuf,
    /// The command line, with the program first.
    pub(super) arguments: Vec<String>,
    pub(super) directory: PathBuf,
    /// The units of systemd that contain the process, from the outermost to the innermost.
    pub(super) units: Vec<String>,
}

/// The fields of `/proc/PID/stat` that faults need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Status {
    pub(super) id: ProcessId,
    /// The kernel's name of the process: at most 15 bytes.
    pub(super) name: String,
    pub(super) state: char,
    pub(super) parent: i32,
    pub(super) group: i32,
}

impl Status {
    /// Reads the status of a process; `None` if it is gone.
    pub(super) fn of(pid: i32) -> Option<Status> {
        Status::parse(&text(format!("/proc/{pid}/stat")))
    }

    fn parse(stat: &str) -> Option<Status> {
        // The name may contain spaces and parentheses.
        let (pid, rest) = stat.split_once(" (")?;
        let (name, rest) = rest.rsplit_once(") ")?;
        let fields: Vec<&str> = rest.split(' ').collect();
        Some(Status {
            id: ProcessId {
                pid: pid.parse().ok()?,
                started: fields.get(19)?.parse().ok()?,
            },
            name: name.to_owned(),
            state: fields[0].chars().next()?,
            parent: fields[1].parse().ok()?,
            group: fields[2].parse().ok()?,
        })
    }
}

/// Lists all processes except PID 1, the agent and the kernel's threads.
pub(super) fn list() -> io::Result<Vec<Process>> {
    let agent = fs::read_link("/proc/self/exe")?;
    let entries = fs::read_dir("/proc")?.flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let processes = pids.filter(|pid| *pid != 1).filter_map(read);
    Ok(processes
        .filter(|process| process.program != agent)
        .collect())
}

fn read(pid: i32) -> Option<Process> {
    let folder = PathBuf::from(format!("/proc/{pid}"));
    // Threads of the kernel have no program, and neither have processes that have ended.
    let program = fs::read_link(folder.join("exe")).ok()?;
    let program = program.to_string_lossy();
    let arguments = text(folder.join("cmdline"));
    Some(Process {
        status: Status::of(pid)?,
        program: program.strip_suffix(REMOVED).unwrap_or(&program).into(),
        arguments: arguments.split_terminator('\0').map(Into::into).collect(),
        directory: fs::read_link(folder.join("cwd")).unwrap_or_default(),
        units: units(&text(folder.join("cgroup"))),
    })
}

fn units(cgroups: &str) -> Vec<String> {
    let unified = cgroups.lines().find_map(|line| line.strip_prefix("0::"));
    let folders = unified.unwrap_or_default().split('/');
    let units = folders.filter(|name| name.ends_with(".service") || name.ends_with(".scope"));
    units.map(str::to_owned).collect()
}

/// Reads a file of a process that may end meanwhile.
fn text(path: impl AsRef<Path>) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_look_like_the_fields_after_it() {
        let stat = "7 (a) R (b) S 1 5 5 0 -1 4194560 1 2 3 4 5 6 7 8 20 0 1 0 99 1000 10";
        let status = Status::parse(stat).unwrap();
        assert_eq!((status.name.as_str(), status.state), ("a) R (b", 'S'));
        assert_eq!((status.parent, status.group, status.id.started), (1, 5, 99));
        assert_eq!(Status::parse(""), None);
    }

    #[test]
    fn units_are_read_from_the_unified_hierarchy() {
        let cgroups =
            "1:cpu:/x.service\n0::/user.slice/user@0.service/app.slice/a.service/worker\n";
        assert_eq!(units(cgroups), ["user@0.service", "a.service"]);
    }
}
