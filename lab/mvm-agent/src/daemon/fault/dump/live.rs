//! The threads and cores of processes that continue to run.

use std::cmp::Reverse;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use super::{elf::Core, memory, store};
use crate::daemon::fault::process::{self, Process, text, thread_ids};
use crate::daemon::{fault::waits::Interruption, sys};
use crate::fault::Answer;

/// The limit of the wait for threads to stop, and that of the time for copying memory.
const STOP_TIME: Duration = Duration::from_secs(3);
/// The beginnings of the names of the base image's processes.
const SYSTEM: [&str; 6] = ["systemd", "(", "journalctl", "dbus-", "agetty", "cron"];
const SHELLS: [&str; 5] = ["busybox", "bash", "dash", "sleep", "init"];

pub(in crate::daemon::fault) fn describe_threads(answer: &mut Answer) -> io::Result<()> {
    let mut all = process::list()?;
    for process in &all {
        let pid = process.status.id.pid;
        // The arguments may be secrets.
        answer.threads += &format!("process {pid}: {}\n", process.program.display());
        for id in thread_ids(pid) {
            let [status, stack] = ["status", "stack"].map(|it| text(format!("/proc/{id}/{it}")));
            let field = |key| status.lines().find_map(|line| line.strip_prefix(key));
            let [name, state] = ["Name:\t", "State:\t"].map(|key| field(key).unwrap_or("?"));
            let stack = stack.replace("[<0>]", "   ");
            answer.threads += &format!("  thread {id} ({name}): {state}\n{stack}");
        }
    }
    let has_socket = |it: &Process| {
        // A unit's standard streams are sockets too.
        let mut others = process::descriptors(it.status.id.pid).skip(3);
        others.any(|(_, target)| target.to_string_lossy().starts_with("socket:"))
    };
    all.retain(|it| !SYSTEM.iter().any(|name| it.status.name.starts_with(name)));
    all.retain(|it| has_socket(it) || !SHELLS.iter().any(|name| it.program.ends_with(name)));
    all.sort_by_cached_key(|it| Reverse((has_socket(it), it.status.threads)));
    answer.processes = all.iter().map(|it| it.status.id).collect();
    Ok(())
}

pub(in crate::daemon::fault) fn save_live(
    name: &str,
    pid: i32,
    bytes_max: usize,
) -> io::Result<()> {
    // The list lacks the agent: stopping it would stop the shared directory.
    let all = Vec::from_iter(process::list()?.iter().map(|it| it.status.id.pid));
    // Commands in a container see the ids of its namespace.
    let is_inner =
        |id: &&i32| text(format!("/proc/{id}/status")).contains(&format!("NSpid:\t{id}\t{pid}\n"));
    let found = all
        .iter()
        .find(|it| **it == pid)
        .or(all.iter().find(is_inner));
    let pid = *found.ok_or(io::Error::other(format!("the test has no process {pid}")))?;
    // The end of the tracing thread resumes the process, with its pending signals (ptrace(2)).
    let tracer = thread::Builder::new().spawn(move || capture(pid, bytes_max))?;
    let core = tracer.join().map_err(|_| io::ErrorKind::Other)??;
    match store::create(name) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => store::save(name, pid, &core, 0)?,
    }
    store::complete(name)
}

fn capture(pid: i32, bytes_max: usize) -> io::Result<Core> {
    let threads = Vec::from_iter(thread_ids(pid).filter(|id| sys::seize(*id, 0).is_ok()));
    let interruptions = Vec::from_iter(threads.iter().copied().map(Interruption::of));
    let captured = copy(pid, &threads, bytes_max);
    interruptions
        .into_iter()
        .for_each(Interruption::repeat_call);
    captured
}

fn copy(pid: i32, threads: &[i32], bytes_max: usize) -> io::Result<Core> {
    let (mut core, began) = (Core::default(), Instant::now());
    for &id in threads {
        while sys::registers(id).is_err() && began.elapsed() < STOP_TIME {
            thread::sleep(Duration::from_millis(1));
        }
        if let Ok(registers) = sys::registers(id) {
            core.add_thread(id, registers.map(u64::to_ne_bytes).as_flattened());
        }
    }
    if core.stack_pointers.is_empty() {
        return Err(io::Error::other("it is traced, or waits in the kernel"));
    }
    core.add_auxiliary_vector(&fs::read(format!("/proc/{pid}/auxv"))?);
    memory::capture(&mut core, pid, bytes_max, STOP_TIME).map(|()| core)
}
