//! A remote worker runs jobs as a node does, and outlives nodes.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpListener,
};

use rustix::process::Signal;
use serde_json::json;

use super::team::{Team, wait};
use crate::served::runs;

#[test]
fn a_worker_streams_masks_limits_cancels_and_is_listed() {
    let team = Team::start(1, "");
    let mut worker = team.worker("garage", &["--slots", "2", "--label", "linux,big"]);

    let script = format!(
        "echo \"$KEY ${{MVM_CI_TOKEN:-no token}}\"; {}",
        team.gate("seen")
    );
    let payload = json!({"script": script, "secret_environment": {"KEY": "hush-hush"}}).to_string();
    let job = team.succeed(&[
        "job",
        "submit",
        "--label",
        "big",
        "--kind",
        "process",
        "--payload",
        &payload,
    ]);
    team.wait_for_output(&job, "*** no token\n");
    let listed = wait("a busy worker", || match team.listed("garage") {
        listed if listed["busy"] == 1 => Ok(listed),
        other => Err(other.to_string()),
    });
    assert_eq!(
        (&listed["slots"], &listed["labels"]),
        (&json!(2), &json!(["big", "linux"]))
    );
    let status = team.succeed(&["cluster", "status"]);
    assert!(
        status.contains("LAST CONTACT") && status.contains("garage  1 of 2"),
        "{status}"
    );
    team.open("seen");
    assert_eq!(team.wait_for(&job, "completed"), ["garage succeeded"]);

    let late = team.submit("exec sleep 81.25", &["--time-limit", "200ms"]);
    assert_eq!(team.wait_for(&late, "failed"), ["garage timed_out"]);

    let long = team.submit("head -c 1000000 /dev/zero | tr '\\0' x", &["--wait"]);
    let kept = team.path(&format!("garage/outputs/{long}/1/stdout"));
    let place = format!("all of it: {} on the worker garage]", kept.display());
    assert!(team.succeed(&["job", "logs", &long]).contains(&place));
    assert_eq!(kept.metadata().unwrap().len(), 1_000_000);

    let cancelled = team.submit("echo began; exec sleep 82.25", &[]);
    team.wait_for_output(&cancelled, "began\n");
    team.succeed(&["job", "cancel", &cancelled]);
    assert_eq!(team.wait_for(&cancelled, "cancelled"), ["garage cancelled"]);

    let given_back = team.submit("echo began; exec sleep 83.25", &[]);
    team.wait_for_output(&given_back, "began\n");
    worker.signal(Signal::TERM);
    worker.check_exit(0, "worker stopping");
    assert_eq!(team.wait_for(&given_back, "pending"), ["garage lost"]);
    assert!(!["81.25", "82.25", "83.25"].into_iter().any(runs));
}

#[test]
fn a_job_survives_the_node_that_its_worker_talks_to() {
    let mut team = Team::start(3, "");
    let _worker = team.worker("garage", &[]);
    team.check_that_a_job_survives_its_node("garage");
}

#[test]
fn a_worker_without_an_answer_stops_its_job_and_goes_on_later() {
    let team = Team::start(1, "lease_ms = 4000");
    let worker = team.worker("garage", &[]);
    let script = format!(
        "[ -e {} ] || exec sleep 84.25",
        team.path("again").display()
    );
    let job = team.submit(&script, &[]);
    wait("the job", || {
        runs("84.25").then_some(()).ok_or_else(|| worker.log())
    });

    team.nodes[0].signal(Signal::STOP);
    wait("its end", || {
        (!runs("84.25")).then_some(()).ok_or_else(|| worker.log())
    });
    worker.wait_for_log("no longer holds the job");
    team.open("again");
    team.nodes[0].signal(Signal::CONT);
    let attempts = team.wait_for(&job, "completed");
    assert!(
        attempts.len() > 1 && attempts.ends_with(&["garage succeeded".into()]),
        "{attempts:?}"
    );
}

#[test]
fn a_worker_waits_for_a_cluster_that_is_down() {
    let mut team = Team::prepare(1, "");
    let worker = team.worker("garage", &[]);
    worker.wait_for_log("could not reach the cluster, and will keep trying");
    team.nodes.push(team.node(0));
    team.submit("true", &["--wait"]);
}

#[test]
fn a_node_of_the_second_release_is_named_as_too_old() {
    // What that release answers for a route that it lacks.
    let problem = r#"{"type":"urn:mvm-ci:not-found","title":"not found","status":404,"detail":"there is no such route"}"#;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut team = Team::prepare(1, "");
    team.server = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let head = (&mut stream).lines().map_while(Result::ok);
            head.take_while(|line| !line.is_empty()).for_each(drop);
            let _ = write!(
                stream.get_mut(),
                "HTTP/1.1 404 Not Found\r\ncontent-type: application/problem+json\r\nconnection: close\r\n\
                 content-length: {}\r\n\r\n{problem}",
                problem.len()
            );
            let _ = stream.read_to_end(&mut Vec::new());
        }
    });
    team.worker("garage", &[])
        .check_exit(5, "it runs an older release; upgrade the nodes first");
}

#[test]
fn long_output_of_a_node_is_printed_in_full() {
    let team = Team::start(1, "slots = 1");
    let job = team.submit(
        "head -c 1000000 /dev/zero | tr '\\0' x; echo trouble >&2",
        &["--wait"],
    );
    assert!(team.succeed(&["job", "logs", &job]).contains("left out"));
    let (code, output, error) = team.run(&["job", "logs", "--full", &job]);
    assert_eq!(
        (code, output.len(), error.as_str()),
        (0, 1_000_000, "trouble\n")
    );
}
