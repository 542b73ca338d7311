//! The artifacts of remote workers, draining workers, and deleting jobs.

use std::{fs, path::PathBuf};

use serde_json::{Value, json};

use super::team::{Team, wait};
use crate::http::insist;

/// With no slots, this table only sets the limits of uploads.
const LIMITS: &str = "[machines]\nartifacts_mib = 1\nreserve_mib = 0";

pub(super) fn post(team: &Team, index: usize, path: &str, body: &Value) -> Value {
    let url = team.server.split(',').nth(index).unwrap();
    let address = url.trim_start_matches("http://").parse().unwrap();
    let (path, token) = (format!("/api/v1/{path}"), format!("Bearer {}", team.admin));
    insist(
        address,
        "POST",
        &path,
        &[("authorization", &token)],
        &body.to_string(),
    )
    .unwrap()
    .json()
}

#[track_caller]
fn check_failure(team: &Team, arguments: &[&str], text: &str) {
    let (code, _, error) = team.run(arguments);
    assert!(code != 0 && error.contains(text), "{code}: {error}");
}

/// Runs a job on the worker `garage`, with files where the runner of a machine would leave them.
fn run_with_artifacts(team: &Team, content: &[u8]) -> (String, PathBuf) {
    let gate = content.len().to_string();
    let job = team.submit(&team.gate(&gate), &[]);
    let folder = team.path(&format!("garage/artifacts/{job}/1"));
    fs::create_dir_all(folder.join("a b")).unwrap();
    fs::write(folder.join("a b/ü"), content).unwrap();
    for number in 0..40 {
        fs::write(folder.join(format!("empty{number}")), "").unwrap();
    }
    team.open(&gate);
    assert_eq!(team.wait_for(&job, "completed"), ["garage succeeded"]);
    (job, folder)
}

#[test]
fn artifacts_reach_a_node_and_are_deleted_with_their_job() {
    let team = Team::start(1, LIMITS);
    let _worker = team.worker("garage", &[]);
    let content = Vec::from_iter((0..200_000_u32).flat_map(u32::to_le_bytes));
    let (job, folder) = run_with_artifacts(&team, &content);
    let listed = team.succeed(&["job", "artifacts", &job, "--output", "out"]);
    assert_eq!(listed.lines().count(), 42);
    assert!(fs::read(team.path("out/a b/ü")).unwrap() == content);
    assert!(!folder.exists());

    let (large, folder) = run_with_artifacts(&team, &content.repeat(2));
    let (_, _, log) = team.run(&["job", "logs", &large]);
    assert!(
        log.contains("artifacts_mib") && log.contains(folder.to_str().unwrap()),
        "{log}"
    );
    assert!(folder.exists());

    team.succeed(&["job", "delete", &job]);
    assert!(!team.path(&format!("node1/artifacts/{job}")).exists());
    for command in ["show", "logs", "artifacts", "delete"] {
        check_failure(&team, &["job", command, &job], "there is no job");
    }
}

#[test]
fn an_upload_is_fenced_and_a_node_catches_up_with_a_deletion() {
    let mut team = Team::start(3, &format!("lease_ms = 60000\n{LIMITS}"));
    let job = team.submit("true", &[]);
    post(&team, 0, "claims", &json!({"worker": "w", "start": true}));
    let upload = |index, token: u32, offset: u32| {
        let pieces = [json!({"path": "a", "offset": offset, "base64": "aGkK"})];
        let body = json!({"token": token, "node": 3, "files": 1, "bytes": 6, "pieces": pieces});
        post(&team, index, &format!("jobs/{job}/artifacts"), &body)
    };
    assert_eq!(upload(2, 2, 0)["type"], "urn:mvm-ci:token-stale");
    // As behind a load balancer, the pieces arrive at different nodes.
    assert_eq!(upload(2, 1, 0), json!({"node": 3, "complete": false}));
    assert_eq!(upload(1, 1, 3), json!({"node": 3, "complete": true}));
    check_failure(&team, &["job", "delete", &job], "(409)");
    let finish = json!({"token": 1, "report": {"report": "succeeded", "result": null}});
    post(&team, 0, &format!("jobs/{job}/finish"), &finish);
    assert_eq!(upload(2, 1, 0)["type"], "urn:mvm-ci:lease-ended");
    assert_eq!(
        team.succeed(&["job", "artifacts", &job]),
        "BYTES  PATH\n6      a"
    );

    let other = team.submit("true", &[]);
    let [artifacts, output, kept] = [
        ("artifacts", &job),
        ("outputs", &job),
        ("artifacts", &other),
    ]
    .map(|(folder, job)| team.path(&format!("node3/{folder}/{job}")));
    let foreign = team.path("node3/artifacts/saved");
    for folder in [&output, &kept, &foreign] {
        fs::create_dir_all(folder).unwrap();
    }
    team.nodes.truncate(2);
    // A refusal is final, so the command has not retried until its deadline.
    check_failure(
        &team,
        &["job", "artifacts", &job],
        "refused: the artifacts are not available",
    );
    team.succeed(&["job", "delete", &job]);
    assert!(artifacts.exists());
    let node = team.node(2);
    wait("the sweep", || {
        (!artifacts.exists() && !output.exists())
            .then_some(())
            .ok_or_else(|| node.log())
    });
    assert!(kept.exists() && foreign.exists());
}

#[test]
fn a_drained_worker_finishes_its_job_and_gets_no_other_at_any_node() {
    let team = Team::start(3, "");
    let _worker = team.worker("garage", &["--slots", "2"]);
    let running = team.submit(&team.gate("drained"), &[]);
    team.wait_for(&running, "in_progress");
    assert_eq!(
        team.succeed(&["cluster", "drain-worker", "garage"]),
        "worker garage takes no more jobs, and runs 1 job"
    );
    let waiting = team.submit("true", &[]);
    let offer = json!({"worker": "garage"});
    for index in 0..3 {
        assert_eq!(post(&team, index, "claims", &offer)["claims"], json!([]));
        wait("no prospect", || {
            match post(&team, index, "workers", &offer) {
                prospect if prospect["ready"] == false => Ok(()),
                other => Err(other.to_string()),
            }
        });
    }
    assert!(
        team.succeed(&["cluster", "status"])
            .contains("drained workers: garage")
    );
    check_failure(
        &team,
        &["cluster", "drain-worker", "node2"],
        "cluster drain 2",
    );
    for command in ["resume-worker", "drain-worker"] {
        check_failure(&team, &["cluster", command, "garag"], "check the name");
    }

    team.open("drained");
    assert!(
        team.succeed(&["cluster", "drain-worker", "garage", "--wait"])
            .ends_with("0 jobs")
    );
    assert_eq!(team.wait_for(&running, "completed"), ["garage succeeded"]);
    assert!(team.wait_for(&waiting, "pending").is_empty());
    team.succeed(&["cluster", "resume-worker", "garage"]);
    assert_eq!(team.wait_for(&waiting, "completed"), ["garage succeeded"]);
}

#[test]
fn the_leader_waits_longer_for_a_cancelled_machine_job() {
    let team = Team::start(1, "lease_ms = 60000");
    let payload = json!({"image": "alpine", "command": ["true"], "grace_period_ms": 600_000});
    let [machine, other] = ["machine", "other"].map(|kind| {
        let job = post(&team, 0, "jobs", &json!({"kind": kind, "payload": payload}));
        let job = job["id"].as_str().unwrap().to_owned();
        post(&team, 0, "claims", &json!({"worker": "w", "start": true}));
        team.succeed(&["job", "cancel", &job]);
        job
    });
    // This job was cancelled later, and its worker never reports either.
    assert_eq!(team.run(&["job", "wait", &other]).0, 1);
    let renewed = post(
        &team,
        0,
        &format!("jobs/{machine}/renew"),
        &json!({"token": 1}),
    );
    assert_eq!(renewed["cancel"], true, "{renewed}");
}
