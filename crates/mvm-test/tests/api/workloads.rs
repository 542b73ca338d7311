//! Workloads and scripts, and tests that must not pass without them.

use std::fs;

use mvm_test::{ErrorKind, TestResult, Topology, test_cluster, test_topology};

use crate::{assert_error, assert_panics};

const WEB_SERVER: &str = r#"
machines.web.services.http.command = ["httpd", "-f"]
faults = { kinds = ["kill"], every = "1s" }
verdict.allow.nothing-tested = ["connections"]
[workload]
kind = "register"
program = ["python3", "tests/client.py"]
port = 80
clients = 1
time = "4s"
"#;

pub(crate) fn web_server() -> Topology {
    Topology::from_toml(WEB_SERVER)
}

#[test]
fn a_named_kill_is_injected() {
    test_cluster(web_server(), async |cluster| {
        cluster.run_workload().await?;
        let events = fs::read_to_string(cluster.run_dir().join("events.jsonl"))?;
        assert!(
            events.contains(r#""fault":{"kill":{"machine":"web""#),
            "{events}"
        );
        Ok(())
    });
}

#[test]
fn a_test_can_expect_a_violation() {
    let program = ["python3", "tests/client.py", "--forget"];
    test_cluster(
        web_server().set("workload.program", program),
        async |cluster| {
            let result = cluster.run_workload().await;
            assert_error(result, ErrorKind::SafetyViolation, "not linearizable");
            Ok(())
        },
    );
}

#[test]
fn a_workload_that_shows_nothing_is_no_pass() {
    assert_panics(
        "unknown: the test did not run the topology's workload",
        || {
            test_cluster(web_server(), async |_| Ok(()));
        },
    );
    assert_panics("unknown: ", || {
        test_cluster(
            web_server().set("workload.program", ["./missing"]),
            async |cluster| {
                assert!(cluster.run_workload().await.is_err());
                Ok(())
            },
        );
    });
}

#[test]
fn a_script_runs_on_the_changed_topology() -> TestResult {
    let directory = tempfile::tempdir()?;
    let script = directory.path().join("test.py");
    fs::write(&script, "assert len(machines) == 1\n")?;
    let topology = "verdict.allow.nothing-tested = true\n[machines.node]";
    fs::write(directory.path().join("topology.toml"), topology)?;
    test_topology(directory.path());
    assert_panics("failed: ", || {
        test_topology(Topology::from(directory.path()).set("machines.node.count", 2));
    });
    assert_panics("unknown: the script did not run", || {
        test_topology(web_server().set("script.path", script));
    });
    Ok(())
}
