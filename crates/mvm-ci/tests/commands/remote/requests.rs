//! The requests that workers send, as a proxy counts them.

use std::{
    collections::HashSet,
    sync::mpsc::{Receiver, channel},
};

use axum::{Router, extract::Request, http::StatusCode, middleware::map_request, routing::post};

use super::{
    jobs::{proxy, serve},
    team::Team,
};

/// The last segment of a request's path, and its idempotency key, which a retry shares.
type Seen = (String, Option<Vec<u8>>);

/// Serves `router`. Returns its URL, and the requests that it gets.
fn observe(router: Router) -> (String, Receiver<Seen>) {
    let (sender, paths) = channel();
    let note = move |request: Request| {
        let name = request.uri().path().rsplit('/').next().unwrap().to_owned();
        let key = request.headers().get("idempotency-key");
        let _ = sender.send((name, key.map(|key| key.as_bytes().to_vec())));
        async { request }
    };
    (serve(router.layer(map_request(note))), paths)
}

/// Runs three waiting jobs on one worker, checks their logs, and counts the requests of each name.
fn run_backlog<const N: usize>(team: &Team, router: Router, names: [&str; N]) -> [usize; N] {
    let jobs = [(); 3].map(|()| team.submit("seq 50000; echo trouble >&2", &[]));
    let (url, paths) = observe(router);
    let _worker = team.worker("garage", &["--server", &url]);
    let lines: String = (1..=50_000).map(|line| format!("{line}\n")).collect();
    for job in jobs {
        assert_eq!(team.wait_for(&job, "completed"), ["garage succeeded"]);
        let (_, output, error) = team.run(&["job", "logs", &job]);
        assert!(
            output == lines && error.contains("trouble\n"),
            "{} bytes; {error}",
            output.len()
        );
    }
    let paths: HashSet<_> = paths.try_iter().collect();
    names.map(|name| paths.iter().filter(|(path, _)| path == name).count())
}

#[test]
fn a_busy_worker_claims_with_its_reports_and_sends_chunks_together() {
    let team = Team::start(1, "");
    let names = ["claims", "start", "finish-and-claim", "chunks"];
    let counts = run_backlog(&team, proxy(&team), names);
    assert!(counts[..3] == [1, 1, 3] && counts[3] > 0, "{counts:?}");
}

#[test]
fn a_worker_falls_back_to_the_routes_of_older_nodes() {
    let team = Team::start(1, "");
    let older = proxy(&team)
        .route("/api/v1/jobs/{id}/chunks", post(StatusCode::NOT_FOUND))
        .route(
            "/api/v1/jobs/{id}/finish-and-claim",
            post(StatusCode::NOT_FOUND),
        );
    assert_eq!(run_backlog(&team, older, ["finish"]), [3]);
}

#[test]
fn a_job_does_not_wake_all_idle_workers() {
    let team = Team::start(1, "");
    let (url, paths) = observe(proxy(&team));
    let start = |name| team.worker_as(&team.admin, name, &["--server", &url]);
    let workers = ["a", "b", "c", "d", "e", "f"].map(start);
    for worker in &workers {
        worker.wait_for_log("taking jobs");
    }
    for _ in 0..3 {
        team.submit("true", &["--wait"]);
    }
    let claims = paths
        .try_iter()
        .filter(|(path, _)| path == "claims")
        .count();
    assert!(claims <= 9, "{claims} claims for 3 jobs");
}
