//! Workers fetch the artifacts of needed jobs from a node that is down at first.

use std::fs;

use serde_json::json;

use super::{
    management::post,
    team::{Team, wait},
};

const MACHINES: &str = "[machines]\nimage_folders = ['.']\nsizes.default = { memory_mib = 256 }";

#[test]
fn jobs_wait_for_the_node_that_has_their_inputs() {
    check_waiting("", |team| team.server.clone());
}

/// `server` returns the value of the remote worker's `--server`.
pub(super) fn check_waiting(settings: &str, server: fn(&Team) -> String) {
    let mut team = Team::start(
        3,
        &format!("{settings}slots = 1\nlabels = ['node']\n{MACHINES}"),
    );
    fs::write(team.path("worker.toml"), MACHINES).unwrap();
    let flags = [
        "--config",
        "worker.toml",
        "--label",
        "remote",
        "--server",
        &server(&team),
    ];
    let _worker = team.worker("garage", &flags);

    let build = post(
        &team,
        0,
        "jobs",
        &json!({"kind": "build", "payload": {"artifacts": ["a"]}}),
    );
    let build = build["id"].as_str().unwrap();
    post(&team, 0, "claims", &json!({"worker": "w", "start": true}));
    let pieces = [json!({"path": "a", "offset": 0, "base64": "aGkK".repeat(100_000)})];
    let upload = json!({"token": 1, "files": 1, "bytes": 300_000, "pieces": pieces});
    post(&team, 2, &format!("jobs/{build}/artifacts"), &upload);
    let finish = json!({"token": 1, "report": {"report": "succeeded", "result": null}});
    post(&team, 0, &format!("jobs/{build}/finish"), &finish);
    team.nodes.truncate(2);

    // These jobs fail once they have their inputs, so they need no machine.
    fs::write(team.path("empty.tar"), "").unwrap();
    let [remote, own, cancelled] = ["remote", "node", "node"].map(|label| {
        let job = team.submit(
            "true",
            &["--image", "empty.tar", "--label", label, "--needs", build],
        );
        wait_for_log(&team, &job, "waiting up to");
        job
    });
    team.succeed(&["job", "cancel", &cancelled]);
    team.wait_for(&cancelled, "cancelled");
    let _node = team.node(2);
    for job in [remote, own] {
        wait_for_log(&team, &job, "fetched 1 artifact");
    }
}

#[track_caller]
fn wait_for_log(team: &Team, job: &str, text: &str) {
    wait(text, || {
        let (_, _, log) = team.run(&["job", "logs", job, "--attempt", "1"]);
        log.contains(text).then_some(()).ok_or(log)
    });
}
