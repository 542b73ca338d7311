//! Pushes across an upgrade, with a stand-in for GitLab. A worker of the last release runs their
//! jobs in machines.

use std::collections::BTreeMap;

use axum::{
    Json, Router, extract,
    http::StatusCode,
    routing::{get, post},
};
use mvm_machine_core::{arch, cache::Cache, image};
use serde_json::json;
use tokio::{net::TcpListener, sync::watch};

use super::*;
use crate::http::insist;

/// Creates a repository, and an image with BusyBox (`$1`) for an architecture (`$2`).
const SETUP: &str = r#"git init -qb main; git config uploadpack.allowAnySHA1InWant true
    git config user.name t; git config user.email t@example.org; echo hush-hush >secret
    install -D "$1" bin/sh; tar --mtime=@0 -cf layer.tar bin
    printf '{"architecture":"%s","os":"linux","config":{},
        "rootfs":{"type":"layers","diff_ids":["sha256:%.64s"]}}' "$2" "$(sha256sum layer.tar)" >c.json
    echo '[{"Config":"c.json","RepoTags":["test:1"],"Layers":["layer.tar"]}]' >manifest.json
    tar -cf image.tar manifest.json c.json layer.tar"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds the last release"]
async fn waiting_pushes_of_killed_nodes_are_deployed_in_order() {
    let mut team = Team::start().await;
    for node in team.cluster.nodes() {
        team.push(node).await;
    }
    // Without the forge, the last push gets no jobs.
    shell(team.folder.path(), "touch down", &[]);
    team.deliver(NodeId(1));
    for node in team.cluster.nodes() {
        team.cluster.kill(node);
    }
    shell(team.folder.path(), "rm down", &[]);
    team.cluster.program = env!("CARGO_BIN_EXE_mvm-ci").into();
    team.start_nodes(&team.cluster.nodes()).await;
    team.await_status(3, "pending").await;
    team.push(NodeId(1)).await;
    let _worker = team.old_worker();
    team.check_deployments().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds the last release"]
async fn nodes_are_upgraded_one_at_a_time_while_pushes_arrive() {
    let mut team = Team::start().await;
    let _worker = team.old_worker();
    team.push(NodeId(1)).await;
    team.cluster.program = env!("CARGO_BIN_EXE_mvm-ci").into();
    let leader = team.cluster.leader().await;
    for node in [team.cluster.others(leader), vec![leader]].concat() {
        team.cluster.stop(node);
        team.push(team.cluster.others(node)[0]).await;
        team.start_nodes(&[node]).await;
        team.push(node).await;
        team.await_status(team.commits.len() - 2, "success").await;
    }
    team.push(leader).await;
    team.check_deployments().await;
}

struct Team {
    cluster: Cluster,
    folder: tempfile::TempDir,
    commits: Vec<String>,
    /// The latest status of each commit's deployment.
    statuses: watch::Sender<BTreeMap<String, Value>>,
}

impl Team {
    /// Starts three nodes of the last release.
    async fn start() -> Team {
        let mut team = Team {
            cluster: Cluster::new(Duration::from_secs(15)),
            folder: tempfile::tempdir().unwrap(),
            commits: Vec::new(),
            statuses: watch::Sender::default(),
        };
        let tools = image::tools(&Cache::for_user().unwrap()).unwrap();
        shell(
            team.folder.path(),
            SETUP,
            &[tools.to_str().unwrap(), arch::HOST.debian],
        );
        let (url, root) = (team.serve_forge().await, team.folder.path().display());
        let job = format!("[[repository.job]]\nimage = '{root}/image.tar'\ncommand = ':'");
        let node = format!(
            "auth = 'none'\npublic_url = 'https://ci.example'\n\
             [[repository]]\nurl = '{url}/app'\nforge = 'gitlab'\npoll_interval = '0s'\n\
             webhook_secret_file = '{root}/secret'\ntoken_file = '{root}/secret'\n\
             {job}\nname = 'test'\n{job}\nname = 'ship'\nneeds = ['test']\ndeployment = true"
        );
        let worker = format!(
            "[machines]\nimage_folders = ['{root}']\n\
             sizes.default = {{ memory_mib = 256, disk_mib = 64 }}\n\
             [[machines.source]]\nurl = '{url}'"
        );
        fs::write(format!("{root}/node.toml"), node).unwrap();
        fs::write(format!("{root}/worker.toml"), worker).unwrap();
        team.cluster.program = released_program();
        team.start_nodes(&team.cluster.nodes()).await;
        team
    }

    /// Returns the URL of the repository's group.
    async fn serve_forge(&self) -> String {
        type Folder = extract::State<PathBuf>;
        let refs = async |folder: Folder| {
            let script = "echo '001e# service=git-upload-pack'; printf 0000
                git upload-pack --stateless-rpc --advertise-refs .";
            let kind = [(
                "content-type",
                "application/x-git-upload-pack-advertisement",
            )];
            match folder.join("down").exists() {
                true => Err(StatusCode::BAD_GATEWAY),
                false => Ok((kind, shell(&folder, script, &[]))),
            }
        };
        let fetch = async |folder: Folder, request: String| {
            let script = r#"printf %s "$1" | git upload-pack --stateless-rpc . || true"#;
            shell(&folder, script, &[&request])
        };
        let merge_base = async |folder: Folder, query: extract::RawQuery| {
            let commits = query.0.unwrap().replace("refs[]=", "").replace('&', " ");
            shell(
                &folder,
                r#"printf '{"id": "%s"}' $(git merge-base $1)"#,
                &[&commits],
            )
        };
        let statuses = self.statuses.clone();
        let status = async move |commit: extract::Path<String>, Json(body): Json<Value>| {
            if body["context"] == "mvm-ci/ship" {
                statuses.send_modify(|all| all.extend([(commit.0, body)]));
            }
        };
        let project = "/api/v4/projects/team%2Fapp";
        let routes = Router::new()
            .route("/team/{name}/info/refs", get(refs))
            .route("/team/{name}/git-upload-pack", post(fetch))
            .route(&format!("{project}/repository/merge_base"), get(merge_base))
            .route(&format!("{project}/statuses/{{commit}}"), post(status))
            .with_state(self.folder.path().to_owned());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/team", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, routes).into_future());
        url
    }

    async fn start_nodes(&mut self, nodes: &[NodeId]) {
        let config = format!("--config={}/node.toml", self.folder.path().display());
        for node in nodes {
            self.cluster.start_with(*node, &[&config], &[]);
        }
        for node in nodes {
            self.cluster.ready(*node).await;
        }
    }

    fn old_worker(&self) -> Worker {
        let servers = Vec::from_iter(self.cluster.nodes().iter().map(|it| self.cluster.url(*it)));
        let mut command = Command::new(released_program());
        command.args("worker --slots 2 --config worker.toml --data-dir worker".split(' '));
        command.env("MVM_CI_SERVER", servers.join(","));
        Worker(command.current_dir(&self.folder).spawn().unwrap())
    }

    /// Makes a commit, sends its webhook to a node, and returns its task.
    fn deliver(&mut self, node: NodeId) -> String {
        let script = "git commit -qm change --allow-empty; printf %s $(git rev-parse HEAD)";
        let commit = String::from_utf8(shell(self.folder.path(), script, &[])).unwrap();
        let event = json!({
            "ref": "refs/heads/main", "before": self.commits.last(), "after": commit,
            "project": { "path_with_namespace": "team/app" },
        });
        self.commits.push(commit);
        let address = self
            .cluster
            .url(node)
            .replace("http://", "")
            .parse()
            .unwrap();
        let headers = [
            ("x-gitlab-event", "Push Hook"),
            ("x-gitlab-token", "hush-hush"),
        ];
        let answer = insist(
            address,
            "POST",
            "/api/v1/webhooks",
            &headers,
            &event.to_string(),
        );
        answer.unwrap().json()["task"].as_str().unwrap().to_owned()
    }

    async fn push(&mut self, node: NodeId) {
        let path = format!("/api/v1/jobs/{}", self.deliver(node));
        let probe = async || {
            let task = self.cluster.get(node, &path).await?.1;
            task.pointer("/job/result/jobs/1")
                .map(drop)
                .ok_or(task.to_string())
        };
        self.cluster.wait("the push has its jobs", probe).await;
    }

    /// Returns the path of the deployment of the push with this index.
    async fn await_status(&self, index: usize, state: &str) -> String {
        let probe = async || {
            let status = json!(self.statuses.borrow().get(&self.commits[index]));
            let link = status["target_url"]
                .as_str()
                .filter(|_| status["state"] == state);
            Ok(link
                .ok_or(status.to_string())?
                .replace("https://ci.example", "/api/v1"))
        };
        self.cluster.wait_within(3 * HANG, state, probe).await
    }

    /// Checks that each commit is deployed once, after the end of the previous deployment.
    async fn check_deployments(&self) {
        let mut previous_end = None;
        for index in 0..self.commits.len() {
            let path = self.await_status(index, "success").await + "/attempts";
            let attempts = self.cluster.get(NodeId(1), &path).await.unwrap().1["attempts"].take();
            assert!(attempts[1].is_null(), "{attempts}");
            assert!(
                attempts[0]["started_at_ms"].as_i64() > previous_end,
                "{attempts}"
            );
            previous_end = attempts[0]["ended_at_ms"].as_i64();
        }
    }
}

fn shell(folder: &Path, script: &str, arguments: &[&str]) -> Vec<u8> {
    let mut command = Command::new("sh");
    command.args(["-ec", script, "sh"]).args(arguments);
    let output = command.current_dir(folder).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    output.stdout
}
