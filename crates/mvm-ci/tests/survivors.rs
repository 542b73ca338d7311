//! A runner that is killed, or interrupted, leaves nothing behind but its run folder.

// Helpers of tests may unwrap as tests do.
#![allow(clippy::unwrap_used)]

use std::{
    fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use mvm_machine_core::cache::Cache;
use rustix::process::{Pid, Signal, kill_process};

/// The watcher promises 2 s; a loaded host gets more.
const CLEAN_ALLOWED: Duration = Duration::from_secs(20);
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

struct Run {
    child: Child,
    temporary: tempfile::TempDir,
    /// Read to its end so that the runner never waits for us.
    output: BufReader<std::process::ChildStdout>,
}

impl Run {
    /// Starts a scenario with a temporary folder of its own, and waits until its machines are up.
    fn started() -> Run {
        Run::until(&["simple-network"], "resumed from a snapshot")
    }

    /// The same with a workload, until its clients work. They do not end when their input does.
    fn with_clients(folder: &Path, flags: &[&str]) -> Run {
        let topology = r#"
            workload = { kind = "queue", program = ["sh", "client.sh"], port = 80, clients = 2, time = "1h" }
            [machines.one]
            services.web.command = ["httpd", "-f"]
        "#;
        let client = r#"while read -r line; do echo '{"type": "ok"}'; done; exec sleep 600"#;
        fs::write(folder.join("topology.toml"), topology).unwrap();
        fs::write(folder.join("client.sh"), client).unwrap();
        let arguments = [&[folder.to_str().unwrap(), "--json"], flags].concat();
        Run::until(&arguments, "inject faults")
    }

    fn until(arguments: &[&str], words: &str) -> Run {
        let temporary = tempfile::tempdir().unwrap();
        let mut child = Command::new(env!("CARGO_BIN_EXE_mvm-ci"))
            .arg("test")
            .args(arguments)
            .arg("--runs")
            .arg(Path::new(env!("CARGO_TARGET_TMPDIR")).join("runs"))
            .env("TMPDIR", temporary.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut output = BufReader::new(child.stdout.take().unwrap());
        let mut line = String::new();
        while !line.contains(words) {
            line.clear();
            assert_ne!(
                output.read_line(&mut line).unwrap(),
                0,
                "the runner ended before it said {words:?}"
            );
        }
        let run = Run {
            child,
            temporary,
            output,
        };
        assert!(!run.survivors().is_empty(), "a running lab has processes");
        run
    }

    /// Counts what belongs to the run: processes whose environment names its temporary folder, as QEMU's
    /// does, files in that folder, and files among the running machines'.
    fn survivors(&self) -> Vec<PathBuf> {
        let mark = format!("TMPDIR={}", self.temporary.path().display()).into_bytes();
        let belongs = |process: &PathBuf| {
            let environment = fs::read(process.join("environ")).unwrap_or_default();
            environment
                .split(|byte| *byte == 0)
                .any(|variable| variable == mark.as_slice())
        };
        let processes = fs::read_dir("/proc")
            .unwrap()
            .flatten()
            .map(|entry| entry.path())
            .filter(belongs);
        let entries = |folder: &Path| {
            let listed = fs::read_dir(folder).into_iter().flatten().flatten();
            listed.map(|entry| entry.path()).collect::<Vec<_>>()
        };
        // Memory and disks of running machines lie beside the cache, under the runner's number.
        let ours = format!("mvm-ci-{}-", self.child.id());
        let running = Cache::for_user().unwrap().root().join("running");
        let is_ours = |path: &PathBuf| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            name.starts_with(&ours)
        };
        processes
            .chain(entries(self.temporary.path()))
            .chain(entries(&running).into_iter().filter(is_ours))
            .collect()
    }

    #[track_caller]
    fn expect_clean(&self) {
        let deadline = Instant::now() + CLEAN_ALLOWED;
        loop {
            let survivors = self.survivors();
            if survivors.is_empty() {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "these survived the runner: {survivors:?}"
            );
            sleep(LOOK_INTERVAL);
        }
    }

    #[track_caller]
    fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        self.expect_clean();
    }

    #[track_caller]
    fn interrupt(mut self) {
        kill_process(Pid::from_child(&self.child), Signal::INT).unwrap();
        self.drain();
        assert_eq!(self.child.wait().unwrap().code(), Some(130));
        self.expect_clean();
    }

    fn drain(&mut self) {
        let mut line = String::new();
        while self
            .output
            .read_line(&mut line)
            .is_ok_and(|count| count > 0)
        {
            line.clear();
        }
    }
}

#[test]
fn nothing_survives_a_killed_runner() {
    Run::started().kill();
}

#[test]
fn nothing_survives_an_interrupted_runner() {
    Run::started().interrupt();
}

#[test]
fn no_client_of_a_workload_survives_its_runner() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    Run::with_clients(folder.path(), &[]).kill();
    Run::with_clients(folder.path(), &[]).interrupt();
}

#[test]
fn no_saved_state_survives_its_hunt() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    for end in [Run::kill, Run::interrupt] {
        let run = Run::with_clients(folder.path(), &["--deterministic", "--for=1h", "--jobs=1"]);
        let is_fork = |process: &PathBuf| {
            let status = fs::read_to_string(process.join("status")).unwrap_or_default();
            let program = fs::read_link(process.join("exe")).unwrap_or_default();
            status.contains("Threads:\t1\n") && program.to_string_lossy().contains("qemu")
        };
        assert!(run.survivors().iter().any(is_fork));
        end(run);
    }
}
