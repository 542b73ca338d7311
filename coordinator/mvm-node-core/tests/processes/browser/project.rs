//! A [`Site`] with a repository, on a stand-in for Gitea that lists refs and accepts all statuses.

use std::{
    collections::BTreeMap,
    fs,
    sync::{Arc, Mutex},
};

use axum::{Json, Router, routing::get};
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde_json::{Value, json};
use tokio::{net::TcpListener, runtime::Runtime};

use super::site::Site;
use crate::cluster::{Cluster, wait};

pub(super) struct Project {
    pub(super) site: Site,
    pub(super) url: String,
    refs: Arc<Mutex<BTreeMap<String, String>>>,
    _runtime: Runtime,
}

impl Project {
    /// `jobs` has the keys of each job, apart from its image.
    pub(super) fn start(jobs: &[&str]) -> Self {
        let runtime = Runtime::new().unwrap();
        let refs = Arc::<Mutex<BTreeMap<String, String>>>::default();
        let listed = Arc::clone(&refs);
        let list = async move || {
            let refs = listed.lock().unwrap();
            let lines = refs
                .iter()
                .map(|(name, id)| format!("{:04x}{id} {name}\n", 46 + name.len()));
            format!(
                "001e# service=git-upload-pack\n0000{}0000",
                String::from_iter(lines)
            )
        };
        let forge = Router::new()
            .route("/team/app.git/info/refs", get(list))
            .fallback(async || Json(json!({ "full_name": "team/app", "commits": [] })));
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}/team/app", listener.local_addr().unwrap());
        runtime.spawn(axum::serve(listener, forge).into_future());
        let mut config = format!(
            "public_url = 'https://ci.example'\n[[repository]]\nurl = '{url}'\nforge = 'gitea'\n\
             poll_interval = '0s'\nwebhook_secret_file = 'secret'\ntoken_file = 'secret'\n"
        );
        for job in jobs {
            config += &format!("[[repository.job]]\nimage = 'rust:1'\n{job}\n");
        }
        let mut cluster = Cluster::new(1);
        cluster.set("MVM_CI_TOKENS", cluster.directory().join("tokens.toml"));
        for (name, text) in [
            ("mvm-ci.toml", &*config),
            ("secret", "hush-hush"),
            ("key", "hush-hush"),
        ] {
            fs::write(cluster.directory().join(name), text).unwrap();
        }
        Self {
            site: Site::start(cluster),
            url,
            refs,
            _runtime: runtime,
        }
    }

    /// Pushes to a ref such as `heads/main`. Returns the pages of the jobs.
    pub(super) fn push(&self, name: &str, author: &str, message: &str) -> Vec<String> {
        let (name, id) = (format!("refs/{name}"), commit(message));
        let before = self.refs.lock().unwrap().insert(name.clone(), id.clone());
        let head = json!({ "id": id, "message": message, "author": { "name": author } });
        let body = json!({ "ref": name, "before": before, "after": id, "head_commit": head });
        self.deliver("push", body)
    }

    pub(super) fn request_from_fork(&self, number: u64, author: &str, title: &str) -> Vec<String> {
        let request = json!({
            "title": title, "user": { "login": author },
            "head": { "sha": commit(title), "repo": { "id": 2 } }, "base": { "repo": { "id": 1 } },
        });
        let body = json!({ "action": "opened", "number": number, "pull_request": request });
        self.deliver("pull_request", body)
    }

    fn deliver(&self, event: &str, mut body: Value) -> Vec<String> {
        body["repository"] = json!({ "full_name": "team/app" });
        let body = body.to_string();
        let mac = Hmac::<sha2::Sha256>::new_from_slice(b"hush-hush").unwrap();
        let signature =
            data_encoding::HEXLOWER.encode(&mac.chain_update(&body).finalize().into_bytes());
        let headers = [("x-gitea-event", event), ("x-gitea-signature", &signature)];
        wait("the push has its jobs", || {
            let stored = self
                .site
                .send("POST", "/api/v1/webhooks", &headers, &body)
                .json();
            let id = stored["task"].as_str().ok_or(stored.to_string())?;
            let task = self.site.get(&format!("/api/v1/jobs/{id}")).json();
            let jobs = task["job"]["result"]["jobs"]
                .as_array()
                .ok_or(task.to_string())?;
            Ok(jobs
                .iter()
                .map(|id| format!("/jobs/{}", id.as_str().unwrap()))
                .collect())
        })
    }

    /// Starts a job, and those before it in the queue.
    pub(super) fn begin(&self, job: &str) {
        wait("the job runs", || {
            if self.site.state(job) == "in_progress" {
                return Ok(());
            }
            self.site.claim();
            Err(self.site.get(&format!("/api/v1{job}")).text())
        });
    }

    pub(super) fn pass(&self, job: &str) {
        self.begin(job);
        self.site
            .finish(job, 1, json!({ "report": "succeeded", "result": null }));
    }

    pub(super) fn fail(&self, job: &str) {
        self.begin(job);
        self.site.finish(
            job,
            1,
            json!({ "report": "failed", "error": "exit code 101", "permanent": true }),
        );
    }
}

/// Returns the id of the commit with this message.
pub(super) fn commit(message: &str) -> String {
    blake3::hash(message.as_bytes()).to_hex()[..40].to_owned()
}
