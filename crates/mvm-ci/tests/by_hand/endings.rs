//! A run that ends early, by a signal or with its terminal, still leaves its verdict and a well-formed JUnit report.

use std::{
    fs::{self, File},
    os::fd::OwnedFd,
    path::PathBuf,
    process::{Child, Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use rustix::{
    process::{Pid, Signal, kill_process},
    pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt},
};
use serde_json::Value;
use tempfile::TempDir;

use crate::pty::HANG;

const PROGRAM: &str = env!("CARGO_BIN_EXE_mvm-ci");
const JUNIT: &str = "results/of/junit.xml";
const TEST: [&str; 4] = ["test", "t.toml", "--junit", JUNIT];
/// Runs until the file `go` exists.
const WAITS: &str = "\
with subtest('waits'):
    open('ready', 'w').close()
    retry(lambda _last: os.path.exists('go'), timeout=600)
";

struct Folder(TempDir);

impl Folder {
    fn new(script: &str) -> Folder {
        let folder = Folder(tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap());
        let topology = "verdict.allow.nothing-tested = true\n[machines.one]\nmemory_mib = 128\n";
        fs::write(folder.path("t.toml"), topology).unwrap();
        fs::write(folder.path("t.py"), script).unwrap();
        folder
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// `mvm-ci` under a program such as `nohup`. `SIGHUP` is not ignored, even if it is in this test.
    fn command(&self, wrapper: &[&str], arguments: &[&str]) -> Command {
        let mut command = Command::new("env");
        command
            .arg("--default-signal=HUP")
            .args(wrapper)
            .arg(PROGRAM)
            .args(arguments);
        command
            .env("MVM_CI_RUNS", "runs")
            .env("XDG_STATE_HOME", self.path("state"));
        command
            .current_dir(self.0.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        command
    }

    /// Starts `mvm-ci` on a terminal, which hangs up when the descriptor is dropped.
    fn on_terminal(&self, wrapper: &[&str], arguments: &[&str]) -> (Child, OwnedFd) {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let terminal = openpt(flags).unwrap();
        unlockpt(&terminal).unwrap();
        let peer = File::from(ioctl_tiocgptpeer(&terminal, flags).unwrap());
        let stdio = || peer.try_clone().unwrap();
        let mut command = self.command(&[&["setsid", "--ctty"], wrapper].concat(), arguments);
        command.stdin(stdio()).stdout(stdio()).stderr(stdio());
        (command.spawn().unwrap(), terminal)
    }

    #[track_caller]
    fn wait_until_ready(&self) {
        until("the script runs", || self.path("ready").exists());
    }

    /// A file of the only run, if it is there yet.
    fn of_run(&self, name: &str) -> Option<String> {
        let mut runs = fs::read_dir(self.path("runs")).ok()?.flatten();
        runs.find_map(|run| fs::read_to_string(run.path().join(name)).ok())
    }

    #[track_caller]
    fn expect_interrupted(&self) {
        until("the run has a report", || {
            self.of_run("report.html").is_some()
        });
        let verdict: Value = serde_json::from_str(&self.of_run("verdict.json").unwrap()).unwrap();
        assert_eq!(verdict["exit_code"], 130, "{verdict}");
    }

    /// The messages of the JUnit report, as an XML parser reads them.
    #[track_caller]
    fn junit_messages(&self) -> Vec<String> {
        let read = "import sys, xml.etree.ElementTree as E\nfor e in E.parse(sys.argv[1]).iterfind('.//*[@message]'): print(e.get('message'))";
        let output = Command::new("python3")
            .args(["-X", "utf8", "-c", read])
            .arg(self.path(JUNIT))
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        let messages = String::from_utf8(output.stdout).unwrap();
        messages.lines().map(str::to_owned).collect()
    }
}

#[track_caller]
fn until(condition: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + HANG;
    while !holds() {
        assert!(Instant::now() < deadline, "could not see that {condition}");
        sleep(Duration::from_millis(20));
    }
}

fn send(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal).unwrap();
}

#[test]
fn a_closed_terminal_ends_the_run_and_starts_no_other() {
    for more in [&["--jobs", "1"][..], &["--pause-on-failure"]] {
        let folder = Folder::new(WAITS);
        let (mut child, terminal) =
            folder.on_terminal(&[], &[&TEST[..], &["--repeat", "2"], more].concat());
        folder.wait_until_ready();
        drop(terminal);
        assert_eq!(child.wait().unwrap().code(), Some(130));
        folder.expect_interrupted();
        assert_eq!(
            folder.junit_messages(),
            ["stopped by SIGHUP", "not started: interrupted"]
        );
    }
}

#[test]
fn a_closed_terminal_ends_a_prompt() {
    // Under a shell that does not pass the signal on, only the prompt's Python gets it.
    for wrapper in [&[][..], &["sh", "-c", "\"$@\"; exit", "sh"]] {
        let folder = Folder::new(WAITS);
        let (mut child, terminal) = folder.on_terminal(wrapper, &["repl", "t.toml"]);
        rustix::io::write(&terminal, b"test_script()\n").unwrap();
        folder.wait_until_ready();
        drop(terminal);
        child.wait().unwrap();
        folder.expect_interrupted();
    }
}

#[test]
fn a_closed_terminal_ends_machines_that_stay() {
    let folder = Folder::new("");
    let (mut child, terminal) = folder.on_terminal(&[], &["up", "t.toml"]);
    let stay = |events: String| events.contains("the machines stay");
    until("the machines stay", || {
        folder.of_run("events.jsonl").is_some_and(stay)
    });
    drop(terminal);
    assert_eq!(child.wait().unwrap().code(), Some(0));
    assert!(folder.of_run("report.html").is_some());
}

#[test]
fn a_run_under_nohup_continues() {
    let folder = Folder::new(WAITS);
    let mut child = folder.command(&["nohup"], &TEST).spawn().unwrap();
    folder.wait_until_ready();
    send(&child, Signal::HUP);
    fs::write(folder.path("go"), "").unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(0));
    assert_eq!(folder.junit_messages(), [""; 0]);
}

#[test]
fn a_killed_command_leaves_a_report_with_an_error() {
    let folder = Folder::new(WAITS);
    let mut child = folder.command(&[], &TEST).spawn().unwrap();
    folder.wait_until_ready();
    send(&child, Signal::KILL);
    child.wait().unwrap();
    assert_eq!(
        folder.junit_messages(),
        ["mvm-ci was killed, or is still running"]
    );
}

#[test]
fn a_refused_command_replaces_an_earlier_report() {
    let folder = Folder::new("");
    for (more, words) in [
        (&["no-such-test"][..], "could not find the scenario"),
        (&["--filter", "x"], "could not find a test"),
        (&["--faults", "none,power"], "could not use --faults"),
    ] {
        let status = folder.command(&[], &[&TEST, more].concat()).status();
        assert_eq!(status.unwrap().code(), Some(2));
        let messages = folder.junit_messages();
        assert!(
            matches!(&messages[..], [only] if only.starts_with(words)),
            "{messages:?}"
        );
    }
}

#[test]
fn a_report_is_well_formed_whatever_a_failure_contains() {
    let script = r#"
odd = "\x00\x08\x0c\ufffe\uffff\udcff]]><&"
with subtest(odd):
    raise Exception(odd)
"#;
    let folder = Folder::new(script);
    assert_eq!(folder.command(&[], &TEST).status().unwrap().code(), Some(1));
    let messages = folder.junit_messages();
    assert!(messages[0].ends_with("]]><&"), "{messages:?}");
}
