//! `probe.c` with glibc, with musl and linked statically, in each kind of machine.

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
