//! From `git push` to the commit's status, with a stand-in for GitHub on loopback.

use std::{io::Write as _, path::PathBuf, process::Command, sync::Arc};

use axum::{
    Json, Router,
    extract::{Path, State},
    http::{StatusCode, header::CONTENT_TYPE},
    response::IntoResponse,
    routing::{get, post},
};
use tokio::{net::TcpListener, runtime::Runtime, sync::watch};

use super::*;

const SECRET: &str = "the-webhook-secret";

#[test]
fn a_push_runs_in_a_machine_and_its_commit_gets_the_result() {
    let (directory, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let setup = format!("git init -qb main --bare app; echo {SECRET} >secret; echo a-token >token");
    shell(directory.path(), &setup);
    let forge = Arc::new(Forge {
        repository: directory.path().join("app"),
        statuses: watch::Sender::new(Vec::new()),
    });
    let (url, root) = (serve(&runtime, &forge), directory.path().display());
    let ci = Ci::start(&format!(
        "[[repository]]\nurl = '{url}'\nforge = 'github'\npoll_interval = '0s'\n\
         webhook_secret_file = '{root}/secret'\ntoken_file = '{root}/token'\n\
         [[repository.job]]\nname = 'test'\nimage = '$PROJECT/image.tar'\ncommand = '. ./ci.sh'"
    ));

    let mut before = "0".repeat(40);
    for (code, result, ending) in [(0, "success", "completed"), (1, "failure", "failed")] {
        // Only the machine has this file.
        let script = format!("echo {code} at $MVM_CI_COMMIT $(cat /store/seed); exit {code}");
        ci.project.write("repo/ci.sh", &script);
        let printed = ci.in_repository(&format!(
            "git add .; git commit -qm change; git push -q '{root}/app' main; git rev-parse HEAD"
        ));
        let commit = printed.trim().to_owned();
        send_webhook(&ci, &before, &commit);

        ci.wait("the commit has a result", || {
            let statuses = forge.statuses_of(&commit);
            statuses.iter().any(|status| status["state"] != "pending")
        });
        let statuses = forge.statuses_of(&commit);
        let last = statuses.last().unwrap();
        let link = last["target_url"].as_str().unwrap();
        let id = link.strip_prefix("https://ci.example/jobs/").unwrap();
        assert_has(
            &ci.ends(id, ending),
            &[&format!("{code} at {commit} from the image")],
        );
        let mut states = Vec::from_iter(statuses.iter().filter_map(|it| it["state"].as_str()));
        states.dedup();
        assert_eq!(states, ["pending", result]);
        assert_eq!(last["context"], "mvm-ci/test");
        before = commit;
    }
}

/// Delivers the signed event of a push to `main`, and repeats it while the node is unavailable.
fn send_webhook(ci: &Ci, before: &str, after: &str) {
    let event = json!({
        "ref": "refs/heads/main", "before": before, "after": after,
        "repository": { "full_name": "team/app" },
    });
    let sign =
        format!("import hmac; print(hmac.digest(b'{SECRET}', input().encode(), 'sha256').hex())");
    let script = format!(
        r#"signature=$(echo '{event}' | python3 -c "{sign}") &&
        curl -fsS --noproxy '*' --retry 6 --max-time 60 -H 'content-type: application/json' \
            -H 'x-github-event: push' -H "x-hub-signature-256: sha256=$signature" \
            -d '{event}' {}/api/v1/webhooks"#,
        ci.server
    );
    shell(ci.project.path(), &script);
}

/// A bare repository, and the statuses of its commits in the order of arrival.
struct Forge {
    repository: PathBuf,
    statuses: watch::Sender<Vec<(String, Value)>>,
}

impl Forge {
    fn statuses_of(&self, commit: &str) -> Vec<Value> {
        let all = self.statuses.borrow();
        let own = all.iter().filter(|(id, _)| id == commit);
        own.map(|(_, status)| status.clone()).collect()
    }

    fn upload_pack(&self, flags: &[&str], request: &[u8]) -> Vec<u8> {
        let mut git = Command::new("git")
            .args(["upload-pack", "--stateless-rpc"])
            .args(flags)
            .arg(&self.repository)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        git.stdin.take().unwrap().write_all(request).unwrap();
        git.wait_with_output().unwrap().stdout
    }
}

/// Serves the forge while the runtime lives, and returns the repository's URL.
fn serve(runtime: &Runtime, forge: &Arc<Forge>) -> String {
    let project = async || Json(json!({ "full_name": "team/app" }));
    let routes = Router::new()
        .route("/api/v3/repos/team/app", get(project))
        .route("/api/v3/repos/team/app/statuses/{commit}", post(add_status))
        .route("/team/{name}/info/refs", get(list_refs))
        .route("/team/{name}/git-upload-pack", post(fetch))
        .with_state(Arc::clone(forge));
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let url = format!("http://{}/team/app", listener.local_addr().unwrap());
    runtime.spawn(async move { axum::serve(listener, routes).await.unwrap() });
    url
}

async fn add_status(
    State(forge): State<Arc<Forge>>,
    Path(commit): Path<String>,
    Json(status): Json<Value>,
) -> StatusCode {
    forge.statuses.send_modify(|all| all.push((commit, status)));
    StatusCode::CREATED
}

async fn list_refs(State(forge): State<Arc<Forge>>) -> impl IntoResponse {
    let mut list = b"001e# service=git-upload-pack\n0000".to_vec();
    list.extend(forge.upload_pack(&["--advertise-refs"], b""));
    let kind = "application/x-git-upload-pack-advertisement";
    ([(CONTENT_TYPE, kind)], list)
}

/// Holds a commit back until it has a status: a job that ended sooner would never be shown as pending.
async fn fetch(State(forge): State<Arc<Forge>>, request: String) -> impl IntoResponse {
    let mut statuses = forge.statuses.subscribe();
    let posted = statuses.wait_for(|all| all.iter().any(|(id, _)| request.contains(id.as_str())));
    drop(posted.await.unwrap());
    let kind = "application/x-git-upload-pack-result";
    (
        [(CONTENT_TYPE, kind)],
        forge.upload_pack(&[], request.as_bytes()),
    )
}
