//! `GET /api/v1/jobs/{id}/attempts/{attempt}/{stream}`: what an attempt wrote, beyond what the log keeps.
//!
//! The output of a node's own worker is on that node, and others send the client there. Output that
//! was uploaded or handed over is passed on, like an artifact.

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::{OriginalUri, State},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use mvm_api_core::ArtifactsReceived;
use mvm_exec::Stream;
use mvm_queue_core::{Attempt, FencingToken, JobId};
use tokio::fs::File;

use super::{
    App, artifacts,
    download::download,
    problem::Problem,
    store_calls::{Named, NamedJob, number},
};
use crate::{
    artifacts::{Kind, is_remote},
    store::Store,
};

pub(super) async fn output<S: Store>(
    State(app): State<Arc<App<S>>>,
    Named((job, attempt, name)): Named<(String, String, String)>,
    OriginalUri(uri): OriginalUri,
) -> Result<Response, Problem> {
    let job = JobId(job);
    let token = FencingToken(number("attempt", &attempt)?);
    let stream = match name.as_str() {
        "stdout" => Stream::Stdout,
        "stderr" => Stream::Stderr,
        other => {
            return Err(Problem::bad_request(format!("unknown stream {other:?}"))
                .hint("use stdout or stderr"));
        }
    };
    let plain = [(header::CONTENT_TYPE, "application/octet-stream")];
    if let Some(file) = app.host.outputs.open(&job, token, stream) {
        let bytes = file.metadata().map_or(0, |metadata| metadata.len());
        let body = download(Box::pin(File::from_std(file)), bytes);
        return Ok((plain, body).into_response());
    }
    let attempt = artifacts::attempt(&app, &job, &attempt).await?;
    if let Some(address) = elsewhere(&app, &attempt).await {
        let scheme = if app.host.speaks_tls { "https" } else { "http" };
        let location = [(
            header::LOCATION,
            format!("{scheme}://{address}{}", uri.path()),
        )];
        return Ok((StatusCode::TEMPORARY_REDIRECT, location).into_response());
    }
    let files = &app.host.artifacts;
    let opening = files.open(&*app.store, &job, &attempt, Kind::Output, &name);
    if let Some((bytes, pieces)) = opening.await.map_err(Problem::artifacts_unavailable)? {
        let length = [(header::CONTENT_LENGTH, bytes)];
        return Ok((plain, length, Body::from_stream(pieces)).into_response());
    }
    let cause = artifacts::departure(&app, &attempt).await;
    let cause = cause.map_or_else(String::new, |cause| format!(": {cause}"));
    let detail = format!("no output of this attempt is kept on disk{cause}");
    Err(Problem::not_found(detail).hint(
        "GET /api/v1/jobs/{id}/log returns the log, which is the whole output unless it marks an \
         omission",
    ))
}

/// `POST /api/v1/jobs/{id}/output`
pub(super) async fn upload<S: Store>(
    State(app): State<Arc<App<S>>>,
    NamedJob(job): NamedJob,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<ArtifactsReceived>, Problem> {
    artifacts::receive(&app, job, Kind::Output, headers, body).await
}

/// The address of the other node on which an attempt ran.
async fn elsewhere<S: Store>(app: &App<S>, attempt: &Attempt) -> Option<String> {
    let node = Some(attempt.node).filter(|node| *node != app.node && !is_remote(attempt))?;
    let mut members = app.store.status().await.members.into_iter();
    let member = members.find(|member| member.id == node && !member.http.is_empty());
    member.map(|member| member.http)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use axum::http::Request;
    use http_body_util::BodyExt;
    use mvm_queue_core::{Change, Command, JobSpec, RequestId, UnixMillis};
    use serde_json::json;
    use tower_service::Service;

    use super::*;
    use crate::{
        http::{Guard, Host},
        store::MemoryStore,
        worker::Outputs,
    };

    /// A store with job A, whose first attempt is on node 2, and job B, whose first is on node 1.
    fn store() -> MemoryStore {
        let store = MemoryStore::new();
        for (node, job) in [(2, "A"), (1, "B")] {
            let submit = Change::Submit {
                job: JobId(job.to_owned()),
                submitted_on: node,
                spec: Box::new(JobSpec::new("process", json!({}))),
                tick: None,
            };
            let claim = Change::Claim {
                node,
                worker: format!("node{node}"),
                slots: 1,
                labels: Default::default(),
                kinds: Default::default(),
                start: false,
                lease_ms: None,
                confined_to: Vec::new(),
            };
            for (what, change) in [("submit", submit), ("claim", claim)] {
                store.apply(&Command {
                    request: RequestId(format!("{what}-{job}")),
                    at: UnixMillis(0),
                    change,
                });
            }
        }
        store
    }

    #[tokio::test]
    async fn output_is_here_or_there_or_nowhere() {
        let data_dir = tempfile::tempdir().unwrap();
        let folder = data_dir.path().join("outputs/A/1");
        std::fs::create_dir_all(&folder).unwrap();
        let mut file = std::fs::File::create(folder.join("stdout")).unwrap();
        let whole = "x".repeat(200_000);
        file.write_all(whole.as_bytes()).unwrap();
        let host = Host {
            outputs: Arc::new(Outputs::new(data_dir.path())),
            ..Host::default()
        };
        let secret = "0123456789abcdef";
        let app = App::on_host(Arc::new(store()), 2, secret, Guard::default(), host);
        let mut router = app.router();
        for (path, status, expected) in [
            ("A/attempts/1/stdout", 200, whole.as_str()),
            ("A/attempts/1/stderr", 404, ""),
            ("A/attempts/2/stdout", 404, ""),
            ("B/attempts/1/stderr", 307, ""),
            ("C/attempts/1/stdout", 404, ""),
            ("A/attempts/x/stdout", 400, ""),
            ("A/attempts/1/log", 400, ""),
            ("..%2fA/attempts/1/stdout", 404, ""),
        ] {
            let path = format!("/api/v1/jobs/{path}");
            let request = Request::get(&path).body(Body::empty()).unwrap();
            let answer = router.call(request).await.unwrap();
            assert_eq!(answer.status(), status, "{path}");
            let location = answer.headers().get(header::LOCATION).cloned();
            let there = location.map(|location| location.to_str().unwrap().to_owned());
            assert_eq!(
                there,
                (status == 307).then(|| format!("http://127.0.0.1:3020{path}"))
            );
            let body = answer.into_body().collect().await.unwrap().to_bytes();
            assert!(expected.is_empty() || body == expected, "{path}");
        }
    }
}
