//! The wheel's Python module and pytest plugin, installed in an environment outside the checkout.

use std::{
    env, fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
    thread::sleep,
    time::{Duration, Instant},
};

use expect_test::expect;
use serde_json::Value;
use tempfile::TempDir;

use crate::pty::{HANG, Pty};

const PROGRAM: &str = env!("CARGO_BIN_EXE_mvm-ci");
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const PYTEST: &str = "pytest==9.2.0";

/// Builds the wheel, and installs it with the packages in `$@`, which are downloaded once.
const INSTALL: &str = r#"
    cp -R "$ROOT/crates/mvm-ci/tests/by_hand/pytest/project" .
    wheel=mvm_ci-$VERSION-py3-none-linux_$(uname -m).whl
    SOURCE_DATE_EPOCH=1700000000 python3 "$ROOT/packaging/wheel.py" tree "$VERSION" "linux_$(uname -m)" "$wheel"
    python3 -m venv --without-pip venv
    pip3 --python venv/bin/python3 install --quiet --no-compile --no-index --find-links "$WHEELS" "./$wheel" "$@"
"#;
const DOWNLOAD: &str = r#"
    test -d "$WHEELS" && exit
    pip3 download --quiet --retries=1 --timeout=20 --dest "$WHEELS.$$" "$@"
    mv -T "$WHEELS.$$" "$WHEELS" || rm -r "$WHEELS.$$"
"#;

/// A virtual environment with the wheel, and a copy of `project` beside it.
struct Project(TempDir);

impl Project {
    /// Installs the wheel and `packages`, or reports that the test is skipped.
    #[expect(clippy::print_stdout, reason = "the test runner reads this line")]
    fn new(packages: &[&str]) -> Option<Project> {
        let project = Project(tempfile::tempdir().unwrap());
        assert!(
            !project
                .0
                .path()
                .starts_with(fs::canonicalize(ROOT).unwrap())
        );
        let licences = project.path("../tree/share/doc/mvm-ci/licences");
        fs::create_dir(project.path("")).unwrap();
        fs::create_dir_all(licences).unwrap();
        // To compress the program itself would take longer than all tests.
        let launcher = format!("echo \"$1\" >>\"$0.calls\"; exec '{PROGRAM}' \"$@\"");
        project.write_program("../tree/bin/mvm-ci", &launcher);
        project.write_program("../other/mvm-ci", "echo mvm-ci 0.0.1");
        let wheels = Path::new(env!("CARGO_TARGET_TMPDIR")).join(packages.join("+"));
        let run = |script| {
            let mut shell = Command::new("sh");
            shell.args(["-ec", script, "sh"]).args(packages);
            shell.env("ROOT", ROOT).env("WHEELS", &wheels);
            shell.env("VERSION", env!("CARGO_PKG_VERSION"));
            let output = shell.current_dir(&project.0).output().unwrap();
            let errors = String::from_utf8_lossy(&output.stderr).replace('\n', "; ");
            output.status.success().then_some(()).ok_or(errors)
        };
        if let Err(reason) = run(DOWNLOAD) {
            println!("skipped: Python packages cannot be downloaded: {reason}");
            return None;
        }
        run(INSTALL).unwrap();
        Some(project)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("project").join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn write_program(&self, name: &str, script: &str) {
        self.write(name, &format!("#!/bin/sh\n{script}\n"));
        fs::set_permissions(self.path(name), fs::Permissions::from_mode(0o755)).unwrap();
    }

    /// Returns a command in the project. The first `mvm-ci` in its `PATH` has another version.
    fn command(&self, program: &str) -> Command {
        let [other, venv] = ["other", "venv/bin"].map(|name| self.0.path().join(name));
        let rest = env::var("PATH").unwrap();
        let path = format!("{}:{}:{rest}", other.display(), venv.display());
        let mut command = Command::new(program);
        command.current_dir(self.path("")).env("PATH", path);
        command.env("PROJECT", self.0.path()).env("NO_COLOR", "1");
        command.env_remove("MVM_CI_RUNS").env_remove("CI");
        command
    }

    /// Runs a shell line that must exit with `code`, and returns its output.
    #[track_caller]
    fn run(&self, line: &str, code: i32) -> String {
        let output = self.command("sh").args(["-c", line]).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}\n{text}");
        text
    }

    /// Returns the `verdict.json` of the only run whose name begins with `test`.
    #[track_caller]
    fn verdict(&self, test: &str) -> Value {
        serde_json::from_str(&self.run(&format!("cat mvm-ci-runs/{test}*/verdict.json"), 0))
            .unwrap()
    }

    /// Returns the names of the processes, other than Python, that have this project's variable.
    fn processes(&self) -> Vec<String> {
        let mark = format!("PROJECT={}\0", self.0.path().display());
        let name = |entry: fs::DirEntry| {
            let variables = fs::read(entry.path().join("environ")).ok()?;
            let name = fs::read_to_string(entry.path().join("comm")).ok()?;
            let is_ours = String::from_utf8_lossy(&variables).contains(&mark);
            (is_ours && !name.starts_with("py")).then_some(name)
        };
        let entries = fs::read_dir("/proc").unwrap().flatten();
        entries.filter_map(name).collect()
    }

    fn has_machine(&self) -> bool {
        self.processes().iter().any(|name| name.starts_with("qemu"))
    }

    /// Starts a program at a terminal. Ctrl-C works even if this test is a background job.
    fn at_terminal(&self, line: &[&str]) -> Pty {
        let line = [&["env", "--default-signal=INT"], line].concat();
        Pty::start(self.command("setsid"), &line)
    }

    /// Starts `test_waits` at a terminal, and waits until its machine is up.
    fn start_waiting(&self, prefix: &[&str], flags: &[&str]) -> Pty {
        let line = [prefix, &["pytest", "test_others.py::test_waits"], flags].concat();
        let terminal = self.at_terminal(&line);
        until("the test waits", || self.path("ready").exists());
        assert!(self.has_machine(), "{:?}", self.processes());
        terminal
    }

    #[track_caller]
    fn check_interrupted(&self) {
        until("all processes end", || self.processes().is_empty());
        assert_eq!(self.verdict("test_waits")["verdict"], "interrupted");
    }
}

#[track_caller]
fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + 3 * HANG;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out until {what}");
        sleep(Duration::from_millis(20));
    }
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in\n{text}");
    }
}

/// Returns the runs whose reports `text` links, without their times. Each report must exist.
fn linked(text: &str) -> Vec<&str> {
    let paths = text.split("report: file://").skip(1);
    let paths = paths.map(|rest| &rest[..rest.find(".html").unwrap() + ".html".len()]);
    let mut runs = Vec::from_iter(paths.map(|path| {
        assert!(Path::new(path).is_file(), "{path}");
        path.rsplit('/').nth(1).unwrap().split('-').next().unwrap()
    }));
    runs.sort_unstable();
    runs.dedup();
    runs
}

#[test]
fn each_verdict_becomes_a_result_of_pytest() {
    let Some(project) = Project::new(&[PYTEST]) else {
        return;
    };
    let flags = "-v -W error --strict-markers --junitxml=junit.xml";
    let text = project.run(&format!("pytest {flags} test_verdicts.py"), 1);
    let lines = text.lines();
    let results = Vec::from_iter(lines.filter_map(|it| it.strip_prefix("test_verdicts.py::test_")));
    assert_eq!(results.len(), 13, "{text}");
    for line in results {
        let (expected, result) = (line.split('_').next(), line.split(' ').nth(1));
        assert_eq!(expected, result.map(str::to_lowercase).as_deref(), "{text}");
    }
    assert_has(
        &text,
        &[
            "3 failed, 2 passed, 1 skipped, 2 xfailed, 5 errors",
            "At index 0 diff: 'one' != 'two'",
            "failed: fragile on one exited",
            "[nothing-tested]",
            "could not provision machine one",
            "absent.toml",
            "the marker takes a path",
        ],
    );
    let junit = project.read("junit.xml");
    assert_has(
        &junit,
        &[r#"errors="5" failures="3" skipped="3" tests="13""#],
    );
    assert_eq!(linked(&junit), linked(&text));
    expect![[r#"
        test_error_despite_a_skip
        test_error_despite_xfail
        test_error_without_a_machine
        test_failed_assertion
        test_failed_by_the_run_alone
        test_failed_command"#]]
    .assert_eq(&linked(&text).join("\n"));
    let failed = project.verdict("test_failed_command");
    assert_has(failed["message"].as_str().unwrap(), &["exit 7", "line "]);
    assert_eq!(
        failed["command"][3],
        "test_verdicts.py::test_failed_command"
    );
    assert!(!project.has_machine());

    let text = project.run("pytest test_others.py -k 'late or time_limit'", 1);
    let late = "ERROR at teardown of test_late_fixture";
    assert_has(&text, &[late, "the test did not end within 1s"]);
    assert_eq!(linked(&text), ["test_late_fixture", "test_time_limit"]);

    fs::remove_file(project.path("../venv/bin/mvm-ci")).unwrap();
    let text = project.run("pytest -k xfail_assertion", 1);
    assert_has(&text, &["other/mvm-ci is mvm-ci 0.0.1", "1 error"]);
}

#[test]
fn each_verdict_survives_xfail_and_teardown() {
    let Some(project) = Project::new(&[PYTEST]) else {
        return;
    };
    let text = project.run("pytest -v --maxfail=8 --junitxml=junit.xml endings", 1);
    let results = text.lines().filter_map(|line| {
        let (_, result) = line.strip_prefix("endings/")?.split_once("::test_")?;
        Some(Vec::from_iter(result.split(' ').take(2)).join(" "))
    });
    expect![[r#"
        crash SUBXFAIL(<subtest>)
        crash FAILED
        known XFAIL
        check[AssertionError] FAILED
        check[AssertionError] ERROR
        trouble[MachineError] ERROR
        trouble[MachineError] ERROR
        expected ERROR
        missing ERROR
        foreign[parameter] PASSED
        stops FAILED
        stops ERROR"#]]
    .assert_eq(&Vec::from_iter(results).join("\n"));
    assert_has(&text, &["fragile on one exited", "the session's cleanup"]);
    for (test, code) in [
        ("test_check", "assertion"),
        ("test_trouble", "test-error"),
        ("test_expected", "test-error"),
        ("test_missing", "test-error"),
    ] {
        assert_eq!(project.verdict(test)["evidence"][0]["code"], code, "{test}");
    }
    let events = project.run("cat mvm-ci-runs/test_known*/events.jsonl", 0);
    assert!(!events.contains("XFailed"), "{events}");
    let junit = project.read("junit.xml");
    assert_has(&junit, &[r#""offered" value="test_foreign"#]);
    assert_eq!(junit.matches(r#""offered""#).count(), 1, "{junit}");
}

#[test]
fn a_project_without_the_fixture_is_unaffected() {
    let Some(project) = Project::new(&[PYTEST]) else {
        return;
    };
    let test = "import sys\ndef test_a(): assert [name for name in sys.modules if 'mvm_ci' in name] == []\n";
    project.write("plain/test_plain.py", test);
    project.write("plain/topology.toml", "[machines.one]\n");
    let line = "cd plain; python3 -B -m pytest -q -W error -p no:cacheprovider";
    let text = project.run(line, 1);
    assert_has(&text, &["assert ['mvm_ci_pytest'] == []", "1 failed in"]);

    project.write(
        "plain/test_plain.py",
        "def test_a(): pass\ndef test_b(): 1 / 0\n",
    );
    let [with, without] = ["", "-p no:mvm_ci"].map(|flag| {
        let text = project.run(&format!("{line} {flag}"), 1);
        text.rsplit_once(" passed in ").unwrap().0.to_owned()
    });
    assert_eq!(with, without);
    assert_eq!(
        project.run("ls -A plain", 0),
        "test_plain.py\ntopology.toml\n"
    );
    assert!(!project.path("../venv/bin/mvm-ci.calls").exists());
}

#[test]
fn scripts_import_the_names_that_mypy_knows() {
    let Some(project) = Project::new(&["mypy==2.5.0"]) else {
        return;
    };
    project.write("typed.toml", "[machines.one]\nmemory_mib = 128\n");
    project.run("../venv/bin/mvm-ci test typed.toml", 0);
    // A global without a declaration would be taken for a machine.
    let mut all = "from mvm_ci.script import *\n".to_owned();
    all.extend(project.read("globals.txt").lines().map(|name| match name {
        "one" => String::new(),
        name => format!("print({name})\n"),
    }));
    assert_has(&all, &["print(wait_for_cluster)"]);
    project.write("all.py", &all);
    project.run("mypy --strict --cache-dir=/dev/null typed.py all.py", 0);
    assert_has(
        &project.run("python3 all.py", 1),
        &["use the fixture `mvm`"],
    );
}

#[test]
fn the_debugger_keeps_the_machines_beyond_the_time_limit() {
    let Some(project) = Project::new(&[PYTEST]) else {
        return;
    };
    let machine = "[machines.one]\nmemory_mib = 128\n";
    project.write("patient.toml", machine);
    // The limit must not cover the first boot, which builds the snapshot.
    project.run("pytest -k debugged", 1);
    project.write(
        "patient.toml",
        &format!("script.timeout = '15s'\n{machine}"),
    );
    let mut terminal = project.at_terminal(&["pytest", "--pdb", "-k", "debugged"]);
    assert_has(&terminal.see("(Pdb) "), &["report: file://"]);
    terminal.wait_until_blocked();
    terminal.type_in("\x03");
    terminal.see("(Pdb) ");
    terminal.type_in("p node.succeed('sleep 16; cat /tmp/state').upper()\n");
    assert_has(&terminal.see("(Pdb) "), &["KEPT"]);
    terminal.type_in("quit\n");
    terminal.see("1 failed");
    assert_eq!(terminal.end().code, Some(2));
    assert!(!project.has_machine());
    let verdict = project.verdict("latest/failure");
    assert_eq!(verdict["evidence"][0]["code"], "assertion");
}

#[test]
fn ctrl_c_leaves_no_machine() {
    let Some(project) = Project::new(&[PYTEST]) else {
        return;
    };
    let terminal = project.start_waiting(&[], &[]);
    terminal.type_in("\x03");
    assert_eq!(terminal.end().code, Some(2));
    assert!(!project.has_machine());
    project.check_interrupted();
}

#[test]
fn a_killed_pytest_leaves_no_machine_even_if_its_child_survives() {
    let Some(project) = Project::new(&[PYTEST]) else {
        return;
    };
    // `nohup` lets the child outlive the terminal.
    let terminal = project.start_waiting(&["FORK=1", "nohup"], &[]);
    terminal.signal("KILL");
    assert_eq!(terminal.end().code, Some(137));
    project.check_interrupted();
}

#[test]
fn workers_of_xdist_have_their_own_machines() {
    let Some(project) = Project::new(&[PYTEST, "pytest-xdist==3.9.0"]) else {
        return;
    };
    assert_has(&project.run("pytest -n 2 -k meets", 0), &["2 passed"]);
    let text = project.run("pytest -n 2 -k 'failed_command or despite_xfail'", 1);
    assert_has(&text, &["1 failed, 1 error"]);
    assert_eq!(
        linked(&text),
        ["test_error_despite_xfail", "test_failed_command"]
    );
    let terminal = project.start_waiting(&[], &["-n", "2"]);
    terminal.type_in("\x03");
    assert_eq!(terminal.end().code, Some(2));
    project.check_interrupted();
}

#[test]
fn a_workload_runs_in_a_test_and_replays_without_it() {
    let Some(project) = Project::new(&[PYTEST]) else {
        return;
    };
    let topology = crate::workloads::for_stand_in(crate::workloads::TOPOLOGY);
    project.write("workload.toml", &topology);
    let client = |bug| project.write("client.py", &crate::workloads::CLIENT.replace("BUG", bug));
    client("pass");
    let text = project.run("pytest -k 'test_workload or omitted'", 1);
    assert_has(&text, &["1 passed", "1 error", "[workload-not-run]"]);
    client("values.clear()");
    let text = project.run("pytest -k test_workload", 1);
    assert_has(&text, &["SafetyViolation", "1 failed"]);
    assert_has(
        &project.run("../venv/bin/mvm-ci replay", 1),
        &["the failure recurred"],
    );
}
