//! Workloads of commands that a topology names.

use crate::Project;

const SERVER: &str = "exec httpd -f -h /etc";

fn project(server: &str, name: &str, command: &str) -> Project {
    let project = Project::new();
    let topology = format!(
        "machines.web = {{ data_disk = true, services.web.command = ['sh', '-c', '{server}'] }}
        machines.client = {{}}
        faults = {{ every = '1s', kinds = ['partition'] }}
        workload.time = '1s'
        workload.command = [{{ name = '{name}', machine = 'client', run = '{command}' }}]"
    );
    project.write("topology.toml", &topology);
    project
}

#[test]
fn faults_of_the_server_cut_the_traffic_of_commands() {
    let project = project(SERVER, "serial_driver_ping", "ping -c 1 -W 1 web");
    project
        .run("mvm-ci test . --time 20s", 1)
        .has(r#""command serial_driver_ping exits with 0": false on client"#);
    project.run(
        r#"sed -i "s/kinds = /exempt.web = ['network'], &/" topology.toml"#,
        0,
    );
    project
        .run("mvm-ci replay --test .", 2)
        .has("web is now exempt");
}

#[test]
fn a_short_singleton_driver_meets_a_fault() {
    project(SERVER, "singleton_driver_x", "true").run("mvm-ci test . --faults delay", 0);
}

#[test]
fn a_quiet_period_restarts_a_machine_and_pauses_the_faults() {
    let command = "get() { timeout $1 wget -q -O /dev/null http://web/hosts; }; \
                   while ping -c 1 -W 1 web; do sleep 0.2; done; $ANTITHESIS_STOP_FAULTS 10; \
                   until get 2; do :; done; sleep 2; get 5";
    project(SERVER, "singleton_driver_quiet", command)
        .run("mvm-ci test . --time 20s --faults power", 0)
        .has("a quiet period begins")
        .has("no faults for client");
}

/// The lab turns on reports in `core_pattern` between the checkpoint and the first command.
#[test]
fn a_server_that_ends_just_after_the_set_up_prevents_a_pass() {
    let server = "httpd; until read -r p </proc/sys/kernel/core_pattern; [ -z ${p##*true,true*} ] 2>&-; \
                  do :; done; exit 3";
    project(server, "serial_driver_idle", "sleep 1")
        .run("! mvm-ci test .", 0)
        .has("ended before any fault (exit code 3)");
}

#[test]
fn nothing_of_a_killed_driver_runs_beside_the_last_command() {
    let project = Project::new();
    let topology = "machines.one = {}
        workload.time = '2s'
        workload.command = [
          { name = 'serial_driver_x', machine = 'one', run = 'mkdir /tmp/x || { setsid sleep 999 & wait; }' },
          { name = 'eventually_alone', machine = 'one', run = '! pidof sleep' },
        ]";
    project.write("topology.toml", topology);
    let ran = project.run("mvm-ci test .", 0);
    let name = "command eventually_alone completes";
    assert_eq!(ran.property(name)["status"], "passed");
    assert!(!ran.0.contains(name), "a single run names only failures");
    project
        .run(
            "mvm-ci test . --for 1s --jobs 1 --faults=-cpu,-thread-pause",
            3,
        )
        .has("no faults were injected");
}

#[test]
fn a_hunt_names_its_targets_and_keeps_the_links_of_an_exempt_machine() {
    let project = project(SERVER, "serial_driver_ping", "ping -c 1 -W 9 web");
    let edit = r#"sed -i "s/kinds = /exempt.client = ['network'], &/" topology.toml
        printf '\nmachines.peer = {}' >>topology.toml"#;
    project.run(edit, 0);
    project
        .run("mvm-ci test . --for 1s --jobs 1", 0)
        .has("web: can get these faults: partition")
        .has("nothing was killed");
}

/// A container without templates, which reports `setup_complete` in `file` and then runs `script`.
fn container(file: &str, script: &str, settings: &str) -> Project {
    let project = Project::with_harness();
    let entrypoint = format!(
        r#"cd $ANTITHESIS_OUTPUT_DIR
        echo '{{"antithesis_setup": {{"status": "complete"}}}}' >>{file}
        {script}
        exec sleep 999"#
    );
    project.write("entrypoint", &entrypoint);
    let compose = format!(
        "x-mvm-ci: {{memory_mib: 256, {settings}}}
services:
  one:
    image: oci:build:server
    command: sh /entrypoint
    volumes: ['./entrypoint:/entrypoint:ro']
    healthcheck: {{test: 'test ! -e /tmp/sick', interval: 1s, timeout: 5s, retries: 1}}"
    );
    project.write("compose.yaml", &compose);
    project
}

#[test]
fn a_harness_without_templates_needs_a_result() {
    let project = container("sdk.jsonl", "", "faults: {recovery: 4s}");
    project.run("mvm-ci test .", 0).has("--time or --for");
    let early = r#"echo '{"antithesis_assert": {"message": "v", "assert_type": "always",' \
        '"hit": true, "condition": true}}' >$ANTITHESIS_OUTPUT_DIR/check.jsonl; exec sleep 999"#;
    project.write("entrypoint", early);
    project
        .run("mvm-ci test . --time 1s --no-setup-complete", 3)
        .has("the entrypoints get 1s")
        .has("no program reported the result");
}

#[test]
fn a_checker_must_still_work_after_the_recovery() {
    let get = "wget -q -O /dev/null http://127.0.0.1:81/hosts";
    for (work, code, words) in [
        (":", 3, "on one may have hung"),
        ("exit", 3, "the checker has exited"),
        (get, 0, "passed"),
    ] {
        // With a port, it would be a server that must come back, if the lab looks in time.
        let (server, check) = match work {
            "exit" => (":", ":"),
            _ => ("httpd -p 81 -h /etc", get),
        };
        // If it ends before the recovery, it is started again, and must not report a late result.
        let script = format!(
            r#"mkdir /tmp/started 2>/dev/null || exit 0
            echo '{{"antithesis_assert": {{"message": "v", "assert_type": "always",' \
                '"hit": true, "condition": true}}}}' >>sdk.jsonl
            {server}; while sleep 1; do {work}; done"#
        );
        let project = container("sdk.jsonl", &script, "faults: {recovery: 4s}");
        let check = format!("sed -i 's|test ! -e /tmp/sick|{check}|' compose.yaml");
        project.run(&check, 0);
        project.run("mvm-ci test . --time 1s", code).has(words);
    }
}

#[test]
fn a_crash_counts_from_the_set_up_to_the_last_moment() {
    let crash = "ln -s /bin/sh /tmp/ash; /tmp/ash -c \"kill -SEGV \\$\\$\"; true";
    let early = container("sdk.jsonl", &format!("sleep 1; {crash}"), "");
    for project in [early, project(SERVER, "singleton_driver_x", crash)] {
        project
            .run("mvm-ci test . --time 2s --faults none", 1)
            .has(r#"does not crash": false"#);
    }
}

#[test]
fn a_misplaced_template_is_refused() {
    let project = container("sdk.jsonl", "", "");
    let mount = r#"sed -i "s|volumes: .|&'./commands:/opt/antithesis/v1:ro', |" compose.yaml"#;
    project.run(mount, 0);
    project
        .run("mvm-ci test . --time 1s", 3)
        .has("/opt/antithesis/v1/parallel_driver_");
}

#[test]
fn a_message_in_another_file_counts() {
    let script = r#"echo '{"antithesis_assert": {"message": "v", "assert_type": "always",' \
        '"hit": true, "condition": false}}' >check.jsonl; while sleep 0.2; do echo; done"#;
    let project = container("sdk.json", script, "faults: {recovery: 4s}");
    project
        .run("mvm-ci test . --time 1s", 1)
        .has(r#""v": false on one"#);
    project
        .run("mvm-ci test . --time 1s --known-failure v", 0)
        .has("only the entrypoints");
}

#[test]
fn a_container_must_be_healthy_again_unless_the_last_command_stops_it() {
    let last = "{name: finally_x, machine: one, run: touch /tmp/sick}";
    for (file, last, code, words) in [
        ("sick", "", 1, "not healthy after"),
        ("sick", last, 1, "not healthy after"),
        ("other", last, 0, "but not at the end"),
    ] {
        let driver = format!("{{name: serial_driver_x, machine: one, run: touch /tmp/{file}}}");
        let settings =
            format!("faults: {{recovery: 1s}}, workload: {{command: [{driver}, {last}]}}");
        container("sdk.jsonl", "", &settings)
            .run("mvm-ci test . --time 1s", code)
            .has(words);
    }
}

#[test]
fn a_server_is_started_again_without_faults() {
    let server = "mkdir /tmp/once || exec httpd -f; nc -l -p 80 -e true";
    project(server, "serial_driver_end", "nc web 80; sleep 1")
        .run("mvm-ci test . --time 4s --faults none", 0)
        .has("web: the server was not running, and is started again");
}

#[test]
fn a_driver_that_shows_nothing_prevents_a_pass() {
    project(SERVER, "parallel_driver_stuck", "sleep 999")
        .run("mvm-ci test .", 3)
        .has("no driver completed");
}

#[test]
fn a_power_loss_keeps_the_files_of_the_first_command_and_excuses_later_violations() {
    let commands = "{name: first_x, machine: one, run: echo x >/kept}, \
                    {name: serial_driver_x, machine: one, run: sleep 1}, \
                    {name: eventually_x, machine: one, run: test ! -s /kept}";
    let settings = format!("workload: {{command: [{commands}]}}");
    container("sdk.jsonl", "", &settings)
        .run("mvm-ci test . --faults power --time 1s", 3)
        .has("command eventually_x exits with 0")
        .has("may have destroyed files");
}

#[test]
fn a_hunt_kills_between_commands_to_reach_the_finally_command() {
    let commands = "{name: parallel_driver_x, machine: one, run: sleep 1}, \
                    {name: finally_x, machine: one, run: 'false'}";
    let settings = format!("faults: {{every: 1s}}, workload: {{command: [{commands}]}}");
    let project = container("sdk.jsonl", "", &settings);
    for command in ["test . --faults kill --time 2s --for 2m --jobs 1", "replay"] {
        project
            .run(&format!("mvm-ci {command}"), 1)
            .has("command finally_x exits with 0");
    }
}

#[test]
fn wall_clocks_continue_from_a_checkpoint() {
    let project = Project::new();
    let topology = "machines.one = {}
        workload.command = [{ name = 'singleton_driver_x', machine = 'one', run = 'false' }]";
    project.write("topology.toml", topology);
    let [_, second] = [(); 2].map(|()| project.run("mvm-ci test . --faults none", 1).0);
    assert!(second.contains("restored"), "{second}");
    assert!(!second.contains("wall clocks jump"), "{second}");
}
