//! The guest's processes, as `/proc` describes them (proc(5)).

use std::fmt::Display;
use std::fs;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::daemon::container::SUPERVISOR;
use crate::fault::ProcessId;

/// The kernel appends this to the path of a program whose file was removed or replaced.
pub(super) const REMOVED: &str = " (deleted)";
/// The kernel's flags `PF_EXITING` and `PF_KTHREAD`.
const EXITING: u32 = 0x4;
const KERNEL_THREAD: u32 = 0x0020_0000;
/// The bit of `SIGKILL` in a set of signals.
const KILL: u64 = 1 << (libc::SIGKILL - 1);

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

impl Process {
    /// Returns the arguments as one line, without the padding that a process leaves when it sets its own title.
    pub(super) fn command_line(&self) -> String {
        self.arguments.join(" ").trim_end().to_owned()
    }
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
    pub(super) flags: u32,
    pub(super) threads: u32,
    /// The set of signals that the first thread has not handled yet.
    pub(super) pending: u64,
}

impl Status {
    /// Reads the status of a process; `None` if it is gone.
    pub(super) fn of(pid: i32) -> Option<Status> {
        Status::parse(&text(format!("/proc/{pid}/stat")))
    }

    /// Whether all threads have ended. The first one is a zombie while others still hold the files and sockets.
    pub(super) fn has_ended(&self) -> bool {
        matches!(self.state, 'Z' | 'X') && self.threads <= 1
    }

    /// Whether the process was killed or is exiting.
    pub(super) fn is_ending(&self) -> bool {
        self.flags & EXITING != 0 || self.pending & KILL != 0
    }

    pub(super) fn is_of_kernel(&self) -> bool {
        self.flags & KERNEL_THREAD != 0
    }

    /// Whether it runs the entrypoint of a container, which has a process group of its own.
    pub(super) fn is_supervisor(&self) -> bool {
        self.name.as_bytes() == SUPERVISOR.to_bytes()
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
            flags: fields[6].parse().ok()?,
            threads: fields[17].parse().ok()?,
            pending: fields.get(28).map_or(Ok(0), |set| set.parse()).ok()?,
        })
    }
}

/// Lists all processes except PID 1, the agent and the kernel's threads. The reaper of a container belongs to the container.
pub(super) fn list() -> io::Result<Vec<Process>> {
    let agent = fs::read_link("/proc/self/exe")?;
    let processes = pids()?.filter(|pid| *pid != 1).filter_map(read);
    let is_in_container = |process: &Process| {
        Status::of(process.status.parent).is_some_and(|parent| parent.is_supervisor())
    };
    Ok(processes
        .filter(|process| process.program != agent || is_in_container(process))
        .collect())
}

/// Lists the ids of all processes.
pub(super) fn pids() -> io::Result<impl Iterator<Item = i32>> {
    let entries = fs::read_dir("/proc")?.flatten();
    Ok(entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()))
}

pub(super) fn thread_ids(pid: i32) -> impl Iterator<Item = i32> {
    let entries = fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten();
    entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
}

/// Returns a value of `/proc/PID/status`, which is empty if the thread is gone.
pub(super) fn status_field(thread: i32, key: &str) -> String {
    let status = text(format!("/proc/{thread}/status"));
    let value = status.lines().find_map(|line| line.strip_prefix(key));
    value.unwrap_or_default().trim().to_owned()
}

/// Lists the descriptors of a process: the link of each, and its target.
pub(super) fn descriptors(pid: i32) -> impl Iterator<Item = (PathBuf, PathBuf)> {
    let entries = fs::read_dir(format!("/proc/{pid}/fd"))
        .into_iter()
        .flatten();
    entries
        .flatten()
        .filter_map(|entry| Some((entry.path(), fs::read_link(entry.path()).ok()?)))
}

/// Returns the parts of a range of pages that are in memory. Others may be on a disk that stalls.
pub(super) fn present(pagemap: &fs::File, range: Range<usize>) -> Vec<Range<usize>> {
    let (page, mut end) = (rustix::param::page_size(), range.start);
    let mut pages = vec![[0; 8]; range.len() / page];
    let _ = pagemap.read_at(pages.as_flattened_mut(), (end / page * 8) as u64);
    let runs = pages.chunk_by(|one, next| one[7] >> 7 == next[7] >> 7);
    Vec::from_iter(runs.filter_map(|run| {
        end += run.len() * page;
        (run[0][7] >> 7 == 1).then_some(end - run.len() * page..end)
    }))
}

/// Whether a process has one of these sockets, which are named as the targets of descriptors.
pub(super) fn has_socket(pid: i32, sockets: &[PathBuf]) -> bool {
    descriptors(pid).any(|(_, target)| sockets.contains(&target))
}

/// Returns the units that contain a process, from the outermost to the innermost.
pub(super) fn units_of(pid: impl Display) -> Vec<String> {
    units(&text(format!("/proc/{pid}/cgroup")))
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
        units: units_of(pid),
    })
}

fn units(cgroups: &str) -> Vec<String> {
    let unified = cgroups.lines().find_map(|line| line.strip_prefix("0::"));
    let folders = unified.unwrap_or_default().split('/');
    let units = folders.filter(|name| name.ends_with(".service") || name.ends_with(".scope"));
    units.map(str::to_owned).collect()
}

/// Reads a file of a process that may end meanwhile.
pub(super) fn text(path: impl AsRef<Path>) -> String {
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
    fn a_process_has_ended_with_its_last_thread() {
        let status = |state, flags, threads, pending| {
            let stat = format!(
                "7 (a) {state} 1 5 5 0 -1 {flags} 1 2 3 4 5 6 7 8 20 0 {threads} 0 99 0 0 0 0 0 0 0 0 {pending} 0"
            );
            let status = Status::parse(&stat).unwrap();
            (status.is_ending(), status.has_ended())
        };
        assert_eq!(status('S', 0, 3, 0), (false, false));
        assert_eq!(status('D', 0, 3, 256), (true, false));
        assert_eq!(status('Z', 4, 3, 0), (true, false));
        assert_eq!(status('Z', 4, 1, 0), (true, true));
    }

    #[test]
    fn units_are_read_from_the_unified_hierarchy() {
        let cgroups =
            "1:cpu:/x.service\n0::/user.slice/user@0.service/app.slice/a.service/worker\n";
        assert_eq!(units(cgroups), ["user@0.service", "a.service"]);
    }
}
