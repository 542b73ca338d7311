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
    project(SERVER, "serial_driver_ping", "ping -c 1 -W 1 web")
        .run("mvm-ci test . --time 20s", 1)
        .has(r#""command serial_driver_ping exits with 0": false on client"#);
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

/// The lab sets `core_pattern` between the checkpoint and the first command.
#[test]
fn a_server_that_ends_just_after_the_set_up_prevents_a_pass() {
    let server = "httpd; until read -r p </proc/sys/kernel/core_pattern; [ ${#p} -gt 15 ]; \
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
    project
        .run("mvm-ci test .", 0)
        .has("eventually_alone completes");
}
