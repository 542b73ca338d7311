//! The process of a server, which ends with its test. Its arguments are in the module of its system.

use std::{
    env,
    fmt::Debug,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

/// The limit of every wait. Only a hang should reach it, also on a busy host.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Repeats an attempt until its result is accepted, and returns that result.
#[track_caller]
pub(crate) fn wait_for<T: Debug>(
    what: &str,
    mut attempt: impl FnMut() -> T,
    accept: impl Fn(&T) -> bool,
) -> T {
    let begin = Instant::now();
    loop {
        let last = attempt();
        if accept(&last) {
            return last;
        }
        assert!(begin.elapsed() < PATIENCE, "waited for {what}: {last:?}");
        thread::sleep(POLL_INTERVAL);
    }
}

/// The folder into which `cargo xtask ci` unpacks the servers that the host lacks.
pub(crate) fn unpacked() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("servers")
}

/// Finds a program, or reports that the test is skipped.
pub(crate) fn find(name: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let others = ["/usr/sbin", "usr/bin", "usr/sbin"].map(|folder| unpacked().join(folder));
    let folders = env::split_paths(&path).chain(others);
    let found = folders
        .map(|folder| folder.join(name))
        .find(|program| program.is_file());
    if found.is_none() {
        println!("skipped: this host has no {name}");
    }
    found
}

/// A command whose process is killed when this thread ends, even by a signal. Servers take settings from variables, so it gets none.
pub(crate) fn command(program: &Path, folder: &Path) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL"]).arg(program);
    command
        .env_clear()
        .envs(env::var_os("PATH").map(|path| ("PATH", path)));
    command.current_dir(folder).stdin(Stdio::null());
    command
}

pub(crate) struct Server {
    pub(crate) port: u16,
    pub(crate) folder: TempDir,
    command: Command,
    /// The signal that ends the server at once, and leaves nothing outside its folder.
    ending: Signal,
    /// `None` after a kill.
    process: Option<Child>,
}

impl Server {
    /// Starts a server, and does not wait for it.
    pub(crate) fn start(
        mut command: Command,
        folder: TempDir,
        port: u16,
        ending: Signal,
    ) -> Server {
        let log = File::create(folder.path().join("log")).unwrap();
        command.stdout(log.try_clone().unwrap()).stderr(log);
        let process = Some(command.spawn().unwrap());
        Server {
            port,
            folder,
            command,
            ending,
            process,
        }
    }

    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Returns when all threads of the server and its children have stopped.
    pub(crate) fn pause(&self) {
        // A stopped parent starts no more children.
        stop(self.pid());
        children(self.pid()).into_iter().for_each(stop);
    }

    pub(crate) fn resume(&self) {
        for pid in children(self.pid()).into_iter().chain([self.pid()]) {
            let _ = kill_process(pid, Signal::CONT);
        }
    }

    /// Returns when the server and its children have ended.
    pub(crate) fn kill(&mut self) {
        stop(self.pid());
        for child in children(self.pid()) {
            kill_process(child, Signal::KILL).unwrap();
            wait_for_threads(child, "ZX");
        }
        let mut process = self.process.take().unwrap();
        process.kill().unwrap();
        process.wait().unwrap();
    }

    /// Starts a server that was killed, with its port and data.
    pub(crate) fn restart(&mut self) {
        self.process = Some(self.command.spawn().unwrap());
    }

    /// The number of bytes that have arrived on the server's connections and that it has not read.
    pub(crate) fn unread_bytes(&self) -> u64 {
        const ESTABLISHED: &str = "01";
        let port = format!(":{:04X}", self.port);
        let table = fs::read_to_string("/proc/net/tcp").unwrap();
        // The table may repeat a line if other sockets open while it is read.
        let mut queues = std::collections::BTreeMap::new();
        for line in table.lines() {
            if let [_, local, remote, ESTABLISHED, sizes, ..] =
                Vec::from_iter(line.split_whitespace())[..]
                && local.ends_with(&port)
            {
                let (_, received) = sizes.split_once(':').unwrap();
                queues.insert(remote, u64::from_str_radix(received, 16).unwrap());
            }
        }
        queues.values().sum()
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(self.process.as_ref().unwrap())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if self.process.is_some() {
            self.resume();
            let _ = kill_process(self.pid(), self.ending);
            let _ = self.process.take().unwrap().wait();
        }
        if thread::panicking() {
            let log = fs::read_to_string(self.folder.path().join("log")).unwrap_or_default();
            let lines = Vec::from_iter(log.lines());
            let end = lines[lines.len().saturating_sub(15)..].join("\n");
            println!("the log of {} ends with:\n{end}", self.address());
        }
    }
}

fn stop(pid: Pid) {
    kill_process(pid, Signal::STOP).unwrap();
    wait_for_threads(pid, "TZX");
}

/// Waits until each thread of a process is in one of these states, since a signal takes effect later than it is sent.
fn wait_for_threads(pid: Pid, states: &str) {
    let threads = || stats(&format!("/proc/{}/task", pid.as_raw_pid()));
    wait_for("a signal to take effect", threads, |threads| {
        threads.iter().all(|stat| states.contains(&stat.state))
    });
}

/// PostgreSQL's children have sessions of their own, so a signal to a process group would miss them.
fn children(parent: Pid) -> Vec<Pid> {
    let all = stats("/proc").into_iter();
    let children = all.filter(|stat| stat.parent == parent.as_raw_pid());
    children.map(|stat| stat.pid).collect()
}

#[derive(Debug)]
struct Stat {
    pid: Pid,
    state: String,
    parent: i32,
}

/// Reads the processes or threads in a folder of `/proc`.
fn stats(folder: &str) -> Vec<Stat> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let stats = entries.filter_map(|entry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let line = fs::read_to_string(entry.path().join("stat")).ok()?;
        let mut fields = line.rsplit_once(") ")?.1.split(' ');
        let (state, parent) = (fields.next()?.to_owned(), fields.next()?.parse().ok()?);
        Some(Stat { pid, state, parent })
    });
    stats.collect()
}
