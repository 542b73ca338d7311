//! The cost of a push on an empty node, and on one with a long history and a long queue.
//!
//! Prints one line of JSON per measurement; `cargo xtask bench pushes` repeats it and prints the
//! medians.
//!
//! # Method
//!
//! - Two separate nodes on loopback. This program is their GitLab and their worker.
//! - Each push moves `main`, and has a test and a deployment. It lasts from its webhook until both
//!   statuses show success.
//! - One node first gets 5,000 such pushes, and 100,000 machine jobs that no host can run.
//! - The nodes then take turns. The time is a median. The CPU time is the mean of the whole
//!   process, so it includes the work between pushes.
//! - `MVM_BENCH_PROGRAM=PATH` measures another build, and `MVM_BENCH_PUSHES=N` scales both numbers.

// The lines are this program's output, and a measurement that cannot be made ends it.
#![allow(clippy::print_stdout, clippy::unwrap_used)]

#[path = "shared/http.rs"]
mod http;
#[allow(dead_code, reason = "the bench of the queue uses all of it")]
#[path = "shared/print.rs"]
mod print;
#[allow(dead_code, reason = "the bench of the queue uses all of it")]
#[path = "shared/processes.rs"]
mod processes;

use std::{
    collections::BTreeSet,
    env, fs,
    time::{Duration, Instant},
};

use axum::{
    Router,
    extract::State,
    http::{Method, StatusCode, Uri},
};
use futures_util::future::join_all;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{
    net::TcpListener,
    process::{Child, Command},
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    http::Http,
    print::{millis, print, print_at_most},
};

const PUSHES: usize = 5_000;
const JOBS_PER_PUSH: usize = 20;
const ROUNDS: usize = 101;
const LOOK: Duration = Duration::from_millis(2);
const HANG: Duration = Duration::from_secs(60);
const SECRET: &str = "secret-of-the-bench";
/// The unit of times in `/proc`.
const TICK_MS: f64 = 10.0;

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let pushes = env::var("MVM_BENCH_PUSHES").map_or(PUSHES, |it| it.parse().unwrap());
    let full = Node::start().await;
    for _ in 0..pushes {
        full.push().await;
    }
    join_all((0..JOBS_PER_PUSH).map(|client| full.submit(client, pushes))).await;
    let nodes = [Node::start().await, full];
    let (before, mut times) = (nodes.each_ref().map(Node::cpu_ms), [Vec::new(), Vec::new()]);
    for _ in 0..ROUNDS {
        for (node, times) in nodes.iter().zip(&mut times) {
            times.push(node.push().await);
        }
    }
    let cpu = [0, 1].map(|it| (nodes[it].cpu_ms() - before[it]) / ROUNDS as f64);
    let times = times.map(|mut it| millis(*it.select_nth_unstable(ROUNDS / 2).1));
    let load = format!("{pushes} pushes and {} jobs", pushes * JOBS_PER_PUSH);
    for (what, [empty, full]) in [("time", times), ("CPU time", cpu)] {
        print(&format!("{what} of a push, empty node"), "ms", empty);
        print(&format!("{what} of a push, after {load}"), "ms", full);
        print_at_most(&format!("{what}, full to empty"), "x", full / empty, 2.0);
    }
}

struct Node {
    process: Child,
    port: u16,
    head: watch::Sender<Head>,
    _folder: TempDir,
}

/// The last commit of `main`, with its statuses that show success.
#[derive(Default)]
struct Head {
    number: usize,
    passed: BTreeSet<String>,
}

impl Node {
    async fn start() -> Self {
        let (listener, head) = (
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            watch::Sender::default(),
        );
        let (address, port) = (listener.local_addr().unwrap(), processes::free_ports(1)[0]);
        let routes = Router::new().fallback(forge).with_state(head.clone());
        tokio::spawn(async { axum::serve(listener, routes).await });
        let folder = processes::folder("pushes");
        let settings = format!(
            "listen = '127.0.0.1:{port}'
            public_url = 'http://127.0.0.1:{port}'
            data_dir = 'node'
            slots = 0
            flow_slots = 0
            [[repository]]
            url = 'http://{address}/team/app'
            forge = 'gitlab'
            webhook_secret_file = 'secret'
            token_file = 'secret'
            job = [
                {{name = 'test', image = 'a', command = 'a'}},
                {{name = 'ship', image = 'a', command = 'a', needs = ['test'], deployment = true}},
            ]"
        );
        fs::write(folder.path().join("mvm-ci.toml"), settings).unwrap();
        fs::write(folder.path().join("secret"), SECRET).unwrap();
        let program =
            env::var_os("MVM_BENCH_PROGRAM").unwrap_or(env!("CARGO_BIN_EXE_mvm-ci").into());
        let mut command = Command::new(fs::canonicalize(program).unwrap());
        command
            .arg("serve")
            .current_dir(&folder)
            .env("MVM_CI_LOG", "error");
        let mut process = command.kill_on_drop(true).spawn().unwrap();
        processes::wait_until_ready(&mut process, port, "/ready").await;
        Self {
            process,
            port,
            head,
            _folder: folder,
        }
    }

    async fn push(&self) -> Duration {
        let (mut http, number) = (
            Http::connect(self.port).await.unwrap(),
            self.head.borrow().number + 1,
        );
        self.head.send_replace(Head {
            number,
            ..Head::default()
        });
        let event = json!({
            "project": { "path_with_namespace": "team/app" }, "ref": "refs/heads/main",
            "before": commit(number - 1), "after": commit(number),
            "commits": [{ "id": commit(number), "message": "A change" }],
        });
        let request = Http::request(Method::POST, "/api/v1/webhooks")
            .header("x-gitlab-event", "Push Hook")
            .header("x-gitlab-token", SECRET);
        let began = Instant::now();
        let (status, _) = http.send(request, event.to_string().into()).await;
        // After a timeout, the node keeps trying.
        assert!(
            matches!(status, StatusCode::ACCEPTED | StatusCode::GATEWAY_TIMEOUT),
            "{status}"
        );
        let passes = async {
            work(&mut http).await;
            work(&mut http).await;
            self.head
                .subscribe()
                .wait_for(|it| it.passed.len() == 2)
                .await
                .unwrap();
        };
        timeout(HANG, passes).await.expect("a push did not pass");
        began.elapsed()
    }

    async fn submit(&self, client: usize, count: usize) {
        let mut http = Http::connect(self.port).await.unwrap();
        let payload = json!({ "image": "a", "command": ["a"] });
        let job = json!({ "kind": "machine", "labels": ["absent"], "payload": payload });
        for index in 0..count {
            http.post_surely("/api/v1/jobs", &job, &format!("{client}-{index}"))
                .await;
        }
    }

    fn cpu_ms(&self) -> f64 {
        let stat =
            fs::read_to_string(format!("/proc/{}/stat", self.process.id().unwrap())).unwrap();
        let user_and_system = stat
            .rsplit_once(") ")
            .unwrap()
            .1
            .split(' ')
            .skip(11)
            .take(2);
        user_and_system
            .map(|it| it.parse::<f64>().unwrap() * TICK_MS)
            .sum()
    }
}

/// Waits for a job, and lets it pass.
async fn work(http: &mut Http) {
    let offer = json!({ "worker": "bench", "kinds": ["machine"], "start": true });
    loop {
        let claim = &http.post("/api/v1/claims", &offer).await["claims"][0];
        if let Some(id) = claim["id"].as_str() {
            let report = json!({ "report": "succeeded", "result": {} });
            let body = json!({ "token": claim["token"], "report": report });
            http.post(&format!("/api/v1/jobs/{id}/finish"), &body).await;
            return;
        }
        sleep(LOOK).await;
    }
}

/// Lists the branch and takes statuses. Any other list is empty.
async fn forge(State(head): State<watch::Sender<Head>>, uri: Uri, body: String) -> String {
    let id = commit(head.borrow().number);
    if uri.path().ends_with("/info/refs") {
        return format!("001e# service=git-upload-pack\n0000003d{id} refs/heads/main\n0000");
    }
    let status: Value = serde_json::from_str(&body).unwrap_or_default();
    if uri.path().ends_with(&id) && status["state"] == "success" {
        head.send_if_modified(|it| it.passed.insert(status["context"].to_string()));
    }
    "[]".into()
}

fn commit(number: usize) -> String {
    format!("c{number:039}")
}
