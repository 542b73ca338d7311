//! The messages and verdicts of scripts that fail.

use mvm_lab_core::event::{Event, StepOutcome};
use mvm_verdict::{Code, Verdict};

use super::{run_text, run_texts};

#[test]
fn a_failed_assertion_shows_the_lines_of_the_script_alone() {
    let result = run_text(
        "fails",
        "def look():\n    one.succeed('echo seen; echo why >&2; exit 3')\n\nwith subtest('a look'):\n    look()\n",
    );
    assert_eq!(result.report.verdict(), Verdict::Failed);
    let message = result.report.conclusion.message().unwrap();
    let lines: Vec<&str> = message.lines().collect();
    assert_eq!(lines[0], "Traceback (most recent call last):");
    let ours = lines.iter().filter(|line| line.contains("File \"")).count();
    assert_eq!(ours, 2, "{message}");
    assert!(message.contains("line 2, in look"), "{message}");
    assert!(
        message.contains("RequestedAssertionFailed: command `echo seen; echo why >&2; exit 3` on one must succeed, and ended with exit code 3"),
        "{message}"
    );
    assert!(
        message.contains("stdout: seen") && message.contains("stderr: why"),
        "{message}"
    );
    let steps = result.steps();
    assert!(
        matches!(steps[..], [("a look", StepOutcome::Failed { .. })]),
        "{steps:?}"
    );
}

#[test]
fn a_wait_that_ends_a_script_is_a_timeout_on_its_machine() {
    for wait in [
        "one.wait_for_open_port(9, timeout=0.2)",
        "one.succeed('sleep 100', timeout=0.2)",
    ] {
        let conclusion = run_text("waits", wait).report.conclusion;
        let evidence = &conclusion.decisive().unwrap().evidence;
        assert_eq!(evidence.code, Code::Timeout, "{conclusion}");
        assert_eq!(evidence.machine.as_deref(), Some("one"));
        assert_eq!(evidence.waited_ms, Some(200));
    }
}

#[test]
fn what_scripts_can_do_wrong_is_told() {
    let result = run_text(
        "wrong",
        r#"
def raises(kind, words, call):
    try:
        call()
    except kind as error:
        assert words in str(error), f"{error} does not say {words!r}"
        return
    raise AssertionError(f"no {kind.__name__}")

raises(NotImplementedError, "screenshot() is not supported", lambda: one.screenshot("x"))
raises(NotImplementedError, "qmp_client is not supported", lambda: one.qmp_client)
raises(NotImplementedError, "send_key() is not supported", lambda: one.send_key("ctrl-alt-delete"))
raises(ValueError, "no machine \"two\"", lambda: network.isolate("two"))
raises(ValueError, "probability 1.5 is out of range", lambda: network.all().loss(1.5))
raises(ValueError, "is not a duration", lambda: one.succeed("true", timeout=-1))
raises(RequestedAssertionFailed, "killed after its timeout", lambda: one.succeed("sleep 1000", timeout=0.5))
raises(RequestedAssertionFailed, "last seen after", lambda: one.wait_until_succeeds("false", timeout=1))
raises(RequestedAssertionFailed, "nothing accepted connections", lambda: one.wait_for_open_port(9, timeout=1))
raises(RequestedAssertionFailed, "did not appear on the console", lambda: one.wait_for_console_text("no such text", timeout=0.2))
raises(RequestedAssertionFailed, "the command timed out", lambda: one.wait_until_succeeds("sleep 1000", timeout=0.5))
raises(RequestedAssertionFailed, "could not see", lambda: one.wait_until_fails("true", timeout=0.5))
raises(RequestedAssertionFailed, "must fail", lambda: one.fail("true"))
raises(RequestedAssertionFailed, "exit code 143", lambda: one.succeed("kill -TERM $$"))
one.succeed(f"cat > /tmp/long <<'END'\n{'a line of a configuration' * 8_000}\nEND")
raises(ValueError, "the command is too long", lambda: one.succeed(": " + "x" * 300_000))
raises(RequestedAssertionFailed, "1 != 2", lambda: t.assertEqual(1, 2))
raises(RequestedAssertionFailed, "timed out", lambda: retry(lambda last: False, timeout=0.1))
def is_formed(nodes):
    return len(nodes) > 3
raises(RequestedAssertionFailed, "is_formed of line 28 last returned False", lambda: wait_for_cluster(is_formed, timeout=0.1))
raises(AttributeError, "fly", lambda: one.fly())
# A program that writes to one that has read enough is not killed.
one.succeed("kill -PIPE $$ && (sleep 0.1; echo more 2>/dev/null || true) | true")
raises(ValueError, "port: invalid value: integer `70000`", lambda: one.wait_for_open_port(70000))
raises(ValueError, "unknown variant `square`", lambda: network.all().delay(1, shape="square"))
raises(ValueError, "JSON", lambda: network.all().loss(float("nan")))
raises(TypeError, "JSON", lambda: one.succeed(b"true"))
raises(RequestedAssertionFailed, "there is no such unit", lambda: one.wait_for_unit("ngnix"))
raises(ValueError, "there is no link", lambda: network.all().rate(1e9))
print("a name with a byte that no text has:", os.fsdecode(b"\xff"))
# A QEMU that the host kills is no machine that was switched off; the next command may have a new one.
os.kill(one.pid, 9)
raises(MachineError, "QEMU ended unexpectedly with signal 9", lambda: one.succeed("true"))
one.succeed("true")
os.kill(one.pid, 9)
raises(MachineError, "QEMU ended unexpectedly with signal 9", lambda: one.wait_for_console_text("no such text", timeout=30))
one.succeed("true")
os.kill(one.pid, 9)
one.wait_for_shutdown(timeout=30)
one.succeed("true")
"#,
    );
    assert_eq!(
        result.report.verdict(),
        Verdict::Passed,
        "{}",
        result.report.conclusion
    );
}

#[test]
fn a_machine_that_does_not_start_is_told_of_though_the_script_goes_on() {
    const PROGRAM: &str = "[machines.one.services.web]\ncommand = [\"/no/such/program\"]\n";
    const OWNER: &str = "[machines.one.files]\n\"/etc/own\" = { text = \"\", owner = \"carol\" }\n";
    for (name, wrong, script, expected) in [
        ("ends-first", PROGRAM, "start_all()\n", "/no/such/program"),
        (
            "never-asked",
            PROGRAM,
            "one.start()\none.crash()\n",
            "/no/such/program",
        ),
        (
            "asked-for-its-end",
            OWNER,
            "start_all()\njoin_all()\n",
            "could not provision machine one: \"set -ex; chown -- carol /etc/own\"",
        ),
        (
            "started-again",
            PROGRAM,
            "one.start()\none.shutdown()\none.start()\n",
            "/no/such/program",
        ),
    ] {
        let topology = format!("[machines.one]\nmemory_mib = 128\n{wrong}");
        let report = run_texts(name, &topology, script).report;
        let message = report.conclusion.message().unwrap_or_default();
        assert!(
            report.verdict() != Verdict::Passed && message.contains(expected),
            "{name}: {:?}: {message}",
            report.verdict()
        );
    }
}

#[test]
fn a_script_does_not_wait_long_for_a_machine_that_did_not_start() {
    const TOPOLOGY: &str = r#"
[machines.one]
memory_mib = 128
[machines.two]
memory_mib = 128
[machines.two.services.web]
command = ["/no/such/program"]
"#;
    for (name, script, verdict) in [
        (
            "waits-for-another",
            "start_all()\none.wait_until_succeeds('ping -c 1 -W 1 three')\n",
            Verdict::Unknown,
        ),
        (
            "expects-it",
            "start_all()\none.succeed('true')\ntry:\n    two.wait_for_unit('web')\nexcept MachineError:\n    pass\n",
            Verdict::Passed,
        ),
        (
            "waits-for-its-console",
            "two.start()\ntry:\n    two.wait_for_console_text('never said', timeout=60)\nexcept MachineError:\n    pass\n",
            Verdict::Passed,
        ),
    ] {
        let result = run_texts(name, TOPOLOGY, script);
        let message = result.report.conclusion.message().unwrap_or_default();
        assert_eq!(result.report.verdict(), verdict, "{name}: {message}");
        let is_warning = |event: &Event| matches!(event, Event::Warning { text } if text.contains("machine two did not start"));
        assert!(result.events.iter().any(is_warning), "{name}");
    }
}

#[test]
fn scripts_that_end_by_themselves_come_to_a_verdict() {
    for (name, text, verdict, words) in [
        ("exit-zero", "raise SystemExit(0)", Verdict::Passed, ""),
        (
            "exit-three",
            "import sys; sys.exit(3)",
            Verdict::Failed,
            "SystemExit: 3",
        ),
        (
            "error",
            "log.error('no good')",
            Verdict::Failed,
            "SystemExit: 1",
        ),
        (
            "gone",
            "os._exit(7)",
            Verdict::Failed,
            "ended Python with exit code 7",
        ),
        (
            "killed",
            "os.kill(os.getpid(), 9)",
            Verdict::Failed,
            "killed by signal 9",
        ),
        (
            "condition",
            "@polling_condition\ndef holds():\n    'it holds'\n    return False\nwith holds:\n    one.start()",
            Verdict::Failed,
            "PollingConditionError: polling condition failed: it holds",
        ),
        (
            "trouble",
            "raise MachineError('no good')",
            Verdict::Unknown,
            "MachineError: no good",
        ),
        (
            "name",
            "one.succeed(undefined)",
            Verdict::Failed,
            "NameError: name 'undefined' is not defined\n  the machines are one",
        ),
    ] {
        let result = run_text(name, text);
        assert_eq!(
            result.report.verdict(),
            verdict,
            "{name}: {}",
            result.report.conclusion
        );
        let message = result.report.conclusion.message().unwrap_or_default();
        assert!(message.contains(words), "{name}: {message}");
    }
}
