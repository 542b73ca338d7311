//! Each kind of assertion of the Rust and Python SDKs, in the verdicts of runs and hunts.

use std::{env, os::unix::fs::symlink};

use serde_json::{Value, json};

use crate::{Printed, Project};

const RUST: &str = r#"
[machines.one]
environment.MVM_TEST_GUEST = "1"
services.guest.command = "./guest --exact guest::serve"
"#;

/// The catalog directory has links, as in public harnesses, a loop, and a file of Java.
const PYTHON: &str = r#"
image.packages = ["python3-minimal", "libpython3.*-minimal", "libpython3.*-stdlib"]
[machines.one]
environment.PYTHONPATH = "/sdk.zip"
files."/sdk.zip".host = "sdk.zip"
files."/guest.py".host = "guest.py"
files."/opt/antithesis/catalog/app.jar".text = ""
first_start = "cd /opt/antithesis/catalog; ln -s /guest.py; ln -s . loop"
services.guest.command = "python3 /guest.py"
"#;

const WORKLOAD: &str = r#"
[faults]
kinds = []
[workload]
time = "1s"
command = [
  { name = "first_ask", machine = "one", run = "until echo REQUEST | nc 127.0.0.1 80; do sleep 1; done" },
  { name = "singleton_driver_idle", machine = "one", run = ["true"] },
  { name = "finally_idle", machine = "one", run = ["true"] },
]
"#;

/// The name, kind and status of each property after a harmless request.
const TABLE: [[&str; 3]; 10] = [
    ["always", "always", "passed"],
    ["optional", "always_or_unreachable", "passed"],
    ["sometimes", "sometimes", "passed"],
    ["reachable", "reachable", "passed"],
    ["unreachable", "unreachable", "passed"],
    ["missed: always", "always", "unreached"],
    ["missed: optional", "always_or_unreachable", "passed"],
    ["missed: sometimes", "sometimes", "unreached"],
    ["missed: sometimes false", "sometimes", "unreached"],
    ["missed: reachable", "reachable", "unreached"],
];

const HUNT: &str = "mvm-ci test . --for 1s --jobs 1";

#[test]
fn rust_gives_each_verdict() {
    check_verdicts(&with_rust(), RUST, "guest.rs:");
}

#[test]
fn python_gives_each_verdict() {
    let project = Project::new();
    let install = r#"test -d "$SDK" || pip3 install --quiet --retries=1 --timeout=20 --target "$SDK" \
        --require-hashes -r "$ROOT/cli/mvm-ci-core/templates/assertions/requirements.txt""#;
    let sdk = concat!(env!("CARGO_TARGET_TMPDIR"), "/antithesis-0.4.0");
    let output = project.command(install).env("SDK", sdk).output().unwrap();
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr).replace('\n', "; ");
        println!("skipped: the Python SDK cannot be installed: {reason}");
        return;
    }
    project.write("pack.py", include_str!("pack.py"));
    project.write("guest.py", include_str!("guest.py"));
    project.run(&format!("/usr/bin/python3 pack.py '{sdk}'"), 0);
    check_verdicts(&project, PYTHON, "guest.py:").has(".jar files are not scanned");
}

#[test]
fn an_assertion_arrives_before_a_crash_and_a_power_loss() {
    let project = with_rust();
    project.write("topology.toml", RUST);
    let script = "
for name, fault in [('always', one.crash), ('unreachable', one.power_loss)]:
    one.start()
    one.wait_until_succeeds(f'echo {name} | nc 127.0.0.1 80')
    fault()
";
    project.write("test.py", script);
    let ran = project.run("mvm-ci test . --known-failure '*'", 0);
    for name in ["always", "unreachable"] {
        assert_eq!(ran.property(name)["status"], "known_failure");
    }
}

#[test]
fn a_deterministic_violation_replays_exactly() {
    let project = with_rust();
    set_request(&project, RUST, "always");
    let ran = project.run("mvm-ci test . --deterministic", 1);
    assert_eq!(ran.property("always")["status"], "violated");
    let again = project.run("mvm-ci replay", 1);
    again.has("the replay is exact");
    assert_eq!(again.properties(), ran.properties());
}

fn with_rust() -> Project {
    let project = Project::new();
    symlink(env::current_exe().unwrap(), project.0.path().join("guest")).unwrap();
    project
}

/// The directory's name in the machine keeps out the checkpoints of earlier tests.
fn set_request(project: &Project, machine: &str, request: &str) {
    let name = project.0.path().file_name().unwrap().display();
    let workload = WORKLOAD.replace("REQUEST", request);
    project.write(
        "topology.toml",
        &format!("{machine}environment.TEST = '{name}'{workload}"),
    );
}

/// Returns the output of a restored run.
fn check_verdicts(project: &Project, machine: &str, location: &str) -> Printed {
    set_request(project, machine, "harmless");
    let [cold, restored, other] =
        [1, 1, 2].map(|seed| project.run(&format!("mvm-ci test . --seed {seed}"), 0));
    let listed = rows(&cold);
    for row in TABLE {
        assert!(listed.contains(&json!(row)), "{row:?}");
    }
    assert_eq!(rows(&restored), listed);
    assert_eq!(cold.property("reachable")["first_true"]["restored"], false);
    assert_eq!(
        restored.property("reachable")["first_true"]["restored"],
        true
    );
    assert_eq!(random_number(&restored), random_number(&cold));
    assert_ne!(random_number(&restored), random_number(&other));

    project.run(HUNT, 3).has(
        r#"["missed: always","missed: reachable","missed: sometimes","missed: sometimes false"]"#,
    );
    project.run(&format!("{HUNT} --excuse 'missed: *'"), 0);

    for (name, message) in [
        ("always", r#"always "always": false"#),
        ("optional", r#"always or unreachable "optional": false"#),
        ("unreachable", r#"unreachable "unreachable": reached"#),
    ] {
        set_request(project, machine, name);
        for line in ["mvm-ci test .", HUNT] {
            let ran = project.run(line, 1);
            ran.has(&format!("property violated: {message} on one at "))
                .has(&format!(r#"details: {{"request":"{name}"}}"#));
            assert!(
                ran.0
                    .lines()
                    .any(|line| line.contains("location: ") && line.contains(location))
            );
        }
    }
    restored
}

fn rows(ran: &Printed) -> Vec<Value> {
    let row = |property: &Value| json!([property["name"], property["kind"], property["status"]]);
    ran.properties().iter().map(row).collect()
}

fn random_number(ran: &Printed) -> u64 {
    let log = ran.read("commands.log");
    let found = log.lines().find_map(|line| line.split_once("| random "));
    found.unwrap().1.parse().unwrap()
}
