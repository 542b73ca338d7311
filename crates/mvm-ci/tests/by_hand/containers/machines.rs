//! Container machines in a topology.

use serde_json::json;

use super::{Project, assert_has};

#[test]
fn an_image_is_a_machine() {
    let entrypoint = "trap 'echo stopped by INT; exit 0' INT
        echo \"pid $$, user $(id -u):$(id -G), in $PWD, $GREETING $HOSTNAME, home $HOME, files $(ulimit -n), $0\" >/dev/stdout
        httpd -p 80 -h /store; while true; do sleep 1; done";
    let project = Project::new(&json!({
        "Entrypoint": ["sh", "-c", entrypoint], "Cmd": ["default"], "User": "app", "WorkingDir": "/store",
        "Env": ["GREETING=hello"], "Volumes": { "/store": {} }, "StopSignal": "SIGINT",
        "Healthcheck": { "Test": ["CMD", "wget", "-q", "-O", "-", "http://127.0.0.1/seed"], "Interval": 1_000_000_000 },
    }));
    project.image("bare.tar", "sleep", &json!({ "Cmd": ["sleep", "1000000"] }));
    project.write(
        "topology.toml",
        r#"
[machines.web]
image = "archive:image.tar"
memory_mib = 256
container = { command = ["given"], names = ["www.example"] }

[machines.bare]
image = "archive:bare.tar"
memory_mib = 256
data_disk_mib = 64
"#,
    );
    project.write("test.py", include_str!("machines.py"));
    project.check(&["test", "."], 0);
    let run = project.path().join("mvm-ci-runs/latest/run");
    let read = |name: &str| std::fs::read_to_string(run.join(name)).unwrap();
    let started = "pid 1, user 70:71 90, in /store, hello web, home /store, files 1048576, given";
    assert_has(&read("web-main.log"), &[started, "stopped by INT"]);
    assert_has(
        &read("images.json"),
        &["image.tar\": \"sha256:", "bare.tar\": \"sha256:"],
    );
}

#[test]
fn images_are_pulled_listed_and_pruned() {
    let project = Project::new(&json!({}));
    let image = |arguments: &[&str]| {
        let output = project
            .command(&[&["image"], arguments].concat())
            .env("MVM_CI_CACHE", project.path().join("cache"))
            .output()
            .unwrap();
        (
            output.status.code().unwrap(),
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        )
    };
    assert_has(&image(&["pull", "archive:image.tar"]).1, &["sha256:"]);
    assert_has(&image(&["prune", "--keep", "0"]).1, &["removed 0 entries"]);
    assert_has(&image(&["list"]).1, &["container-roots", "image.tar"]);
    assert_eq!(image(&["prune", "--containers", "archive:other.tar"]).0, 2);
    assert_has(
        &image(&["prune", "--containers", "archive:image.tar"]).1,
        &["removed 1 entry"],
    );
    assert!(!image(&["list"]).1.contains("container-roots"));
    let (code, message) = image(&["pull", "archive:missing.tar"]);
    assert_eq!(code, 4, "{message}");
    assert_has(&message, &["missing.tar does not exist"]);
}
