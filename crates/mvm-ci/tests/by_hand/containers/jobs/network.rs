//! A job's public network, against the servers of a [`Namespace`].

use super::*;
use crate::namespace::Namespace;

#[test]
fn a_job_reaches_the_internet_and_neither_its_node_nor_a_member() {
    let Some(namespace) = Namespace::start() else {
        return;
    };
    let project = Project::new(&json!({}));
    project.write(
        "topology.toml",
        "[machines.a]\n[machines.b]\nimage = 'archive:image.tar'",
    );
    project.check(&["image", "build", "."], 0);
    project.write(
        "mvm-ci.toml",
        "auth = 'none'\nflow_slots = 0\nsecret_raft = '0123456789abcdef'\nsecret_store = 'abcdef0123456789'\n\
         [machines]\nimage_folders = ['.']\nnetwork_allow = ['172.16.0.2:81']\nsizes.default = { memory_mib = 256, disk_mib = 64 }",
    );
    // The member's address is public, and none of this host's, as behind NAT.
    let mut serve = namespace.enter(&project.command(&[
        "serve",
        "--slots",
        "1",
        "--data-dir",
        "data",
        "--listen",
        "0.0.0.0:3020",
        "--members",
        "1=member.test",
    ]));
    let _node = Daemon(serve.stdin(Stdio::null()).spawn().unwrap());
    let script = "for to in public.test member.test host.test:3020/health lan.test lan.test:81; do\n\
                  if wget -qO/dev/null http://$to; then echo reached $to; fi; done";
    let reached = |flags: &[&str]| {
        let submit = project.command(
            &[
                &[
                    "job",
                    "submit",
                    "--follow",
                    "--image",
                    "image.tar",
                    "--script",
                    script,
                ],
                flags,
            ]
            .concat(),
        );
        let output = namespace.enter(&submit).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert_eq!(
        reached(&["--network", "public"]),
        "reached public.test\nreached lan.test:81\n"
    );
    assert_eq!(reached(&[]), "");
}
