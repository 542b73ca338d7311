//! `mvm-ci debug`, with piped input and at a terminal.

use std::{fs, process::Command};

use super::{
    MVM_CI, Ran, Test,
    workloads::{CLIENT, TOPOLOGY},
};
use crate::pty::Pty;

const SCRIPT: &str = r#"
import os, time
n1.succeed("echo one > /tmp/a")
time.sleep(1)
with n1.pause():
    time.sleep(1)
time.sleep(1)
n1.succeed("echo two > /tmp/a")
time.sleep(1)
if os.path.exists("block"):
    os.read(os.pipe()[0], 1)
n1.succeed("grep one /tmp/a")
"#;

fn failed_run() -> Test {
    let test = Test::new(&[("topology.toml", "[machines.n1]\n"), ("test.py", SCRIPT)]);
    test.expect("test . --deterministic --seed 1", 1, "grep one");
    test
}

/// Pipes the first string of each pair to the prompt, which must print the second. The prompt must
/// leave no files. Returns all output.
#[track_caller]
fn check(test: &Test, dialogue: &[(&str, &str)]) -> String {
    let lines = dialogue.iter().map(|(line, _)| format!("{line}\n"));
    let input = "import sys; sys.stderr = sys.stdout\n".to_owned() + &String::from_iter(lines);
    test.write("input", &input);
    let runs = || {
        fs::read_dir(test.path().join("mvm-ci-runs"))
            .unwrap()
            .count()
    };
    let runs_before = runs();
    let temporary = tempfile::tempdir().unwrap();
    let mut command = test.command("debug");
    command.env("TMPDIR", temporary.path());
    command.env("XDG_STATE_HOME", test.path());
    command.stdin(fs::File::open(test.path().join("input")).unwrap());
    let said = Ran::of(&mut command).expect(0, "Machines: n1").said;
    let mut outputs = said.split(">>> ").skip(2);
    for (line, expected) in dialogue {
        let output = outputs.next().expect(&said);
        assert!(output.contains(expected), "{line}: {output}\nin {said}");
    }
    assert_eq!(fs::read_dir(temporary.path()).unwrap().count(), 0);
    assert_eq!(runs(), runs_before);
    said
}

#[test]
fn a_move_discards_what_the_prompt_did() {
    let read = "n1.succeed('cat /tmp/a')";
    check(
        &failed_run(),
        &[
            ("goto(events('echo two')[0])", "exact so far"),
            (read, r"'two\n'"),
            ("n1.succeed('echo mine > /tmp/a')", "''"),
            (read, r"'mine\n'"),
            ("(old := n1.pause())", "pause"),
            ("goto('end')", "the end (failed), exact"),
            ("old.revert()", "from before the last move"),
            (read, r"'two\n'"),
            // The lab asks the guests about their memory between the failure and the end.
            ("step(-3)", "exact so far"),
            (read, r"'one\n'"),
            // The script would write again after a second.
            ("n1.succeed('sleep 2; cat /tmp/a')", r"'one\n'"),
            ("step(-1)", "paused"),
            (read, "it is paused"),
            ("goto(99)", "is not within the run"),
            ("n1.wait_for_qmp_event(lambda _: 0, 0.1)", "no such event"),
            ("now() > 0", "True"),
            ("goto('failure'); now() > 4", "True"),
        ],
    );
}

#[test]
fn bisect_finds_the_write_and_a_changed_test_is_reported() {
    let test = failed_run();
    check(
        &test,
        &[
            ("at = bisect(n1, '! grep two /tmp/a')", "begins to fail"),
            ("0 <= events('echo two')[0].time - at < 0.1", "True"),
            ("bisect(n1, 'true', 1.5, 1.9)", "it is paused"),
            ("now() == at", "True"),
        ],
    );
    test.write("test.py", &SCRIPT.replace("echo one", "echo three"));
    let said = check(&test, &[("goto(1); n1.succeed('cat /tmp/a')", "one")]);
    assert!(!said.contains("NOT EXACT"), "{said}");
    test.write("typed", "goto(1)\n");
    let typed = fs::File::open(test.path().join("typed")).unwrap();
    let said = Ran::of(test.command("debug --test .").stdin(typed)).said;
    assert!(
        said.contains("NOT EXACT: the file test.py differs"),
        "{said}"
    );
    assert!(said.contains("the replay is NOT EXACT"), "{said}");
}

#[test]
fn an_episode_of_a_hunt_stops_within_its_faults() {
    let topology = TOPOLOGY.replace("machines.one", "machines.n1");
    let test = Test::new(&[("topology.toml", &topology), ("client.sh", CLIENT)]);
    test.expect(
        "test . --deterministic --seed 1 --for 5m --jobs 1",
        1,
        "process ",
    );
    let said = check(
        &test,
        &[
            ("goto(events('web ended')[0])", "exact so far"),
            ("n1.execute('sleep 3; pidof httpd')", "(1, '')"),
            ("goto('end')", "the end (failed), exact"),
            ("goto(operations(' ok ')[-1])", "n1: process "),
            ("goto(events('inject faults')[0])", "exact so far"),
            ("n1.execute('sleep 3; pidof httpd')", "(0, "),
            ("n1.crash().revert() or n1.is_up()", "True"),
            (
                "goto(events('web started')[1].time - 0.0001)",
                "exact so far",
            ),
            ("n1.crash()", "changing it at this time"),
        ],
    );
    assert!(!said.contains("the workload ended before"), "{said}");
}

#[test]
fn ctrl_c_keeps_the_copy_that_a_shell_has_changed() {
    let test = failed_run();
    test.write("block", "");
    let mut base = Command::new("setsid");
    base.current_dir(test.path())
        .env("XDG_STATE_HOME", test.path());
    let mut pty = Pty::start(base, &[MVM_CI, "debug"]);
    pty.see(">>> ");
    pty.type_in("goto(1); n1.shell_interact()\n");
    pty.see("# ");
    pty.type_in("echo $((6 * 7)) > /tmp/a; exit\n");
    for (line, sign) in [
        ("goto('end')\n", "going to"),
        ("n1.succeed('echo is $((1 + 1)) >&2; sleep 999')\n", "is 2"),
    ] {
        pty.see(">>> ");
        pty.type_in(line);
        pty.see(sign);
        pty.type_in("\x03");
        pty.see("KeyboardInterrupt");
    }
    pty.see(">>> ");
    pty.type_in("now(), n1.succeed('cat /tmp/a')\n");
    pty.see(r"(1.0, '42\n')");
    pty.type_in("exit()\n");
    assert_eq!(pty.end().code, Some(0));
}

#[test]
fn a_breakpoint_needs_a_terminal_and_pauses_the_time_limit() {
    let topology = "script.timeout = \"3s\"\n[machines.n1]\n";
    let script = "x = 6\nbreakpoint()\nassert False, f'x is {x}'\n";
    let test = Test::new(&[("topology.toml", topology), ("test.py", script)]);
    test.expect("test .", 3, "breakpoint() needs a terminal");
    let mut base = Command::new("setsid");
    base.current_dir(test.path());
    let mut pty = Pty::start(base, &[MVM_CI, "test", "."]);
    pty.see("(Pdb) ");
    pty.type_in("import time; time.sleep(3); x *= 7\nc\n");
    pty.see("x is 42");
    assert_eq!(pty.end().code, Some(1));
}

#[test]
fn a_failed_run_has_buffered_lines_and_collected_files() {
    let topology = r#"[machines.n1]
collect = ["/tmp/a b*", "/missing"]
services.fixed.command = ["./fixed"]
services.linked.command = ["./linked"]
services.wrapped.command = ["sh", "-c", "fixed; true"]
services.piped.command = ["sh", "-c", "linked 2>&1 | cat >/tmp/data"]
services.silent.command = ["sleep", "999"]
"#;
    let script = r#"n1.succeed("mkdir '/tmp/a bc'; cd /tmp/a?bc; echo 1 >f; ln -s / link; sleep 1")
n1.stop_job("wrapped")
for name in "fixed", "linked", "silent":
    n1.kill(name)
n1.succeed("sleep 1; cat /tmp/data >>'/tmp/a bc/f'")
n1.pause()
assert False
"#;
    let source = "#include <stdio.h>\n#include <unistd.h>\n\
                  int main() { printf(\"terminal: %d\\n\", isatty(1)); pause(); }";
    let test = Test::new(&[
        ("topology.toml", topology),
        ("test.py", script),
        ("a.c", source),
    ]);
    let mut build = Command::new("sh");
    build.args(["-c", "cc a.c -o linked && cc -static a.c -o fixed"]);
    Ran::of(build.current_dir(test.path())).expect(0, "");
    let ran = test.expect(
        "test . --deterministic",
        1,
        "silent was killed with an empty log",
    );
    let folder = test.path().join(ran.expect(1, "/missing").folder());
    let read = |name| fs::read_to_string(folder.join(name)).unwrap();
    assert_eq!(
        ["n1-fixed.log", "n1-linked.log", "n1-wrapped.log"].map(read),
        ["terminal: 0 [buffered]\n"; 3]
    );
    assert_eq!(read("collected/n1/tmp/a bc/f"), "1\n");
    assert!(!folder.join("collected/n1/tmp/a bc/link").exists());
}

#[test]
fn other_directories_are_refused() {
    let test = Test::new(&[("events.jsonl", "")]);
    test.expect("debug .", 2, "the run was not deterministic");
    test.expect("debug missing", 2, "it is not a run directory");
}
