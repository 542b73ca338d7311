//! The routes for artifacts, and the one that deletes a job with its files.
//!
//! A job wrote these files, so a browser must not take one for a page of ours.

use std::{io, sync::Arc};

use axum::{
    Json,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use futures_util::{
    StreamExt as _,
    future::join_all,
    stream::{FuturesUnordered, try_unfold},
};
use mvm_api_core::{Artifact, ArtifactUpload, Artifacts, ArtifactsReceived};
use mvm_queue_core::{Answer, Attempt, Change, FencingToken, JobId, JobState, Query, Refusal};
use mvm_text::quoted;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;

use super::{
    App, body,
    problem::Problem,
    store_calls::{Named, NamedJob, done, mismatch, number, of_request, propose, read, request_id},
};
use crate::{
    artifacts::{Part, Request, UploadError},
    consensus::Barrier,
    store::{Deadline, Store},
};

/// The largest body of an upload, which is also the default limit of nginx.
pub(super) const UPLOAD_BYTES_MAX: usize = 1024 * 1024;
/// Scripts run, but in an origin of their own, which can neither read from the node nor submit forms.
const SANDBOX: &str = "sandbox allow-scripts";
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
    Ok(Json(Artifacts {
        artifacts: list(&app, &job, &attempt).await?,
    }))
}

/// `GET /api/v1/jobs/{id}/attempts/{attempt}/artifacts/{*path}`
pub(super) async fn file<S: Store>(
    State(app): State<Arc<App<S>>>,
    Named((job, token, path)): Named<(JobId, String, String)>,
) -> Result<Response, Problem> {
    let attempt = attempt(&app, &job, &token).await?;
    let part = Part::Size(path.clone());
    let found = locate(&app, &job, &attempt, part, |bytes: Option<u64>| bytes).await?;
    let (node, bytes) = found.ok_or_else(|| {
        Problem::not_found(format!(
            "the attempt has no artifact {}, or it has expired",
            quoted(&path)
        ))
    })?;
    let headers = [
        (header::CONTENT_TYPE, media_type(&path)),
        (header::CONTENT_SECURITY_POLICY, SANDBOX),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "private, no-cache"),
    ];
    let pieces = try_unfold(0, move |offset| {
        let (app, request) = (
            Arc::clone(&app),
            Request {
                job: job.clone(),
                attempt: attempt.token,
                part: Part::Piece(path.clone(), offset),
            },
        );
        async move {
            if offset >= bytes {
                return io::Result::Ok(None);
            }
            let piece = app.host.artifacts.ask(node, request).await?;
            let next = offset + piece.len() as u64;
            Ok(Some((piece, next)))
        }
    });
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
    let upload: ArtifactUpload = body::json_up_to(&headers, body, UPLOAD_BYTES_MAX).await?;
    let (token, node) = (upload.token, upload.node.unwrap_or(app.node));
    // If the lease ends right after this check, the files still go only to their own attempt.
    check_lease(&app, &job, token).await?;
    let stored: Result<bool, UploadError> =
        ask(&app, node, &job, token, Part::Upload(upload)).await?;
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
        let nodes = members(&app).await.into_iter();
        join_all(nodes.map(|node| app.host.artifacts.ask(node, removal.clone()))).await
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
    let non_empty = |files: Vec<Artifact>| (!files.is_empty()).then_some(files);
    match locate(app, job, attempt, Part::List, non_empty).await? {
        Some((_, files)) => Ok(files),
        None if is_remote(attempt) => Err(Problem::not_found(format!(
            "the remote worker {} has sent no artifacts, or they have expired; any that it could \
             not send are in artifacts/{job}/{} of its own data directory",
            attempt.worker, attempt.token
        ))),
        None => Ok(Vec::new()),
    }
}

pub(super) fn href(job: &JobId, attempt: FencingToken, path: &str) -> String {
    format!(
        "/api/v1/jobs/{job}/attempts/{attempt}/artifacts/{}",
        utf8_percent_encode(path, ESCAPED)
    )
}

/// A remote worker's attempt has the node through which it claimed.
fn is_remote(attempt: &Attempt) -> bool {
    attempt.worker != format!("node{}", attempt.node)
}

async fn members<S: Store>(app: &App<S>) -> Vec<u64> {
    let members = app.store.status().await.members;
    members.iter().map(|member| member.id).collect()
}

/// Returns the first node whose response passes `select`. A remote worker may have sent its files
/// to any node, so there are none only if all nodes say so.
async fn locate<S: Store, T: DeserializeOwned, U>(
    app: &App<S>,
    job: &JobId,
    attempt: &Attempt,
    part: Part,
    select: fn(T) -> Option<U>,
) -> Result<Option<(u64, U)>, Problem> {
    let nodes = match is_remote(attempt) {
        true => members(app).await,
        false => vec![attempt.node],
    };
    let mut responses = FuturesUnordered::new();
    for node in nodes {
        let response = ask(app, node, job, attempt.token, part.clone());
        responses.push(async move { (node, response.await) });
    }
    let mut result = Ok(None);
    while let Some((node, response)) = responses.next().await {
        match response.map(select) {
            Ok(Some(found)) => return Ok(Some((node, found))),
            Ok(None) => {}
            Err(problem) => result = Err(problem),
        }
    }
    result
}

async fn ask<S, T: DeserializeOwned>(
    app: &App<S>,
    node: u64,
    job: &JobId,
    attempt: FencingToken,
    part: Part,
) -> Result<T, Problem> {
    let job = job.clone();
    let request = Request { job, attempt, part };
    let json = app.host.artifacts.ask(node, request).await;
    json.and_then(|json| Ok(serde_json::from_slice(&json)?))
        .map_err(|error| Problem::artifacts_unavailable(node, &error))
}

async fn attempt<S: Store>(app: &App<S>, job: &JobId, token: &str) -> Result<Attempt, Problem> {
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
