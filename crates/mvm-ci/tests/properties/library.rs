//! `probe.c` with glibc, with musl and linked statically, in each kind of machine, and `edges.c`.

use crate::{Project, programs};

/// The loader of musl is its whole library.
const BUILD: &str = r#"
cc -o glibc probe.c -ldl
cc -o static -static -DSTATIC probe.c
musl-gcc -o musl probe.c
cp /lib/ld-musl-*.so.1 loader
"#;

const FILES: &str = r#"
[machines.one.files]
"/opt/glibc" = { host = "glibc", mode = "0755" }
"/opt/static" = { host = "static", mode = "0755" }
"/opt/musl" = { host = "musl", mode = "0755" }
"/opt/loader" = { host = "loader", mode = "0755" }
"/opt/all".text = """
/opt/glibc "glibc $1"
/opt/static "static $1"
/opt/loader /opt/musl "musl $1"
touch "/tmp/$1"
[ "$1" = command ] || sleep 1000
"""
"#;

const SCRIPT: &str = "
one.wait_for_file('/tmp/service')
one.succeed('sh /opt/all command')
one.power_loss()
";

fn check(project: &Project, machine: &str) {
    if programs::find("musl-gcc").is_none() {
        return;
    }
    project.write("probe.c", include_str!("probe.c"));
    project.run(BUILD, 0);
    project.write(
        "topology.toml",
        &format!("[machines.one]\n{machine}{FILES}"),
    );
    project.write("test.py", SCRIPT);
    let ran = project.run("mvm-ci test .", 0);
    assert!(!ran.0.contains("could not be read"));
    for build in ["glibc", "musl", "static"] {
        for role in ["service", "command"] {
            assert_eq!(ran.property(&format!("{build} {role}"))["status"], "passed");
        }
    }
}

#[test]
fn in_a_minimal_machine() {
    check(
        &Project::new(),
        "services.probe.command = 'sh /opt/all service'",
    );
}

#[test]
fn threads_pause_at_edges_of_the_set_up_and_replay_exactly() {
    let project = Project::new();
    project.write("edges.c", include_str!("edges.c"));
    let topology = "faults.kinds = ['thread-pause']
        machines.one.files.'/opt/edges' = { host = 'edges', mode = '0755' }
        machines.one.services.edges.command = ['sh', '-c', 'httpd; exec /opt/edges']
        [[workload.command]]
        name = 'serial_driver_look'
        machine = 'one'
        run = 'sleep 1; test ! -e /tmp/paused'";
    project.write("topology.toml", topology);
    project.run("cc -o edges edges.c -ldl", 0);
    let ran = project.run("mvm-ci test . --time 10s --deterministic", 1);
    ran.has(r#"serial_driver_look exits with 0": false"#);
    let mut lines = ran.0.lines();
    let folder = lines.find_map(|line| line.strip_prefix("run folder: "));
    let replay = format!("mvm-ci replay {}", folder.unwrap());
    project.run(&replay, 1).has("the replay is exact");
}

#[test]
fn in_a_debian_machine() {
    let machine = "image = 'debian'
users = ['app']
[machines.one.units.'probe.service']
Service = { ExecStart = '/bin/sh /opt/all service', User = 'app' }
Install.WantedBy = 'multi-user.target'";
    check(&Project::new(), machine);
}

#[test]
fn in_a_container() {
    let machine = "image = 'oci:build:server'
memory_mib = 256
container = { command = ['sh', '/opt/all', 'service'], user = '70' }";
    check(&Project::with_harness(), machine);
}
