//! `network = "public"` with real guests, against the servers of a [`Namespace`].

use serde_json::json;

use super::{Project, assert_has};
use crate::namespace::Namespace;

/// Runs `script` in a namespace, and returns its output unless the test is skipped.
fn run(topology: &str, script: &str) -> Option<String> {
    let namespace = Namespace::start()?;
    let project = Project::new(&json!({ "Cmd": ["sleep", "1000000"] }));
    project.write(
        "topology.toml",
        &format!("{topology}[script]\ntimeout = \"5m\"\n"),
    );
    project.write("test.py", script);
    project.check(&["image", "build", "."], 0);
    let output = namespace
        .enter(&project.command(&["test", "."]))
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{text}");
    assert!(
        !text.contains("panicked") && !text.contains("booted cold"),
        "{text}"
    );
    Some(text)
}

#[test]
fn guests_reach_only_public_and_allowed_addresses() {
    let topology = r#"
[machines.strict]
network = "public"

[machines.trusted]
image = "archive:image.tar"
memory_mib = 256
segments = []
network = "public"
network_allow = ["172.16.0.0/24", "11.0.0.1", "11.0.0.9", "127.0.0.1:80"]
"#;
    if let Some(text) = run(topology, include_str!("public_network.py")) {
        assert_has(
            &text,
            &[
                "machine strict: refused a connection to 172.16.0.2:80",
                "add \"127.0.0.1:81\" to `network_allow`",
            ],
        );
    }
}

#[test]
#[ignore = "needs a Debian image, and boots it for a snapshot of its own"]
fn debian_resolves_names_over_udp_and_tcp() {
    let topology = "[machines.n1]\nimage = \"debian\"\nnetwork = \"public\"\n";
    let script = r#"
n1.wait_for_unit("multi-user.target")
for options in ["", "edns0", "use-vc"]:
    assert "11.0.0.2" in n1.succeed(f"RES_OPTIONS={options} getent ahosts public.test")
assert "hello from 11.0.0.2" in n1.succeed("exec 3<>/dev/tcp/public.test/80; echo >&3; cat <&3")
assert "Connection refused" in n1.fail("exec 2>&1; exec 3<>/dev/tcp/lan.test/80")
"#;
    run(topology, script);
}
