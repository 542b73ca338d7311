//! Volumes and bind mounts that several services share.

use std::fs;

use serde_json::json;

use super::{Project, assert_has, shell};

/// The probe makes the system calls for which BusyBox has no command.
fn project(compose: &str) -> Project {
    let project = Project::new(&json!({ "Env": ["PATH=/bin:/.mvm/tools"] }));
    project.write(
        "compose.yaml",
        &format!("x-mvm-ci:\n  memory_mib: 256\n{compose}"),
    );
    project.write("probe.c", include_str!("volumes.c"));
    shell(project.path(), "cc -static -o probe probe.c");
    project.write("sockets.c", include_str!("sockets.c"));
    shell(project.path(), "cc -static -o sockets sockets.c");
    project
}

#[test]
fn shared_files_have_owners_locks_and_mappings() {
    let project = project(
        "services:
  a: { image: image.tar, command: sleep 1000000, volumes: ['v:/v', './host:/host', './sockets:/bin/sockets:ro', './probe:/bin/probe:ro'] }
  b: { image: image.tar, command: sleep 1000000, user: app, volumes: ['v:/store', 'v:/ro:ro', './sockets:/bin/sockets:ro', './host/file:/file', './probe:/bin/probe:ro'] }
  c: { image: image.tar, command: sleep 1000000, volumes: ['v:/v'] }
volumes: { v: {} }",
    );
    project.write("host/file", "host\n");
    project.write("test.py", include_str!("volumes.py"));
    let said = project.check(&["test", "."], 3);
    assert_has(
        &said,
        &[
            "all steps are done",
            "c watches \"/v/watched\"",
            "both locked the directory \"/v/watched\"",
            "a used the socket or pipe \"/v/datagram\"",
            "b used the socket or pipe \"/ro/socket\"",
            "c used the socket or pipe \"/v/pipe\"",
        ],
    );
    assert_eq!(
        fs::read(project.path().join("host/file")).unwrap(),
        b"host\n"
    );
}

#[test]
fn watches_and_locks_that_have_ended_make_a_failure_unknown() {
    let project = project(
        "services:
  a: &a { image: image.tar, command: sleep 1000000, volumes: ['v:/v', './probe:/bin/probe:ro'] }
  b: *a
volumes: { v: {} }",
    );
    let script = "start_all()
a.succeed('probe watch-briefly /v && probe lock-briefly /v')
b.succeed('probe lock-briefly /v && touch /v/f')
a.crash()
assert False";
    project.write("test.py", script);
    let said = project.check(&["test", "."], 3);
    assert_has(&said, &["a watches ", "both locked the directory"]);
    // A listing is no lock, and the way to a watch is not watched.
    let harmless = script.replace("probe lock-briefly", "ls").replace(
        "probe watch-briefly /v",
        "mkdir /v/d && probe watch-briefly /v/d",
    );
    project.write("test.py", &harmless);
    project.check(&["test", "."], 1);
}

#[test]
fn a_checkpoint_keeps_shared_files_open_and_locked() {
    let project = project(
        "  workload: { kind: unique-ids, program: [python3, client.py], port: 80, clients: 1, time: 1s }
  faults: { kinds: [] }
  verdict: { allow: { nothing-tested: [connections] } }
services:
  n:
    image: image.tar
    scale: 2
    command: sh -c 'if mkdir /v/first; then sockets serve /v/s & fi; sockets chat /v/s & until rm /chatted; do sleep 0.1; done; httpd; exec probe count /v/n 0'
    volumes: ['v:/v', './probe:/bin/probe:ro', './sockets:/bin/sockets:ro', '/v/inner']
volumes: { v: {} }",
    );
    let client = "import json, sys, uuid
for line in sys.stdin:
    print(json.dumps({'type': 'ok', 'value': str(uuid.uuid4()) if 'generate' in line else None}))";
    project.write("client.py", client);
    let script = "start_all()
n_1.wait_for_file('/counted')
workload.run()
for machine in [n_1, n_2] * 3:
    machine.wait_until_succeeds('rm /counted')
    machine.wait_until_succeeds('rm /chatted')
n_2.succeed('mkdir /v/after-the-checkpoint')
n_1.shutdown()
";
    project.write("test.py", script);
    project.check(&["test", "."], 0);
    assert_has(&project.check(&["test", "."], 0), &["restored"]);
}

#[test]
fn copied_and_served_volumes_survive_a_power_loss_and_replay_exactly() {
    let project = project(
        r#"services:
  init:
    image: image.tar
    command: sh -ec "echo run >> /out/key; cp /out/key /logs/key; chown 70 /own; chmod 700 /own"
    volumes: [./out:/out, own:/own, ./logs:/logs]
  private:
    image: image.tar
    user: app
    command: >
      sh -ec "cmp /key /logs/key; grep '/own ext4' /proc/mounts; echo run >> /own/db; sync;
      cmp /key /own/db; echo up >> /logs/private.log; exec httpd -f"
    volumes: ['./out/key:/key:ro', own:/own, ./logs:/logs]
    depends_on: { init: { condition: service_completed_successfully } }
  n:
    image: image.tar
    scale: 2
    command: sh -ec "probe count /data/n 20; if mkdir /data/first; then sockets serve /data/s & fi; sockets refused /data/s || sockets echo /data/s 2; exec httpd -f"
    volumes: [./data:/data, './sockets:/bin/sockets:ro', './probe:/bin/probe:ro']
volumes: { own: {} }"#,
    );
    let said = project.check(&["test", ".", "--deterministic"], 0);
    assert_has(
        &said,
        &["the power loss is not covered for n-1, n-2, whose data"],
    );
    assert!(!project.path().join("data").exists());
    let (_, folder) = said.trim_end().rsplit_once("run folder: ").unwrap();
    let folder = folder.lines().next().unwrap();
    assert_has(
        &project.check(&["replay", folder], 0),
        &["the replay is exact"],
    );
}

#[test]
fn no_verdict_follows_a_conflict_over_a_copy() {
    let compose = |once| {
        format!(
            "services:
  init: {{ image: image.tar, command: rm -rf /v/lock, volumes: [./v:/v], x-mvm-ci: {{ once: {once} }} }}
  db:
    image: image.tar
    command: sh -ec 'mkdir /v/lock; exec httpd -f'
    volumes: [./v:/v]
    depends_on: {{ init: {{ condition: service_completed_successfully }} }}"
        )
    };
    let said = project(&compose(false)).check(&["test", "."], 3);
    assert_has(&said, &["init ran again", "once: true"]);
    project(&compose(true)).check(&["test", "."], 1);
}

#[test]
fn no_verdict_follows_a_conflict_over_a_page() {
    let project = project(
        "services:
  a: { image: image.tar, command: sh -c 'httpd; probe store /v/n', volumes: ['./v:/v', './probe:/bin/probe:ro'] }
  b: { image: image.tar, command: sh -c 'until rm /v/stored; do sleep 0.1; done; echo >>/v/n; httpd -f', volumes: ['./v:/v'] }",
    );
    let said = project.check(&["test", "."], 3);
    assert_has(&said, &["through a mapping", "[volume-limit]"]);
}
