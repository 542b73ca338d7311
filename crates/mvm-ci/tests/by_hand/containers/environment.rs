//! The environment of an entrypoint. `scenarios/docker` compares all of it with real Docker's.

use serde_json::json;

use super::Project;

const COMPOSE: &str = r#"
services:
  node_1:
    image: archive:image.tar
    command: sh -c "cat /proc/self/cgroup >/run/cgroup; exec httpd -f -p 80"
    mem_limit: 128m
    cpus: 0.25
    tmpfs: [/run]
    volumes: [/run/inner/volume]
    post_start: [{ command: sh -c "busybox grep -x $$$$ /sys/fs/cgroup/cgroup.procs" }]
"#;

const SCRIPT: &str = r#"
def check(command, expected):
    t.assertEqual(node_1.succeed(command).split(), expected.split())

def check_cgroup():
    node_1.wait_for_open_port(80)
    check("cd /sys/fs/cgroup; cat /run/cgroup memory.max cpu.max", "0::/ 134217728 25000 100000")

check_cgroup()
check("hostname; echo $HOSTNAME; hostname -i", "node-1 node-1 192.168.1.1")
check("ip route | awk '/default/ { print $3 }'", "192.168.1.254")
check("cut -d ' ' -f 6 /proc/1/stat; cat /proc/sys/kernel/threads-max", "1 262144")
node_1.succeed("test -e /.dockerenv -a -e /etc/mtab", "nc node_1 80 </dev/null")

node_1.memory_pressure(16)
with node_1.stop_process("main"):
    node_1.wait_until_succeeds("grep stopped /proc/1/status")
node_1.succeed("touch /run/inner/lock /run/inner/volume/lock /dev/shm/lock")
node_1.succeed("cd /sys/fs/cgroup; mkdir own; echo 1 >own/cgroup.procs")
node_1.kill("main")
node_1.wait_for_closed_port(80)
node_1.restart_service("main")
check_cgroup()
check("find /run /dev/shm /sys/fs/cgroup -name lock -o -name own", "/run/inner/volume/lock")
"#;

#[test]
fn the_entrypoint_sees_what_docker_shows_also_after_a_kill() {
    let project = Project::new(&json!({}));
    project.write("compose.yaml", COMPOSE);
    project.write("test.py", SCRIPT);
    project.check(&["test", "."], 0);
}
