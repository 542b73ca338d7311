//! Scripts that start threads and processes on the host.

use std::path::Path;

use mvm_verdict::Verdict;

use super::{run_text, run_texts};

#[test]
fn programs_and_threads_of_a_script_do_not_outlive_it() {
    // With this time limit a script that hangs at exit fails for another reason.
    let result = run_texts(
        "left-behind",
        "[machines.one]\nmemory_mib = 128\n[script]\ntimeout = \"300s\"\n",
        r#"
import subprocess, sys, threading
one.start()
print("program", subprocess.Popen(["sleep", "1000"]).pid)
os.system("sleep 1000 &")
subprocess.run(["echo", "by a program"], stdout=sys.stdout, check=True)
if os.fork() == 0:
    print("by a fork")
    try:
        one.succeed("true")
    except MachineError as error:
        print(error, flush=True)
    os._exit(0)
os.wait()
threading.Thread(target=lambda: one.succeed("sleep 1000")).start()
try:
    one.succeed("echo no leader >&2; exit 1")
except RequestedAssertionFailed as error:
    raise RuntimeError("the cluster does not form") from error
"#,
    );
    let message = result.report.conclusion.message().unwrap();
    let causes = [
        "stderr: no leader",
        "direct cause",
        "RuntimeError: the cluster does not form",
    ];
    let mut rest = message.as_str();
    for expected in causes {
        let found = rest.split_once(expected);
        rest = found
            .unwrap_or_else(|| panic!("no {expected:?} in {message}"))
            .1;
    }
    let lines = result.lines();
    for expected in ["by a program", "by a fork"] {
        assert!(lines.contains(&expected), "{expected:?} in {lines:#?}");
    }
    assert!(
        lines
            .iter()
            .any(|line| line.contains("use threads instead")),
        "{lines:#?}"
    );
    let program = lines.iter().find_map(|line| line.strip_prefix("program "));
    let process = Path::new("/proc").join(program.unwrap());
    // Its new parent may not have reaped it yet.
    let status = std::fs::read_to_string(process.join("status")).unwrap_or_default();
    assert!(
        status.is_empty() || status.contains("Z (zombie)"),
        "{status}"
    );
}

#[test]
fn threads_that_say_and_hear_much_do_not_block_each_other() {
    let result = run_texts(
        "talkative",
        "[machines.one]\nmemory_mib = 128\n[script]\ntimeout = \"300s\"\n",
        r#"
import threading

def talk():
    for _ in range(3):
        text = one.succeed("head -c 400000 /dev/zero | tr '\\0' x")
        log.log_serial(text, "one")

threads = [threading.Thread(target=talk) for _ in range(4)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
"#,
    );
    let report = result.report;
    assert_eq!(report.verdict(), Verdict::Passed, "{}", report.conclusion);
}

#[test]
fn an_error_of_a_thread_is_told_with_the_lines_of_the_script() {
    let result = run_text(
        "threads",
        "import threading\nwatch = threading.Thread(target=lambda: one.succeed('exit 3'), name='watch')\nwatch.start()\nwatch.join()\n",
    );
    assert_eq!(result.report.verdict(), Verdict::Passed);
    let warnings = result.warnings();
    let [warning] = &warnings[..] else {
        panic!("{warnings:?}");
    };
    assert!(
        warning.contains("watch ended with an error")
            && warning.contains("threads.py\", line 2")
            && warning.contains("ended with exit code 3")
            && warning.matches("File \"").count() == 1,
        "{warning}"
    );
}
