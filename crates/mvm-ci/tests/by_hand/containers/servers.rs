//! The selection of services, and the default servers of a workload.

use serde_json::json;

use super::{Project, assert_has};

const COMPOSE: &str = "
x-mvm-ci:
  verdict: { allow: { nothing-tested: [connections] } }
  workload: { kind: unique-ids, program: [python3, client.py], port: 80, clients: 1, time: 1s }
  faults: { kinds: [], every: 1s }
services:
  db: { image: 'archive:image.tar', command: httpd -f }
";

/// Works only with the expected servers and credentials.
const CLIENT: &str = r#"
import json, socket, sys, time

for line in sys.stdin:
    call, answer = json.loads(line), {"type": "ok", "value": time.time_ns()}
    if call["f"] == "open":
        config = call["value"]
    elif call["f"] == "generate":
        assert [*config["nodes"], config["user"], config["password"], config["database"]] == ["db", "u", "-p", "d"]
        if late := config["addresses"].pop("late:81", None):
            host, port = late.split(":")
            knock = socket.create_connection((host, int(port)))
    else:
        answer = {"type": "fail", "error": "unsupported"}
    print(json.dumps(answer), flush=True)
"#;

fn project(compose: &str) -> Project {
    let project = Project::new(&json!({}));
    project.write("compose.yaml", compose);
    project.write("client.py", CLIENT);
    project
}

#[track_caller]
fn test(project: &Project, flags: &str, code: i32) -> String {
    let line = format!("test . --user u --password=-p --database d --memory-mib 200 {flags}");
    project.check(&Vec::from_iter(line.split_whitespace()), code)
}

#[test]
fn side_services_are_left_out_of_runs_replays_and_hunts() {
    let others = "  web: { image: 'archive:image.tar', command: httpd -f -p 81 }
  init: { image: 'archive:image.tar', command: 'true' }
  logs: { image: 'archive:image.tar', network_mode: host }";
    let project = project(&format!("{COMPOSE}{others}"));
    assert_has(&test(&project, "", 2), &["--without logs"]);
    let remark = ["clients did not use init, web, where nothing listened on port 80"];
    let said = test(&project, "--without logs", 0);
    assert_has(&said, &remark);
    let folder = said
        .lines()
        .find_map(|line| line.strip_prefix("run folder: "));
    assert_has(&project.check(&["replay", folder.unwrap()], 0), &remark);
    assert_has(
        &test(&project, "--without logs --faults stop --for 1s", 0),
        &remark,
    );
}

#[test]
fn a_run_does_not_pass_without_a_server_that_listens_late() {
    let late = "  late: { image: 'archive:image.tar', command: busybox nc -l -p 81 -e httpd -f }";
    let project = project(&(COMPOSE.replace("port: 80", "port: 80, ports: [81]") + late));
    assert_has(
        &test(&project, "--time 5s", 3),
        &["late began to listen on port 80"],
    );
}
