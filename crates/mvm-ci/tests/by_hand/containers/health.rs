//! Health checks, the flush of the first start, and machines that are too small.

use super::{Project, assert_has, compose::project};

/// `db` appends a line after its last flush, and `migrate` needs that line.
const UNFLUSHED_SET_UP: &str = "
services:
  db:
    image: archive:image.tar
    command: sh -c 'test -e /rules || { touch /rules; sync; echo allow >>/rules; }; exec httpd -f'
    healthcheck: { test: wget -O - 127.0.0.1/rules, interval: 200ms }
  migrate:
    image: archive:image.tar
    command: sh -c 'test $$(wget -qO- db/rules)'
    depends_on: { db: { condition: service_healthy } }
    x-mvm-ci: { one_shot: true }
";

const CLIENT: &str = "import json, sys, uuid
for line in sys.stdin:
    print(json.dumps({'type': 'ok', 'value': str(uuid.uuid4()) if 'generate' in line else None}))";

/// Runs a test that must fail. On a host that is saturated, its verdict may be unknown.
#[track_caller]
fn assert_fails(project: &Project, arguments: &[&str], parts: &[&str]) {
    let output = project.command(arguments).output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    let code = if said.contains("may only be slow") {
        3
    } else {
        1
    };
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    assert_has(&said, parts);
}

#[test]
fn the_first_start_is_flushed() {
    project(UNFLUSHED_SET_UP).check(&["test", "."], 0);
}

#[test]
fn dependents_do_not_meet_a_temporary_server() {
    let project = project(
        "
services:
  db:
    image: archive:image.tar
    command: sh -c 'test -e /rules || { sleep 3; touch /rules; }; exec httpd -f'
    expose: [80]
    healthcheck: { test: 'true', interval: 200ms }
  migrate:
    image: archive:image.tar
    command: wget -O - db/rules
    depends_on: { db: { condition: service_healthy } }
    x-mvm-ci: { once: true }
",
    );
    project.check(&["test", "."], 0);
}

#[test]
fn without_the_flush_the_hint_names_the_service_that_lost_data() {
    // On virtual time, a busy host delays neither the cut nor the count of dirty pages.
    let arguments = ["test", ".", "--no-flush", "--deterministic"];
    let said = project(UNFLUSHED_SET_UP).check(&arguments, 1);
    assert_has(
        &said,
        &[
            "KiB of the guest's dirty pages are lost",
            "hint: db may have lost",
        ],
    );
    assert!(!said.contains("once: true"), "{said}");
}

#[test]
fn checks_continue_through_faults() {
    let project = project(
        "services: { app: { image: archive:image.tar, command: sleep 1000000,
           healthcheck: { test: touch /dev/checked, interval: 200ms } } }",
    );
    let script = "def wait_for_checks():
    for _ in range(2):
        app.wait_until_succeeds('rm /dev/checked')
wait_for_checks()
app.restart_service('main')
wait_for_checks()
app.hang()
app.power_loss()
app.start()
wait_for_checks()
";
    project.write("test.py", script);
    assert_has(
        &project.check(&["test", "."], 0),
        &["are lost (not counted)"],
    );
}

#[test]
fn a_service_that_breaks_after_its_first_check_fails() {
    let project = project(
        "services: { app: { image: archive:image.tar, command: sleep 1000000,
           healthcheck: { test: test ! -e /dev/checked && touch /dev/checked, interval: 1s } } }",
    );
    assert_fails(
        &project,
        &["test", "."],
        &["app has become unhealthy", "healthy again"],
    );
}

#[test]
fn a_service_that_prepares_others_may_exit_after_it_was_healthy() {
    let project = project(
        "services:
  setup:
    image: archive:image.tar
    command: sh -c 'until wget -O - web/store/seed; do sleep 1; done'
    healthcheck: { test: 'true', interval: 200ms }
  web: { image: archive:image.tar, command: httpd -f, depends_on: { setup: { condition: service_healthy } } }",
    );
    project.check(&["test", "."], 0);
}

#[test]
fn a_refused_allocation_is_unknown_even_without_a_message() {
    let project = project(
        "services: { app: { image: archive:image.tar, command: sh -c 'busybox dd bs=1G count=1 2>&-' } }",
    );
    assert_has(
        &project.check(&["test", "."], 3),
        &["256 MiB", "--memory-mib"],
    );
}

#[test]
fn a_service_that_fails_because_another_lacked_memory_is_unknown() {
    let project = project(
        "services:
  db:
    image: archive:image.tar
    command: sh -c 'busybox dd bs=1G count=1 && httpd; touch /tried; exec sleep 3600'
    healthcheck: { test: test -e /tried, interval: 200ms }
  migrate:
    image: archive:image.tar
    command: wget -O - db/store/seed
    depends_on: { db: { condition: service_healthy } }",
    );
    assert_has(
        &project.check(&["test", "."], 3),
        &["db ran out of memory", "--memory-mib"],
    );
}

#[test]
fn a_workload_needs_healthy_services_after_its_faults() {
    let project = project("");
    // The check is slow, so that the checkpoint meets it. It fails after a restart, and after a
    // check that was killed.
    project.write(
        "compose.yaml",
        "services:
  web:
    image: archive:image.tar
    command: sh -c 'test -e /used && touch /broken; touch /used; exec httpd -f'
    healthcheck: { test: mkdir /dev/check && sleep 1 && rmdir /dev/check && test ! -e /broken, interval: 1ms }
x-mvm-ci:
  memory_mib: 256
  verdict: { allow: { nothing-tested: [connections] } }
  workload: { kind: unique-ids, program: [python3, client.py], port: 80, clients: 1, time: 2s }
  faults: { recovery: 10s }",
    );
    project.write("client.py", CLIENT);
    assert_has(
        &project.check(&["test", ".", "--faults", "none"], 0),
        &["health checks"],
    );
    assert_fails(
        &project,
        &["test", ".", "--faults", "crash"],
        &["restored from a checkpoint", "not healthy after the faults"],
    );
}

#[test]
fn a_restart_policy_hides_no_exit_from_a_workload() {
    let project = project("");
    project.write("client.py", CLIENT);
    project.write(
        "compose.yaml",
        "services:
  web: { image: archive:image.tar, command: httpd -f, restart: always }
  worker: { image: archive:image.tar, command: sh -c 'sleep 1; printf oops; exit 7', restart: always }
x-mvm-ci:
  memory_mib: 256
  verdict: { allow: { nothing-tested: [connections] } }
  workload: { kind: unique-ids, program: [python3, client.py], port: 80, servers: [web], clients: 1, exits: failure }",
    );
    let said = project.check(&["test", ".", "--faults=none", "--time=30s"], 1);
    assert_has(&said, &["exit code 7", "oops"]);
    project.check(
        &[
            "test",
            ".",
            "--without=worker",
            "--faults=kill",
            "--time=2s",
        ],
        0,
    );
}

#[test]
fn a_check_may_leave_a_child_in_the_background() {
    // It passes once a child has outlived its check.
    let project = project(
        "services: { app: { image: archive:image.tar, command: sleep 1000000, healthcheck: {
           test: '(sleep 2; touch /dev/child; sleep 1000) & test -e /dev/child', interval: 1s } } }",
    );
    project.check(&["test", "."], 0);
}

#[test]
fn a_check_that_times_out_without_processor_time_is_unknown() {
    let project = project(
        "services: { app: { image: archive:image.tar, command: sleep 1000000, healthcheck: {
           test: 'while :; do :; done',
           timeout: 1s, interval: 27s, retries: 1 } } }",
    );
    assert_has(&project.check(&["test", "."], 3), &["lacked CPU time"]);
}

#[test]
fn a_check_of_a_damaged_member_is_excused() {
    let project = project("");
    project.write("client.py", CLIENT);
    // The check fails after any restart.
    project.write(
        "compose.yaml",
        "services:
  web:
    image: archive:image.tar
    command: sh -c 'test -e /store/db && touch /broken; seq 9999 >/store/db; sync; exec httpd -f 3>>/store/db'
    healthcheck: { test: test ! -e /broken, interval: 1s }
x-mvm-ci:
  memory_mib: 256
  verdict: { allow: { nothing-tested: [connections] } }
  workload: { kind: unique-ids, program: [python3, client.py], port: 80, clients: 1, time: 2s }",
    );
    let said = project.check(&["test", ".", "--faults", "corrupt"], 0);
    assert_has(&said, &["corrupt", "health checks"]);
}

#[test]
fn a_service_that_fills_its_disk_is_unknown() {
    let project = project(
        "services: { app: { image: archive:image.tar, command: busybox dd if=/dev/zero of=/full bs=1M, x-mvm-ci: { data_disk_mib: 64 } } }",
    );
    assert_has(&project.check(&["test", "."], 3), &["raise data_disk_mib"]);
}

#[test]
fn a_restart_policy_hides_no_crash() {
    let project = project(
        "services: { app: { image: archive:image.tar, restart: always,
           command: sh -c 'mkdir /once && exit 139; exec httpd -f' } }",
    );
    assert_has(&project.check(&["test", "."], 1), &["SIGSEGV", "[crash]"]);
}

#[test]
fn a_service_that_restarted_or_listens_on_loopback_is_named() {
    let project = project(
        "services: { app: { image: archive:image.tar, restart: always, expose: [80, 81],
           command: sh -c 'mkdir /once && exit 3; httpd -p 81; exec httpd -f -p 127.0.0.1:80' } }",
    );
    let said = project.check(&["test", "."], 0);
    assert_has(
        &said,
        &[
            "app exited by itself 1 time (exit code 3)",
            "port 80 open only on loopback",
        ],
    );
    assert!(!said.contains("port 81 open"), "{said}");
}
