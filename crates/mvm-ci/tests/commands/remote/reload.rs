//! A node that reloads its configuration.

use std::fs;

use axum::{Router, http::StatusCode, routing::get};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::{net::TcpListener, runtime::Runtime};

use super::team::{Team, wait};
use crate::http::{Answer, insist};

const APPLIED: &str = "reloaded the configuration";
const REFUSED: &str = "could not use the new configuration";

struct Node {
    team: Team,
    /// The file of its start.
    base: String,
}

impl Node {
    fn start() -> Self {
        let team = Team::start(1, "");
        let base = fs::read_to_string(team.path("node1.toml")).unwrap();
        Self { team, base }
    }

    #[track_caller]
    fn reload(&self, settings: &str, outcome: &str) {
        let node = &self.team.nodes[0];
        let before = node.log().len();
        fs::write(
            self.team.path("node1.toml"),
            format!("{}{settings}", self.base),
        )
        .unwrap();
        node.signal(Signal::HUP);
        wait(outcome, || {
            let log = node.log().split_off(before);
            log.contains(outcome).then_some(()).ok_or(log)
        });
    }

    fn ask(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &Value) -> Answer {
        let address = self.team.server["http://".len()..].parse().unwrap();
        let bearer = format!("Bearer {}", self.team.admin);
        let headers = [headers, &[("authorization", &bearer)]].concat();
        insist(address, method, path, &headers, &body.to_string()).unwrap()
    }

    #[track_caller]
    fn check_metric(&self, line: &str) {
        let metrics = self.ask("GET", "/metrics", &[], &Value::Null).text();
        assert!(metrics.contains(&format!("\nmvm_ci_{line}\n")), "{metrics}");
    }
}

#[test]
fn slots_and_labels_change_while_a_job_runs() {
    let mut node = Node::start();
    let team = &node.team;
    let long = team.submit(&format!("echo began; {}", team.gate("end")), &[]);
    let labelled = team.submit("true", &["--label", "gpu"]);
    node.reload("slots = 2", APPLIED);
    team.wait_for_output(&long, "began\n");
    node.reload("slots = 2\nlabels = ['gpu']", APPLIED);
    assert_eq!(team.wait_for(&labelled, "completed"), ["node1 succeeded"]);

    node.reload(
        "slots = 0\nlease_ms = 9000",
        "need a restart settings=\"lease_ms\"",
    );
    node.check_metric("config_restart_needed 1");
    let waiting = team.submit("true", &[]);
    // This error is found last, when the file is opened.
    node.base = node.base.replace("tokens.toml", "missing.toml");
    node.reload("slots = 3", REFUSED);
    node.check_metric("config_reload_failed 1");
    node.check_metric("worker_slots 0");
    team.open("end");
    assert_eq!(team.wait_for(&long, "completed"), ["node1 succeeded"]);
    assert!(team.wait_for(&waiting, "pending").is_empty());
}

#[test]
fn the_status_shows_invalid_files_and_repositories_that_differ() {
    let team = Team::start(3, "");
    let shows = |text: &str, is_expected: bool| {
        wait(text, || {
            let status = team.run(&["cluster", "status"]).1;
            let holds = status.contains("leads") && status.contains(text) == is_expected;
            holds.then_some(()).ok_or(status)
        });
    };
    let append = |name: &str, text: &str| {
        let before = fs::read_to_string(team.path(name)).unwrap();
        fs::write(team.path("next"), format!("{before}{text}")).unwrap();
        fs::rename(team.path("next"), team.path(name)).unwrap();
        before
    };
    let tokens = append("tokens.toml", "a stray line\n");
    shows("problem: node 2 could not reload", true);
    fs::write(team.path("tokens.toml"), tokens).unwrap();
    shows("problem:", false);

    let forge = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    fs::write(team.path("secret"), "a secret").unwrap();
    let settings = format!(
        "retain_days = 0\npublic_url = 'http://localhost'\n\
         [[repository]]\nurl = 'http://{}/team/app'\nforge = 'gitea'\n\
         webhook_secret_file = 'secret'\ntoken_file = 'secret'\n\
         [[repository.job]]\nname = 'test'\nimage = 'rust:1'\ncommand = 'true'\n",
        forge.local_addr().unwrap()
    );
    append("node1.toml", &settings);
    team.nodes[0].signal(Signal::HUP);
    shows("problem: node 2 has no [[repository]]", true);
    shows("retain_days: node 1 has 0, node 2 has unset", true);
}

#[test]
fn repositories_jobs_and_secrets_change() {
    let (node, runtime) = (Node::start(), Runtime::new().unwrap());
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let url = format!("http://{}/team/app", listener.local_addr().unwrap());
    let commit = "1".repeat(40);
    let refs = format!(
        "001e# service=git-upload-pack\n0000003a{commit} refs/heads/a\n003a{commit} refs/heads/b\n0000"
    );
    let renamed = r#"{ "path_with_namespace": "team/new" }"#;
    // job=[{name='b',image='a',command='a',secrets=['KEY']}]
    let file = "am9iPVt7bmFtZT0nYicsaW1hZ2U9J2EnLGNvbW1hbmQ9J2EnLHNlY3JldHM9WydLRVknXX1d";
    let file = json!({ "encoding": "base64", "content": file }).to_string();
    let forge = Router::new()
        .route("/api/v4/projects/team%2Fapp", get(renamed))
        .route("/api/v4/projects/team%2Fapp/repository/files/ci", get(file))
        .route("/team/app.git/info/refs", get(refs))
        .fallback((StatusCode::CREATED, "{}"));
    runtime.spawn(axum::serve(listener, forge).into_future());
    let settings = |name: &str| {
        fs::write(node.team.path(name), format!("secret-{name}")).unwrap();
        let table = match name {
            "b" => "jobs_file = 'ci'\n[[repository.allow]]\nbranches = ['b']".into(),
            _ => format!("[[repository.job]]\nname = '{name}'\nimage = 'rust:1'\ncommand = 'true'"),
        };
        format!(
            "public_url = 'http://localhost'\n\
             [[repository]]\nurl = '{url}'\nforge = 'gitlab'\n\
             webhook_secret_file = '{name}'\ntoken_file = '{name}'\n\
             {table}\nsecrets.KEY = '{name}'\n"
        )
    };
    let push = |branch: &str| {
        let secret = format!("secret-{branch}");
        let headers = [("x-gitlab-event", "Push Hook"), ("x-gitlab-token", &secret)];
        let body = json!({
            "ref": format!("refs/heads/{branch}"),
            "before": "0".repeat(40),
            "after": commit,
            "project": { "path_with_namespace": "team/app" },
        });
        node.ask("POST", "/api/v1/webhooks", &headers, &body).status
    };
    assert_eq!(push("a"), 404);
    for name in ["a", "b"] {
        node.reload(&settings(name), APPLIED);
        node.reload(&format!("{}time_limit = 'soon'", settings("c")), REFUSED);
        assert!(matches!(push(name), 200 | 202));
        let job = wait("the job", || {
            let offer = json!({ "worker": "w", "kinds": ["machine"] });
            let claims = node.ask("POST", "/api/v1/claims", &[], &offer).json();
            claims
                .pointer("/claims/0/payload")
                .cloned()
                .ok_or(claims.to_string())
        });
        assert_eq!(job["name"], name);
        assert_eq!(job["secret_environment"]["KEY"], format!("secret-{name}"));
    }
    // No webhook has the new name, so the node has asked the forge.
    node.team.nodes[0].wait_for_log("it was renamed to");
    wait("the status shows the rename", || {
        let status = node.team.run(&["cluster", "status"]).1;
        status.contains("team/new").then_some(()).ok_or(status)
    });
    assert_eq!(push("a"), 403);
    node.reload("", APPLIED);
    assert_eq!(push("b"), 404);
}

#[test]
fn a_lower_retention_prunes_jobs() {
    let node = Node::start();
    let jobs = [(); 2].map(|()| node.team.submit("true", &[]));
    for job in &jobs {
        node.team.succeed(&["job", "cancel", job]);
    }
    node.reload("retain_jobs = 1", APPLIED);
    wait("one job is left", || {
        let list = node.team.succeed(&["job", "list"]);
        (!list.contains(&jobs[0]) && list.contains(&jobs[1]))
            .then_some(())
            .ok_or(list)
    });
}
