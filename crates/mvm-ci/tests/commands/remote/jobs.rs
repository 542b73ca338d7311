//! A remote worker runs jobs as a node does, and outlives nodes.

use std::net::TcpListener;

use axum::{
    Router,
    body::{Body, Bytes},
    extract::DefaultBodyLimit,
    http::{StatusCode, header::CONTENT_TYPE, request::Parts},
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
    let place = format!("all of it: /api/v1/jobs/{long}/attempts/1/stdout]");
    assert!(team.succeed(&["job", "logs", &long]).contains(&place));
    assert_eq!(
        team.succeed(&["job", "logs", "--full", &long]).len(),
        1_000_000
    );
    assert!(!kept.exists());
    assert_ne!(team.run(&["job", "artifacts", &long]).0, 0);

    let cancelled = team.submit("echo began; exec sleep 82.25", &[]);
    team.wait_for_output(&cancelled, "began\n");
    team.succeed(&["job", "cancel", &cancelled]);
    assert_eq!(team.wait_for(&cancelled, "cancelled"), ["garage cancelled"]);

    let given_back = team.submit("echo began; exec sleep 83.25", &[]);
    team.wait_for_output(&given_back, "began\n");
    worker.signal(Signal::TSTP);
    worker.wait_for_log("Ctrl-Z is ignored");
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
    worker.wait_for_log("the job's lease has ended");
    team.open("again");
    team.nodes[0].signal(Signal::CONT);
    let attempts = team.wait_for(&job, "completed");
    assert!(
        attempts.len() > 1 && attempts.ends_with(&["garage succeeded".into()]),
        "{attempts:?}"
    );
}

#[test]
fn a_worker_that_could_not_work_does_not_start() {
    let team = Team::prepare(1, "");
    let first = team.worker("garage", &[]);
    first.wait_for_log("no answer yet");
    let (code, _, error) = team.run(&["worker", "--data-dir", "garage"]);
    assert!(
        code == 2 && error.contains("another worker uses"),
        "{error}"
    );

    let mut command = team.command("", &["worker", "--data-dir", "other"]);
    let output = command
        .env("TMPDIR", "/no/such/directory")
        .output()
        .unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(1) && error.contains("/no/such/directory"),
        "{error}"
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

/// Returns the URL of a server that answers every request with this status and body.
fn failing_server(status: u16, problem: &'static str) -> String {
    let kind = [(CONTENT_TYPE, "application/problem+json")];
    let status = StatusCode::from_u16(status).unwrap();
    serve(Router::new().fallback(move || async move { (status, kind, problem) }))
}

/// Returns routes that forward all requests to the team's only node.
pub(super) fn proxy(team: &Team) -> Router {
    let (node, http) = (
        team.server.clone(),
        mvm_client::http_client(&mvm_client::Options::new(Vec::new())).unwrap(),
    );
    let forward = async move |request: Parts, body: Bytes| {
        let sent = http
            .request(request.method, format!("{node}{}", request.uri))
            .headers(request.headers)
            .body(body)
            .send();
        axum::http::Response::from(sent.await.unwrap()).map(Body::new)
    };
    Router::new().fallback(forward)
}

pub(super) fn serve(router: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    listener.set_nonblocking(true).unwrap();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(async {
            axum::serve(tokio::net::TcpListener::from_std(listener).unwrap(), router).await
        })
    });
    url
}

#[test]
fn a_node_of_the_second_release_is_named_as_too_old() {
    let problem = r#"{"type":"urn:mvm-ci:not-found","title":"not found","status":404,"detail":"there is nothing at /api/v1/workers"}"#;
    let mut team = Team::prepare(1, "");
    team.server = failing_server(404, problem);
    team.worker("garage", &[])
        .check_exit(5, "it runs an older release; upgrade the nodes first");
}

#[test]
fn a_server_that_fails_keeps_no_worker_from_the_others() {
    let team = Team::start(1, "");
    let servers = [
        failing_server(500, "broken"),
        failing_server(404, "no route"),
        team.server.clone(),
    ];
    let _worker = team.worker("garage", &["--server", &servers.join(",")]);
    team.wait_for(&team.submit("true", &[]), "completed");
}

#[test]
fn a_job_ends_and_says_so_if_its_output_cannot_be_sent() {
    let team = Team::start(1, "lease_ms = 12000");
    let proxy = serve(proxy(&team).layer(DefaultBodyLimit::max(2_000)));
    let jobs =
        [&[][..], &["--time-limit", "5s"]].map(|flags| team.submit("printf %9000s x", flags));
    for job in &jobs {
        std::fs::create_dir_all(team.path(&format!("garage/artifacts/{job}/1"))).unwrap();
    }
    let worker = team.worker("garage", &["--server", &proxy, "--slots", "2"]);
    for job in jobs {
        assert_eq!(team.wait_for(&job, "completed"), ["garage succeeded"]);
        let output = team.succeed(&["job", "logs", &job]);
        assert!(
            output.contains("[the rest could not be sent in time; all of it: ")
                && output.contains("; the artifacts stay in "),
            "{output}"
        );
    }
    worker.wait_for_log("a proxy refuses large requests");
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
