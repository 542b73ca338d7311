//! `hold_at` on each kind of machine.

use serde_json::json;

use super::Project;

const SERVER: &str = "mkdir -p /data; cd /data; rm -rf ready go; mkfifo go; exec 3<>go; mkdir ready
while read -r value <&3; do
    for file in a1 b1; do echo $value >new; mv new $file; done
done";
const MACHINE: &str = "[machines.n]\nfiles.'/etc/server'.host = 'server'\n";

/// The script ends with a point that is never reached, so its verdict is unknown.
fn check(file: &str, text: &str, restarts: &str, flags: &[&str]) -> (Project, String) {
    let config = json!({ "Cmd": ["sh", "-c", SERVER] });
    let project = Project::new(&config);
    project.image("image.tar", "sh mkdir mkfifo mv rm", &config);
    project.write("server", SERVER);
    project.write(file, text);
    project.write(
        "test.py",
        &include_str!("holds.py").replace("RESTARTS", restarts),
    );
    let said = project.check(&[&["test", "."], flags].concat(), 3);
    for words in [
        "did not reach sync *",
        "create /data/new (2)",
        // GNU's `mv` needs two calls to replace a file, and BusyBox's one.
        "rename /data/* (",
    ] {
        assert!(said.contains(words), "{said}");
    }
    (project, said)
}

#[test]
fn a_service_is_held_and_the_replay_is_exact() {
    let keys = "services.main.command = ['sh', '/etc/server']";
    let (project, said) = check(
        "topology.toml",
        &[MACHINE, keys].concat(),
        "False",
        &["--deterministic"],
    );
    let (_, folder) = said.rsplit_once("run folder: ").unwrap();
    let again = project.check(&["replay", folder.lines().next().unwrap()], 3);
    assert!(again.contains("the replay is exact"), "{again}");
}

#[test]
fn a_container_is_held() {
    let compose = "services: {'n': {image: 'archive:image.tar', restart: always}}";
    check("compose.yaml", compose, "True", &[]);
}

#[test]
fn a_unit_is_held() {
    let keys = "image = 'debian'\nunits.'main.service' = '''
[Service]
ExecStartPre=/bin/true
ExecStart=/bin/sh /etc/server
Restart=always
[Install]
WantedBy=multi-user.target'''";
    check("topology.toml", &[MACHINE, keys].concat(), "True", &[]);
}
