//! A host and a small internet in network namespaces of the test's own, which no packet can leave.
//!
//! `namespace.py` builds them, and lists their names and servers. Images must be in the cache before, because nothing can be downloaded.

use std::{
    io::{BufRead, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
};

/// The process that owns the namespaces. It ends when its standard input closes.
pub(crate) struct Namespace(Child);

impl Namespace {
    /// Returns `None`, and reports the test as skipped, if this host has no such namespaces for us.
    #[allow(clippy::print_stdout, reason = "the test runner reads this line")]
    pub(crate) fn start() -> Option<Namespace> {
        let probe = unshare()
            .args(["ip", "link", "add", "type", "veth"])
            .output();
        if !probe.as_ref().is_ok_and(|output| output.status.success()) {
            println!("skipped: could not create a network namespace with a veth pair: {probe:?}");
            return None;
        }
        let mut command = unshare();
        command.args(["python3", "-c", include_str!("namespace.py")]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut namespace = Namespace(command.spawn().unwrap());
        let mut lines = BufReader::new(namespace.0.stdout.take().unwrap()).lines();
        assert_eq!(lines.next().expect("the setup failed").unwrap(), "ready");
        Some(namespace)
    }

    /// Returns a command that runs `inner`, with its arguments, environment and folder, on the namespace's host.
    pub(crate) fn enter(&self, inner: &Command) -> Command {
        let folder = inner.get_current_dir().unwrap_or(Path::new("."));
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--target={}", self.0.id()))
            .args(["--user", "--preserve-credentials", "--net", "--mount"])
            .args(["env", "--chdir"])
            .arg(std::path::absolute(folder).unwrap())
            .arg(inner.get_program())
            .args(inner.get_args());
        for (name, value) in inner.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        // It closes the standard input first.
        let _ = self.0.wait();
    }
}

fn unshare() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--net", "--mount"]);
    command
}
