//! From webhooks to statuses, with a mock of GitHub's status API. The test is the worker.

mod faults;
mod gitlab;
mod pipelines;

use std::{
    collections::BTreeMap,
    fs,
    sync::{Arc, Mutex},
};

use axum::{
    Json, Router,
    extract::{Path, RawQuery},
    http::{HeaderMap, StatusCode, Uri},
    response::IntoResponse as _,
    routing::{get, post},
};
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde_json::{Value, json};
use tokio::{net::TcpListener, runtime::Runtime};

use crate::{
    cluster::{Cluster, wait},
    support::{Answer, exchange, insist, request},
};

const POLLED: &str = "forge = 'github'\npoll_interval = '1s'";
const UNPOLLED: &str = "forge = 'github'\npoll_interval = '0s'";

#[derive(Default)]
struct Forge {
    is_down: bool,
    refused_name: Option<&'static str>,
    retry_after: Option<&'static str>,
    refused: usize,
    lists: usize,
    heads: BTreeMap<String, String>,
    tags: BTreeMap<String, String>,
    /// The commits that the API knows, each with its jobs file.
    commits: BTreeMap<String, Option<String>>,
    /// The history of each commit that can be compared, as digits from the oldest to its own.
    /// Without any, each commit has all smaller digits.
    histories: Vec<&'static str>,
    statuses: Vec<(String, Value)>,
    /// The answers to other requests, by their paths. A POST appends to an array.
    resources: BTreeMap<String, Value>,
}

struct Team {
    cluster: Cluster,
    /// The node that gets all requests.
    node: usize,
    forge: Arc<Mutex<Forge>>,
    _runtime: Runtime,
}

impl Team {
    fn start(size: usize) -> Team {
        Team::with(size, UNPOLLED)
    }

    /// `keys` continue the table `[[repository]]`.
    fn with(size: usize, keys: &str) -> Team {
        let jobs = "\n[[repository.job]]\nname = 'test'\nimage = 'rust:1'\ncommand = 'cargo test'\n\
             [[repository.job]]\nname = 'deploy'\nimage = 'rust:1'\ncommand = 'true'\nbranches = ['release']\nsecrets.KEY = 'key'\n";
        Team::configured(size, &format!("{keys}{jobs}"))
    }

    fn configured(size: usize, keys: &str) -> Team {
        let (runtime, forge) = (Runtime::new().unwrap(), Arc::<Mutex<Forge>>::default());
        forge
            .lock()
            .unwrap()
            .heads
            .insert("old".into(), "f".repeat(40));
        let project =
            async |headers: HeaderMap| match headers["authorization"] == "Bearer the-token" {
                true => Ok(Json(json!({ "full_name": "team/app" }))),
                false => Err(StatusCode::UNAUTHORIZED),
            };
        let state = Arc::clone(&forge);
        let status =
            async move |Path(commit): Path<String>, headers: HeaderMap, Json(body): Json<Value>| {
                let mut forge = state.lock().unwrap();
                if let Some(seconds) = forge.retry_after {
                    forge.refused += 1;
                    return (StatusCode::FORBIDDEN, [("retry-after", seconds)]).into_response();
                }
                if headers["authorization"] == "Bearer used-up" {
                    let quota = [
                        ("x-ratelimit-remaining", "0"),
                        ("x-ratelimit-reset", "99999999999"),
                    ];
                    return (StatusCode::FORBIDDEN, quota).into_response();
                }
                if forge.is_down
                    || forge.refused_name == body["context"].as_str()
                    || headers["authorization"] != "Bearer the-token"
                {
                    forge.refused += 1;
                    return StatusCode::BAD_GATEWAY.into_response();
                }
                let answer = json!({ "pipeline_id": body["pipeline_id"].as_u64().unwrap_or(1) });
                forge.statuses.push((commit, body));
                (StatusCode::CREATED, Json(answer)).into_response()
            };
        let state = Arc::clone(&forge);
        let refs = async move || {
            let mut forge = state.lock().unwrap();
            forge.lists += 1;
            let lines = forge.heads.iter().map(|(branch, commit)| {
                format!("{:04x}{commit} refs/heads/{branch}\n", 57 + branch.len())
            });
            let lines = lines.chain(
                forge
                    .tags
                    .iter()
                    .map(|(tag, id)| format!("{:04x}{id} refs/tags/{tag}\n", 56 + tag.len())),
            );
            match forge.is_down {
                true => "<h1>Maintenance</h1>".to_owned(),
                false => format!(
                    "001e# service=git-upload-pack\n0000{}0000",
                    String::from_iter(lines)
                ),
            }
        };
        let state = Arc::clone(&forge);
        let commit = async move |Path(id): Path<String>| {
            let is_known = state.lock().unwrap().commits.contains_key(&id);
            is_known
                .then(|| Json(json!({ "message": "Subject\n\nBody" })))
                .ok_or(StatusCode::NOT_FOUND)
        };
        let state = Arc::clone(&forge);
        let file = async move |RawQuery(query): RawQuery| {
            let id = query.unwrap().replace("ref=", "");
            let text = state.lock().unwrap().commits.get(&id).cloned().flatten();
            let content = text.map(|text| data_encoding::BASE64_MIME.encode(text.as_bytes()));
            content
                .map(|it| Json(json!({ "content": it })))
                .ok_or(StatusCode::NOT_FOUND)
        };
        let state = Arc::clone(&forge);
        let compare = async move |Path(range): Path<String>| {
            let histories = state.lock().unwrap().histories.clone();
            let history = |id: &str| histories.iter().find(|it| it.ends_with(&id[..1]));
            let (one, other) = range.split_once("...").unwrap();
            if histories.is_empty() {
                return Ok(Json(
                    json!({ "merge_base_commit": { "sha": one.min(other) } }),
                ));
            }
            let Some((one, other)) = history(one).zip(history(other)) else {
                return Err(StatusCode::NOT_FOUND);
            };
            let base = String::from_iter(one.chars().rfind(|it| other.contains(*it)));
            Ok(Json(
                json!({ "merge_base_commit": { "sha": base.repeat(40) } }),
            ))
        };
        let state = Arc::clone(&forge);
        let resource = async move |uri: Uri, body: String| {
            let resources = &mut state.lock().unwrap().resources;
            let found = resources.get_mut(uri.path()).ok_or(StatusCode::NOT_FOUND)?;
            if let Ok(posted) = serde_json::from_str(&body) {
                found.as_array_mut().unwrap().push(posted);
            }
            Ok::<_, StatusCode>(Json(found.clone()))
        };
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let config = format!(
            "public_url = 'https://ci.example'\n[[repository]]\nurl = 'http://{}/team/app'\nwebhook_secret_file = 'secret'\n\
             token_file = 'token'\n{keys}",
            listener.local_addr().unwrap()
        );
        runtime.spawn(
            axum::serve(
                listener,
                Router::new()
                    .route(
                        "/api/v3/repos/team/app/statuses/{commit}",
                        post(status.clone()),
                    )
                    .route(
                        "/api/v4/projects/team%2Fapp/statuses/{commit}",
                        post(status),
                    )
                    .route("/api/v3/repos/team/app", get(project))
                    .route("/api/v3/repos/team/app/git/commits/{id}", get(commit))
                    .route("/api/v3/repos/team/app/contents/ci/jobs.toml", get(file))
                    .route("/api/v3/repos/team/app/compare/{range}", get(compare))
                    .route("/team/app.git/info/refs", get(refs))
                    .fallback(resource),
            )
            .into_future(),
        );
        let mut cluster = Cluster::new(size);
        if size > 1 {
            // `Cluster::leader` sends no token.
            cluster.set("MVM_CI_AUTH", "none");
        }
        // Tasks of a node that is killed wait for their leases.
        cluster.set("MVM_CI_LEASE_MS", if size > 1 { "6000" } else { "600000" });
        for (name, text) in [
            ("mvm-ci.toml", &*config),
            ("secret", "hush\n"),
            ("key", "a key"),
            ("token", "the-token\n"),
        ] {
            fs::write(cluster.directory().join(name), text).unwrap();
        }
        (1..=size).for_each(|node| cluster.start(node));
        (1..=size).for_each(|node| cluster.wait_ready(node));
        Team {
            cluster,
            node: 1,
            forge,
            _runtime: runtime,
        }
    }

    fn send(&self, secret: &str, body: &str) -> Answer {
        let mac = Hmac::<sha2::Sha256>::new_from_slice(secret.as_bytes())
            .unwrap()
            .chain_update(body);
        let signature = format!(
            "sha256={}",
            data_encoding::HEXLOWER.encode(&mac.finalize().into_bytes())
        );
        let headers = [
            (
                "x-github-event",
                if body.contains("pull_request") {
                    "pull_request"
                } else {
                    "push"
                },
            ),
            ("x-hub-signature-256", &signature),
        ];
        exchange(
            self.cluster.address(self.node),
            &request("POST", "/api/v1/webhooks", &headers, body.as_bytes()),
        )
        .unwrap()
    }

    fn move_branch(&self, branch: &str, digit: &str) {
        self.forge
            .lock()
            .unwrap()
            .heads
            .insert(branch.into(), digit.repeat(40));
    }

    /// Delivers a push, and returns its job.
    fn push(&self, branch: &str, before: &str, after: &str) -> String {
        self.move_branch(branch, after);
        self.deliver(&push(branch, before, after))[0]
            .as_str()
            .unwrap()
            .to_owned()
    }

    /// Returns the jobs that a webhook starts.
    fn deliver(&self, body: &str) -> Vec<Value> {
        let task = wait("the push is stored", || {
            let answer = self.send("hush", body);
            answer.json()["task"]
                .as_str()
                .map(str::to_owned)
                .ok_or(answer.text())
        });
        wait("the push has its job", || {
            let task = self.job(&task);
            task["result"]["jobs"]
                .as_array()
                .cloned()
                .ok_or(task.to_string())
        })
    }

    fn job(&self, id: &str) -> Value {
        self.ask("GET", &format!("jobs/{id}"), "").json()["job"].take()
    }

    fn post(&self, path: &str, body: &Value) -> Answer {
        self.ask("POST", path, &body.to_string())
    }

    fn ask(&self, method: &str, path: &str, body: &str) -> Answer {
        self.call(method, &format!("/api/v1/{path}"), body)
    }

    fn call(&self, method: &str, path: &str, body: &str) -> Answer {
        self.call_with(method, path, &[], body)
    }

    fn call_with(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Answer {
        // `public_url` makes a single node require it.
        let token = fs::read_to_string(self.cluster.data_dir(self.node).join("local.token"));
        let bearer = format!("Bearer {}", token.unwrap_or_default().trim());
        let headers = [headers, &[("authorization", &*bearer)]].concat();
        insist(
            self.cluster.address(self.node),
            method,
            path,
            &headers,
            body,
        )
        .unwrap()
    }

    /// Claims whatever is ready, which must be this job alone, and ends it.
    fn finish(&self, id: &str, report: &Value) {
        wait("the job is finished", || {
            let claims = self
                .post(
                    "claims",
                    &json!({ "worker": "w", "slots": 9, "start": true }),
                )
                .json();
            for claim in claims["claims"].as_array().into_iter().flatten() {
                assert_eq!(claim["id"], id);
                self.post(
                    &format!("jobs/{id}/finish"),
                    &json!({ "token": claim["token"], "report": report }),
                );
            }
            self.job(id)["finished_at_ms"]
                .as_i64()
                .ok_or(claims.to_string())
        });
    }

    /// Waits for the latest status of a commit, and returns the job that it links to.
    #[track_caller]
    fn status(&self, digit: &str, state: &str) -> String {
        wait(state, || {
            let forge = self.forge.lock().unwrap();
            let latest = forge
                .statuses
                .iter()
                .rfind(|(commit, _)| *commit == digit.repeat(40))
                .filter(|(_, status)| status["state"] == state);
            let link = latest.and_then(|(_, status)| {
                status["target_url"]
                    .as_str()?
                    .strip_prefix("https://ci.example/jobs/")
            });
            link.map(str::to_owned)
                .ok_or(format!("{:?}", forge.statuses))
        })
    }
}

fn push(branch: &str, before: &str, after: &str) -> String {
    let name = format!("refs/heads/{branch}");
    json!({ "ref": name, "before": before.repeat(40), "after": after.repeat(40), "repository": { "full_name": "team/app" } }).to_string()
}

fn pull_request(head: &str) -> String {
    let request = json!({ "head": { "sha": head.repeat(40), "repo": { "id": 2 } }, "base": { "repo": { "id": 1 } } });
    json!({ "action": "opened", "number": 1, "pull_request": request, "repository": { "full_name": "team/app" } }).to_string()
}

fn success() -> Value {
    json!({ "report": "succeeded", "result": null })
}

#[test]
fn statuses_arrive_although_the_forge_is_down_and_the_leader_dies() {
    let mut team = Team::start(3);
    team.node = team.cluster.leader();
    let job = team.push("main", "0", "a");
    assert_eq!(team.status("a", "pending"), job);
    team.forge.lock().unwrap().is_down = true;
    team.finish(&job, &success());
    wait("a post fails", || {
        (team.forge.lock().unwrap().refused > 0)
            .then_some(())
            .ok_or(String::new())
    });
    team.cluster.kill(team.node);
    team.node = 1 + team.node % 3;
    team.forge.lock().unwrap().is_down = false;
    assert_eq!(team.status("a", "success"), job);
    assert_eq!(team.push("main", "0", "a"), job, "a replay at another node");

    // A webhook is sent only once, here while there is no majority.
    let other = 1 + team.node % 3;
    team.cluster.kill(other);
    assert_eq!(team.send("hush", &push("main", "a", "b")).status, 504);
    team.cluster.start(other);
    team.status("b", "pending");
}

#[test]
fn a_push_cancels_only_the_older_jobs_of_its_branch() {
    let team = Team::start(1);
    let main = team.push("main", "0", "a");
    team.finish(&main, &success());
    team.status("a", "success");
    let first = team.push("$(id)", "0", "a");
    team.status("a", "pending");
    let second = team.push("$(id)", "a", "b");
    assert_eq!(
        team.status("a", "success"),
        main,
        "the commit keeps its result"
    );
    let other = team.push("--upload-pack=x", "0", "c");
    let newest = team.push("$(id)", "c", "d");
    assert!(
        team.deliver(&push("$(id)", "b", "c")).is_empty(),
        "it comes late"
    );
    assert_eq!(team.status("b", "error"), second);
    assert_eq!(
        [first, second, other, newest].map(|id| team.job(&id)["state"].clone()),
        ["cancelled", "cancelled", "pending", "pending"]
    );
    let reset = team.push("$(id)", "d", "c");
    assert_eq!(team.job(&reset)["state"], "pending");
    team.status("d", "error");
}

#[test]
fn a_retry_updates_the_status() {
    let team = Team::start(1);
    let job = team.push("main", "0", "a");
    team.finish(
        &job,
        &json!({ "report": "failed", "error": "exit code 1", "permanent": false }),
    );
    team.status("a", "failure");
    wait("the job is retried", || {
        let answer = team.post(&format!("jobs/{job}/retry"), &json!({}));
        (team.job(&job)["state"] == "pending")
            .then_some(())
            .ok_or(answer.text())
    });
    team.status("a", "pending");
    team.finish(&job, &success());
    team.status("a", "success");
}

#[test]
fn bad_webhooks_change_nothing() {
    let team = Team::start(1);
    let body = push("main", "0", "a");
    assert_eq!(team.send("wrong", &body).status, 403);
    assert_eq!(team.send("hush", "{").status, 400);
    assert_eq!(
        team.send("hush", &(body + &" ".repeat(30_000_000))).status,
        413
    );
    assert!(
        team.post(
            "jobs",
            &json!({ "kind": mvm_node_core::TASK_KIND, "payload": {} })
        )
        .text()
        .contains("only webhooks")
    );
    assert_eq!(team.ask("GET", "jobs", "").json()["jobs"], json!([]));
}

#[test]
fn a_fork_does_not_replace_the_result_of_a_branch() {
    let team = Team::start(1);
    let job = team.push("main", "0", "a");
    team.status("a", "pending");
    team.finish(&job, &success());
    team.status("a", "success");
    team.forge.lock().unwrap().statuses.clear();
    team.deliver(&pull_request("a"));
    assert_eq!(team.status("a", "success"), job);
}

#[test]
fn a_cancelled_job_does_not_replace_the_result_of_a_fork() {
    let team = Team::start(1);
    let jobs = team.deliver(&pull_request("a"));
    team.finish(jobs[0].as_str().unwrap(), &success());
    team.status("a", "success");
    team.push("main", "0", "a");
    team.status("a", "pending");
    team.push("main", "a", "b");
    assert_eq!(team.status("a", "success"), jobs[0]);
}

#[test]
fn a_job_waits_until_its_predecessor_has_stopped() {
    let team = Team::start(1);
    let old = team.push("main", "0", "a");
    let claim = || {
        team.post("claims", &json!({ "worker": "w", "start": true }))
            .json()["claims"]
            .take()
    };
    wait("the job is claimed", || {
        (claim()[0]["id"] == old).then_some(()).ok_or(String::new())
    });
    let new = team.push("main", "a", "b");
    assert_eq!(team.job(&old)["cancel_requested"], true);
    assert_eq!(claim(), json!([]));
    team.post(
        &format!("jobs/{old}/finish"),
        &json!({ "token": 1, "report": { "report": "cancelled" } }),
    );
    team.finish(&new, &success());
}

#[test]
fn no_status_is_posted_before_a_push_has_all_its_jobs() {
    let team = Team::start(1);
    team.deliver(&push("release", "0", "a"));
    let all = team.ask("GET", "jobs?order=oldest_first", "").json()["jobs"].take();
    assert_eq!([1, 2].map(|job| &all[job]["kind"]), ["machine"; 2]);
    assert_eq!(
        [3, 4].map(|report| &all[report]["dependencies"][0]),
        [&all[0]["id"]; 2]
    );
}

#[test]
fn only_the_head_keeps_its_jobs_in_whatever_order_webhooks_arrive() {
    let team = Team::start(1);
    // `ab` is a push from a to b, and `(ab)` is its late webhook.
    for (branch, arrivals, head) in [
        ("two-steps-late", "bc cd (ab)", "d"),
        ("one-missed", "0a bc", "c"),
        ("reset-after-a-missed-one", "ab ca", "a"),
        ("reset-before-a-late-one", "ab bc da (cd)", "a"),
        ("created-again", "ab 0a", "a"),
    ] {
        let mut jobs = Vec::new();
        for arrival in arrivals.split(' ') {
            let (before, after) = arrival.trim_matches(['(', ')']).split_at(1);
            if !arrival.starts_with('(') {
                team.move_branch(branch, after);
            }
            jobs.extend(team.deliver(&push(branch, before, after)));
        }
        let jobs = jobs.iter().map(|id| team.job(id.as_str().unwrap()));
        let pending = jobs
            .filter(|job| job["state"] == "pending")
            .map(|job| job["payload"]["revision"].clone());
        assert_eq!(Vec::from_iter(pending), [head.repeat(40)], "{branch}");
    }
}

#[test]
fn only_a_reset_waits_for_a_forge_that_is_down() {
    let team = Team::start(1);
    team.forge.lock().unwrap().is_down = true;
    let old = team.push("main", "0", "a");
    team.push("main", "a", "b");
    assert_eq!(team.job(&old)["state"], "cancelled");
    team.move_branch("main", "a");
    team.send("hush", &push("main", "b", "a"));
    wait("the task fails", || {
        let jobs = team.ask("GET", "jobs", "").text();
        jobs.find("could not list the branches").ok_or(jobs)
    });
    team.forge.lock().unwrap().is_down = false;
    assert_eq!(team.deliver(&push("main", "b", "a")).len(), 1);
}
