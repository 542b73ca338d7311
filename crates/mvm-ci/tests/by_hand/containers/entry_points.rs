//! The same files get the same verdict from `mvm-ci test` and from `mvm_test::test_topology`.

use std::panic::catch_unwind;

use mvm_verdict::Verdict;
use serde_json::json;

use super::{Project, assert_has, shell};

const MACHINE: &str = "machines.one.memory_mib = 128\n";
/// Its client refuses to set up the system, so it is inconclusive.
const WORKLOAD: &str = r#"
[workload]
kind = "register"
program = ["sh", "client.sh"]
port = 80
setup = "1s"
"#;
const CLIENT: &str = r#"while read -r _; do echo '{"type": "fail", "error": "no"}'; done"#;
const START: &str = r#"
echo '{"antithesis_setup": {"status": "complete"}}' >> "$ANTITHESIS_OUTPUT_DIR/sdk.jsonl"
exec sleep 1000000
"#;

/// Checks that both entry points give the verdict, and that a run that does not pass says `words`.
#[track_caller]
fn check(project: &Project, verdict: Verdict, words: &str) {
    let printed = project.check(&["test", "."], verdict.exit_code().into());
    assert_has(&printed, &[words]);
    let path = project.path();
    match catch_unwind(|| mvm_test::test_topology(path)) {
        Ok(()) => assert_eq!(verdict, Verdict::Passed),
        Err(panic) => {
            let message = panic.downcast::<String>().unwrap();
            assert!(message.starts_with(verdict.word()), "{message}");
            assert_has(&message, &[words]);
        }
    }
}

#[test]
fn a_script_that_leaves_something_out_does_not_pass() {
    let project = Project::new(&json!({}));
    project.write("client.sh", CLIENT);
    for (section, script, code) in [
        ("", "", "[nothing-tested]"),
        ("", "def test_a(): one.start()", "[test-not-run]"),
        (WORKLOAD, "", "[workload-not-run]"),
        (
            WORKLOAD,
            "try: workload.run()\nexcept MachineError: pass",
            "[not-ready]",
        ),
        (
            "",
            "one.corrupt_files('/etc/hosts')",
            "[damage-not-applied]",
        ),
    ] {
        project.write("topology.toml", &format!("{MACHINE}{section}"));
        project.write("test.py", script);
        check(&project, Verdict::Unknown, code);
    }
    let allowed = "verdict.allow = { workload-not-run = true, test-not-run = ['test_a'] }";
    project.write("topology.toml", &format!("{MACHINE}{allowed}{WORKLOAD}"));
    project.write("test.py", "def test_a(): pass\none.start()");
    check(&project, Verdict::Passed, "[test-not-run]");
}

#[test]
fn the_test_commands_of_containers_run() {
    let project = super::compose::project(
        "services: { app: { image: archive:image.tar, command: sh /start.sh,
           healthcheck: { test: 'true', interval: 200ms },
           volumes: ['./start.sh:/start.sh:ro', './main:/opt/antithesis/test/v1/main:ro'] } }",
    );
    project.write("start.sh", START);
    project.write("main/parallel_driver_fails", "#!/bin/sh\nexit 1\n");
    shell(project.path(), "chmod +x main/*");
    check(&project, Verdict::Failed, "parallel_driver_fails");
}
