//! Tokens and certificates that change while a worker runs, and SIGHUP.

use std::{
    fs::{self, File},
    process::Command,
};

use rustix::{
    process::Signal,
    pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt},
};
use serde_json::{Value, json};

use super::team::{Process, Team, wait};

#[test]
fn a_job_survives_the_change_of_its_workers_token() {
    let mut team = Team::prepare(1, "");
    let [old, new] = ["old", "new"].map(|name| team.token(name, &["--scope", "worker"]));
    team.nodes.push(team.node(0));
    fs::write(team.path("token"), &old).unwrap();
    let worker = team.worker_as("", "w", &["--token-file", "token"]);
    let job = team.submit(&format!("echo began; {}", team.gate("changed")), &[]);
    team.wait_for_output(&job, "began\n");

    fs::write(team.path("token"), &new[..20]).unwrap();
    worker.wait_for_log("the previous contents stay in use");
    fs::write(team.path("token"), &new).unwrap();
    team.succeed(&["token", "revoke", "old", "--file", "tokens.toml"]);
    wait("the refusal", || {
        match team.run_as(&old, &["job", "list"]) {
            (5, ..) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    team.open("changed");
    assert_eq!(team.wait_for(&job, "completed"), ["w succeeded"]);
    team.succeed(&["token", "revoke", "new", "--file", "tokens.toml"]);
    worker.wait_for_log("the cluster refuses this worker's token");
    assert!(!worker.log().contains(&new[..20]));
}

#[test]
fn a_worker_follows_its_node_to_a_new_authority() {
    let mut team = Team::prepare(1, "tls_cert = 'cert.pem'\ntls_key = 'key.pem'");
    team.server = team.server.replace("http:", "https:");
    let start_with_new_certificate = || {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        fs::write(team.path("key.pem"), made.signing_key.serialize_pem()).unwrap();
        fs::write(team.path("cert.pem"), made.cert.pem()).unwrap();
        team.node(0)
    };
    let node = start_with_new_certificate();
    let worker = team.worker("w", &["--ca", "cert.pem"]);
    worker.wait_for_log("connected");
    drop(node);
    let _node = start_with_new_certificate();
    worker.wait_for_log("reloaded the token and the CA certificates");
    team.submit("true", &["--ca", "cert.pem", "--wait"]);
}

#[test]
fn sighup_stops_a_worker_only_if_its_terminal_has_closed() {
    let team = Team::start(1, "");
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let terminal = openpt(flags).unwrap();
    unlockpt(&terminal).unwrap();
    let log = team.path("w.log");
    let child = Command::new("setsid")
        .args(["--ctty", env!("CARGO_BIN_EXE_mvm-ci"), "worker"])
        .args(["--name", "w", "--server", &team.server, "--data-dir"])
        .arg(team.path("w"))
        .env("MVM_CI_TOKEN", &team.admin)
        .stdin(ioctl_tiocgptpeer(&terminal, flags).unwrap())
        .stderr(File::create(&log).unwrap())
        .spawn()
        .unwrap();
    let mut worker = Process { child, log };
    worker.wait_for_log("connected");
    worker.signal(Signal::HUP);
    assert_eq!(
        team.wait_for(&team.submit("true", &[]), "completed"),
        ["w succeeded"]
    );
    drop(terminal);
    worker.check_exit(0, "worker stopping");
}

#[test]
fn tokens_are_listed_and_revoked_by_name() {
    let team = Team::prepare(1, "");
    let guest = team.token(
        "guest",
        &["--scope", "worker", "--label", "a,b", "--expires", "1d"],
    );
    let token =
        |words: &[&str]| team.run(&[&["token"], words, &["--file", "tokens.toml"]].concat());
    expect_test::expect![[r"
        NAME   SCOPES  LABELS  CREATED               EXPIRES
        admin  admin   any     0000-00-00T00:00:00Z  never
        guest  worker  a,b     0000-00-00T00:00:00Z  0000-00-00T00:00:00Z
    "]]
    .assert_eq(&token(&["list"]).1.replace(char::is_numeric, "0"));
    let (code, _, error) = token(&["revoke", &guest]);
    assert!(code == 2 && !error.contains(&guest), "{error}");
    assert_eq!(token(&["revoke", "admin"]).0, 0);
    let left: Value = serde_json::from_str(&token(&["list", "--json"]).1).unwrap();
    assert_eq!(
        json!([left["name"], left["labels"], left["expired"]]),
        json!(["guest", ["a", "b"], false])
    );
}
