//! Compose files as tests.

use serde_json::json;

use super::{Project, assert_has};

const SMALL: &str = "x-mvm-ci: { memory_mib: 256 }\n";

pub(super) fn project(services: &str) -> Project {
    let project = Project::new(&json!({}));
    project.write("compose.yaml", &format!("{SMALL}{services}"));
    project
}

#[test]
fn services_start_in_order_and_again_after_a_power_loss() {
    let project = project(
        r#"
services:
  db:
    image: archive:image.tar
    container_name: storage
    user: app
    read_only: true
    command: sh -c "sleep 2; test ! -w /etc && exec httpd -f -p 80 -h /store"
    volumes: [data:/store, ./site:/store/site:ro]
    post_start: [{ command: sh -c "test ! -e /store/hook && touch /store/hook && sync" }]
    networks: { back: { aliases: [primary], ipv4_address: 10.9.0.50 } }
    healthcheck: { test: wget -q -O - http://127.0.0.1/seed, interval: 1s }
  migrate:
    image: archive:image.tar
    tty: true
    command: sh -ec "test -t 0; test ! -e /tmp/shared; cat /deep/page /deep/inner/file; wget -O - http://primary/site/page; nslookup -type=a storage; ip -4 addr show eth0; echo $${WORD}"
    environment: { WORD: "${WORD:?}" }
    volumes: [./site:/deep:ro, /deep/inner]
    networks: [back]
    depends_on: { db: { condition: service_healthy } }
  web:
    image: archive:image.tar
    init: true
    restart: on-failure
    hostname: web
    domainname: example.org
    command: sh -c "test -e /tried || { touch /tried; exit 1; }; test $$(hostname -f) = web.example.org && exec httpd -f -p 8080"
    depends_on: { migrate: { condition: service_completed_successfully } }
  debug:
    image: archive:missing.tar
    profiles: [debug]
volumes: { data: {} }
networks: { back: { ipam: { config: [{ subnet: 10.9.0.0/24 }] } } }
"#,
    );
    project.write(".env", "WORD=interpolated\n");
    project.write("site/page", "from the host\n");
    let output = project.check(&["test", "."], 0);
    for line in [
        "db is healthy",
        "migrate exited with 0",
        "web has no health check, and listens on port 8080",
    ] {
        assert_eq!(output.matches(line).count(), 2, "{line}: {output}");
    }
    let run = project.path().join("mvm-ci-runs/latest/run");
    let log = std::fs::read_to_string(run.join("migrate-main.log")).unwrap();
    assert_has(
        &log,
        &[
            "from the host",
            "Address: 10.9.0.50",
            "inet 10.9.0.2/24",
            "interpolated",
        ],
    );
}

#[test]
fn an_entrypoint_that_exits_at_once_fails_with_its_last_output() {
    let project = project(
        "services: { app: { image: archive:image.tar, command: [sh, -c, 'echo no $$((1 + 1)) words >&2; exit 3'] } }",
    );
    assert_has(
        &project.check(&["test", "compose.yaml"], 1),
        &["exit code 3", "no 2 words"],
    );
    project.write(
        "other.yaml",
        "services: { app: { command: [no-such-program] } }",
    );
    let output = project.check(&["test", "-f", "compose.yaml", "-f", "other.yaml"], 1);
    assert_has(&output, &["exit code 127", "the image has no such program"]);
}

#[test]
fn a_service_that_does_not_survive_the_power_loss_fails() {
    let command =
        "test ! -e /lock || { echo stale lock; exit 1; }; touch /lock; sync; exec httpd -f -p 80";
    let project = project(&format!(
        "services: {{ app: {{ image: archive:image.tar, command: [sh, -c, '{command}'] }} }}"
    ));
    assert_has(
        &project.check(&["test", "."], 1),
        &[
            "listens on port 80",
            "start the services again",
            "stale lock",
        ],
    );
}

#[test]
fn a_service_that_never_gets_healthy_fails() {
    let check = "healthcheck: { test: 'echo not yet; exit 1', interval: 1s }";
    let project = project(&format!(
        "services: {{ app: {{ image: archive:image.tar, command: sleep 1000000, {check} }} }}"
    ));
    let output = project.command(&["test", "."]).output().unwrap();
    // On a host that is saturated, the verdict is unknown.
    assert!(matches!(output.status.code(), Some(1 | 3)), "{output:?}");
    assert_has(
        &String::from_utf8_lossy(&output.stdout),
        &["become healthy", "not yet"],
    );
}

#[test]
fn a_script_beside_the_file_is_its_test() {
    let project = project(
        "services:
  db: { image: archive:image.tar, command: httpd -f -p 80 -h /store, healthcheck: { test: wget -O - http://127.0.0.1/seed, interval: 1s } }
  app: { image: archive:image.tar, command: sleep 1000000, depends_on: { db: { condition: service_healthy } } }",
    );
    project.write("test.py", "print('got', app.succeed('wget -q -O - http://db/seed'))\nraise SystemExit('the script ran')\n");
    assert_has(
        &project.check(&["test", "compose.yaml"], 1),
        &["got from the image", "the script ran"],
    );
}

#[test]
fn a_service_that_is_not_built_is_not_pulled() {
    let project = project("services:\n  app:\n    build: .\n");
    assert_has(
        &project.check(&["test", "."], 4),
        &["compose.yaml:4", "docker compose build"],
    );
}

#[test]
fn a_server_that_exits_with_0_does_not_pass() {
    let project = project("services: { app: { image: archive:image.tar, command: httpd -p 80 } }");
    assert_has(&project.check(&["test", "."], 3), &["no server was tested"]);
    project.write(
        "compose.override.yaml",
        "services: { app: { ports: [80] } }",
    );
    assert_has(
        &project.check(&["test", "."], 1),
        &["must stay in the foreground"],
    );
}

#[test]
fn the_name_of_replicas_has_all_their_addresses() {
    let project = project(
        "services: { web: { image: archive:image.tar, command: httpd -f -p 80, scale: 2 } }",
    );
    let script = "start_all()
web_2.wait_for_open_port(80)
web_1.fail('grep \" web$\" /etc/hosts')
assert web_1.wait_until_succeeds('nslookup -type=a web').count('Address: 192.168.1.') == 2
web_1.succeed('nc web 80 </dev/null')
";
    project.write("test.py", script);
    project.check(&["test", "."], 0);
}

#[test]
fn a_replay_asks_for_the_digest_and_the_client_of_its_run() {
    let project = project("services: { app: { image: archive:image.tar } }");
    let record = json!({
        "version": 2, "test": project.path(), "selection": { "client": "etcd" },
        "seed": 1, "kind": "register", "clients": 2, "time_ms": 1000, "faults": [],
    });
    let (image, digest) = (
        format!("archive:{}/image.tar", project.path().display()),
        format!("sha256:{}", "1".repeat(64)),
    );
    project.write("run/workload.json", &record.to_string());
    project.write("run/images.json", &json!({ image: digest }).to_string());
    assert_has(
        &project.check(&["replay", "run"], 4),
        &["does not have", &digest],
    );
}

#[test]
fn a_workload_sees_a_worker_crash_in_a_container() {
    let project = Project::new(&json!({}));
    project.write("compose.yaml",
        "services: { web: { image: archive:image.tar, user: app, command: sh /web.sh, volumes: ['./web.sh:/web.sh:ro'] } }
x-mvm-ci: { workload: { kind: unique-ids, program: [python3, client.py], port: 80, clients: 1 } }",
    );
    let server =
        "test -e /store/used && sh -c 'kill -SEGV $$'; touch /store/used; sync; httpd -f; exit";
    project.write("web.sh", server);
    let client = "import json, sys, uuid
for line in sys.stdin:
    print(json.dumps({'type': 'ok', 'value': str(uuid.uuid4()) if 'generate' in line else None}))";
    project.write("client.py", client);
    let said = project.check(&["test", ".", "--faults", "crash"], 1);
    assert_has(&said, &["process sh on web crashed at "]);
}
