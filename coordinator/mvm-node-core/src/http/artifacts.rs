//! The routes for artifacts, and the one that deletes a job with its files.
//!
//! A job wrote these files, so a browser must not take one for a page of ours.

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use futures_util::future::join_all;
use mvm_api_core::{Artifact, ArtifactUpload, Artifacts, ArtifactsReceived};
use mvm_queue_core::{Answer, Attempt, Change, FencingToken, JobId, JobState, Query, Refusal};
use mvm_text::quoted;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::{
    App, body,
    problem::Problem,
    store_calls::{Named, NamedJob, done, mismatch, number, of_request, propose, read, request_id},
};
use crate::{
    artifacts::{Kind, Part, Request, UploadError, is_remote},
    consensus::Barrier,
    store::{Deadline, Store},
};

/// The largest body of an upload, which is also the default limit of nginx.
pub(super) const UPLOAD_BYTES_MAX: usize = 1024 * 1024;
/// Scripts run, but in an origin of their own, which can neither read from the node nor submit forms.
const SANDBOX: &str = "sandbox allow-scripts";
const GONE: &str = "expired, or left with a node that was removed or replaced while it was down";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'.')
    .remove(b'-')
    .remove(b'_');

/// `GET /api/v1/jobs/{id}/attempts/{attempt}/artifacts`
pub(super) async fn index<S: Store>(
    State(app): State<Arc<App<S>>>,
    Named((job, token)): Named<(JobId, String)>,
) -> Result<Json<Artifacts>, Problem> {
    let attempt = attempt(&app, &job, &token).await?;
    read_index(&app, &job, &attempt).await.map(Json)
}

/// `GET /api/v1/jobs/{id}/attempts/{attempt}/artifacts/{*path}`
pub(super) async fn file<S: Store>(
    State(app): State<Arc<App<S>>>,
    Named((job, token, path)): Named<(JobId, String, String)>,
) -> Result<Response, Problem> {
    let attempt = attempt(&app, &job, &token).await?;
    let opening = app
        .host
        .artifacts
        .open(&*app.store, &job, &attempt, Kind::Artifacts, &path);
    let found = opening.await.map_err(Problem::artifacts_unavailable)?;
    let Some((bytes, pieces)) = found else {
        let cause = departure(&app, &attempt)
            .await
            .unwrap_or_else(|| format!("it was not kept, {GONE}"));
        return Err(Problem::not_found(format!(
            "the attempt has no artifact {}: {cause}",
            quoted(&path)
        )));
    };
    let headers = [
        (header::CONTENT_TYPE, media_type(&path)),
        (header::CONTENT_SECURITY_POLICY, SANDBOX),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "private, no-cache"),
    ];
    Ok((
        headers,
        [(header::CONTENT_LENGTH, bytes)],
        Body::from_stream(pieces),
    )
        .into_response())
}

/// `POST /api/v1/jobs/{id}/artifacts`
pub(super) async fn upload<S: Store>(
    State(app): State<Arc<App<S>>>,
    NamedJob(job): NamedJob,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<ArtifactsReceived>, Problem> {
    receive(&app, job, Kind::Artifacts, headers, body).await
}

pub(super) async fn receive<S: Store>(
    app: &App<S>,
    job: JobId,
    kind: Kind,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<ArtifactsReceived>, Problem> {
    let upload: ArtifactUpload = body::json_up_to(&headers, body, UPLOAD_BYTES_MAX).await?;
    let node = match upload.node {
        None => app.host.artifacts.receiver().await,
        chosen => chosen,
    };
    let (token, node) = (upload.token, node.unwrap_or(app.node));
    // If the lease ends right after this check, the files still go only to their own attempt.
    check_lease(app, &job, token).await?;
    let (artifacts, part) = (&app.host.artifacts, kind.part(Part::Upload(upload)));
    let response = artifacts.ask_json(node, &job, token, part).await;
    let stored: Result<bool, UploadError> = response.map_err(Problem::artifacts_unavailable)?;
    let complete = stored.map_err(|error| Problem::upload_failed(node, error))?;
    Ok(Json(ArtifactsReceived { node, complete }))
}

async fn check_lease<S: Store>(
    app: &App<S>,
    job: &JobId,
    token: FencingToken,
) -> Result<(), Problem> {
    let refusal = match read(app, None, Query::Job { job: job.clone() }).await?.0 {
        Answer::Job { job: None } => Refusal::UnknownJob { job: job.clone() },
        Answer::Job { job: Some(job) } if job.token != token => {
            Refusal::TokenStale { given: token }
        }
        Answer::Job { job: Some(job) } => match job.state {
            JobState::Claimed | JobState::InProgress => return Ok(()),
            state => Refusal::LeaseEnded { state },
        },
        other => return Err(mismatch(&other)),
    };
    Err(Problem::refused(&refusal))
}

/// `DELETE /api/v1/jobs/{id}`
pub(super) async fn delete_job<S: Store>(
    State(app): State<Arc<App<S>>>,
    NamedJob(job): NamedJob,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let request = request_id(&app, &headers)?;
    let give_up_at = Deadline::starting_now().give_up_at;
    propose(&app, &request, Change::Delete { job: job.clone() }).await?;
    tracing::info!(job = job.0, "a client deleted a job");
    let removal = Request {
        job,
        attempt: FencingToken(0),
        part: Part::RemoveJob,
    };
    let removing = async {
        let nodes = app.store.status().await.members.into_iter();
        join_all(nodes.map(|node| app.host.artifacts.ask(node.id, removal.clone()))).await
    };
    // A node that misses this removes the files in its next sweep.
    let _ = tokio::time::timeout_at(give_up_at.into(), removing).await;
    Ok(of_request(StatusCode::NO_CONTENT, &request))
}

pub(super) async fn list<S: Store>(
    app: &App<S>,
    job: &JobId,
    attempt: &Attempt,
) -> Result<Vec<Artifact>, Problem> {
    Ok(read_index(app, job, attempt).await?.artifacts)
}

async fn read_index<S: Store>(
    app: &App<S>,
    job: &JobId,
    attempt: &Attempt,
) -> Result<Artifacts, Problem> {
    let index = app.host.artifacts.index(&*app.store, job, attempt).await;
    let index = index.map_err(Problem::artifacts_unavailable)?;
    if index.artifacts.is_empty()
        && let Some(cause) = departure(app, attempt).await
    {
        return Err(Problem::not_found(format!(
            "no node has artifacts of the attempt: {cause}"
        )));
    }
    if index.artifacts.is_empty() && is_remote(attempt) {
        return Err(Problem::not_found(format!(
            "the remote worker {} has sent no artifacts, or they {GONE}; any that it could \
             not send are in artifacts/{job}/{} of its own data directory",
            attempt.worker, attempt.token
        )));
    }
    Ok(index)
}

/// Explains the lack of an attempt's files, if its node is no longer a member.
pub(super) async fn departure<S: Store>(app: &App<S>, attempt: &Attempt) -> Option<String> {
    let (node, members) = (attempt.node, app.store.status().await.members);
    members.iter().all(|member| member.id != node).then(|| {
        format!(
            "its node {node} was removed; if that node was down then, copy artifacts/ and \
             outputs/ from its data directory to a member's, or run the job again"
        )
    })
}

pub(super) fn href(job: &JobId, attempt: FencingToken, path: &str) -> String {
    format!(
        "/api/v1/jobs/{job}/attempts/{attempt}/artifacts/{}",
        utf8_percent_encode(path, ESCAPED)
    )
}

pub(super) async fn attempt<S: Store>(
    app: &App<S>,
    job: &JobId,
    token: &str,
) -> Result<Attempt, Problem> {
    let token = FencingToken(number("attempt", token)?);
    // An attempt's node never changes, so the local replica will do if it has the attempt.
    for barrier in [Barrier::Local, Barrier::Linearizable] {
        let (answer, _) = done(
            app.store
                .read(
                    barrier,
                    Query::Attempts { job: job.clone() },
                    Deadline::starting_now(),
                )
                .await,
        )?;
        let Answer::Attempts { attempts } = answer else {
            return Err(mismatch(&answer));
        };
        if let Some(attempt) = attempts.into_iter().find(|attempt| attempt.token == token) {
            return Ok(attempt);
        }
    }
    Err(Problem::not_found(format!(
        "there is no attempt {token} of job {}",
        quoted(job)
    )))
}

/// Browsers show these types, and download all others.
fn media_type(path: &str) -> &'static str {
    match &*path
        .rsplit_once('.')
        .unwrap_or_default()
        .1
        .to_ascii_lowercase()
    {
        "html" | "htm" => "text/html; charset=utf-8",
        "txt" | "log" | "md" | "json" | "jsonl" | "xml" => "text/plain; charset=utf-8",
        "css" => "text/css",
        "js" => "text/javascript",
        "svg" => "image/svg+xml",
        "png" => "image/png",
        "jpg" | "jpeg" => "image/jpeg",
        _ => "application/octet-stream",
    }
}
