//! The routes between nodes, which have a port of their own.
//!
//! Every processed request gets a 200, so any other status means that nothing was done.

use std::{sync::Arc, time::Duration};

use axum::{Json, body::Body, extract::State, http::HeaderMap};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use serde::de::{DeserializeOwned, IgnoredAny};

use super::{App, body, members, problem::Problem};
use futures_util::future::join_all;
use mvm_queue_core::{Query, Versioned, WIRE_VERSION};

use crate::{
    artifacts::NodeError,
    consensus::{Reading, Unavailable},
    protocol::{DEADLINE_HEADER, Introduction},
    request,
    store::{BackupMade, Deadline, FORWARDED_MAX, ForwardedCommand, ForwardedOutcome, Store},
};

/// Fits a batch of entries or a piece of a database, with a margin.
const MESSAGE_BYTES_MAX: usize = 2 * mvm_store_core::ENTRY_BYTES_MAX;
/// The time for one message to arrive on the slowest supported link.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(120);

/// A client's largest body, as JSON inside JSON, with room for what the node adds.
const BODY_BYTES_MAX: usize = 8 * body::BODY_BYTES_MAX;
/// Fits a full batch of forwarded commands.
const PROPOSED_BYTES_MAX: usize = FORWARDED_MAX * BODY_BYTES_MAX;

type AppState<S> = State<Arc<App<S>>>;
type PeerResponse<T> = Result<Json<Versioned<T>>, Problem>;

pub(super) async fn propose<S: Store>(
    State(app): AppState<S>,
    headers: HeaderMap,
    body: Body,
) -> PeerResponse<Vec<ForwardedOutcome>> {
    let forwarded: Vec<ForwardedCommand> = admit(&app, &headers, body, PROPOSED_BYTES_MAX).await?;
    let deadline = deadline(&headers)?;
    if forwarded.len() > FORWARDED_MAX {
        return Err(Problem::bad_request(format!(
            "{} commands at once; at most {FORWARDED_MAX} are allowed",
            forwarded.len()
        )));
    }
    let proposals = forwarded
        .into_iter()
        .map(async |ForwardedCommand { command, request }| {
            let proposing = app.store.propose_forwarded(command, deadline);
            match request {
                Some(request) => request::within(request, proposing).await,
                None => proposing.await,
            }
        });
    let proposals = join_all(proposals).await.into_iter();
    let applied_index = applied_index(&app).await;
    let outcomes = proposals.map(|proposal| ForwardedOutcome {
        proposal,
        applied_index,
    });
    Ok(Json(Versioned::new(outcomes.collect())))
}

pub(super) async fn artifacts<S: Store>(
    State(app): AppState<S>,
    headers: HeaderMap,
    body: Body,
) -> Result<Bytes, Problem> {
    let request = admit(&app, &headers, body, 2 * super::artifacts::UPLOAD_BYTES_MAX).await?;
    app.host.artifacts.answer(request).await.map_err(|error| {
        Problem::artifacts_unavailable(NodeError {
            node: app.node,
            error,
        })
    })
}

async fn applied_index<S: Store>(app: &App<S>) -> u64 {
    let raft = app.store.glance().await.raft;
    raft.map_or(0, |raft| raft.applied_index)
}

pub(super) async fn read<S: Store>(
    State(app): AppState<S>,
    headers: HeaderMap,
    body: Body,
) -> PeerResponse<Reading> {
    let query: Query = admit(&app, &headers, body, BODY_BYTES_MAX).await?;
    let deadline = deadline(&headers)?;
    Ok(Json(Versioned::new(
        app.store.read_forwarded(query, deadline).await,
    )))
}

pub(super) async fn lead<S: Store>(
    State(app): AppState<S>,
    headers: HeaderMap,
    body: Body,
) -> PeerResponse<Result<u64, Unavailable>> {
    let () = admit(&app, &headers, body, BODY_BYTES_MAX).await?;
    let applied = applied_index(&app).await;
    let leads = app.store.lead().await;
    Ok(Json(Versioned::new(leads.map(|()| applied))))
}

pub(super) async fn store<S: Store>(
    State(app): AppState<S>,
    headers: HeaderMap,
    body: Body,
) -> Result<Bytes, Problem> {
    check_secret(&app, &headers)?;
    let body = Limited::new(body, MESSAGE_BYTES_MAX).collect();
    let message = match tokio::time::timeout(MESSAGE_TIMEOUT, body).await {
        Ok(Ok(message)) => message.to_bytes(),
        Ok(Err(error)) => return Err(Problem::bad_request(error.to_string())),
        Err(_) => return Err(Problem::too_slow("the message did not arrive in time")),
    };
    let answered = app.store.answer(message).await;
    answered.map_err(Problem::bad_request)
}

pub(super) async fn back_up<S: Store>(
    State(app): AppState<S>,
    headers: HeaderMap,
    body: Body,
) -> PeerResponse<BackupMade> {
    let () = admit(&app, &headers, body, BODY_BYTES_MAX).await?;
    Ok(Json(Versioned::new(app.store.back_up_forwarded().await)))
}

pub(super) async fn report<S: Store>(
    State(app): AppState<S>,
    headers: HeaderMap,
    body: Body,
) -> PeerResponse<mvm_api_core::MemberReport> {
    let () = admit(&app, &headers, body, BODY_BYTES_MAX).await?;
    Ok(Json(Versioned::new(members::own_report(&app).await)))
}

pub(super) async fn standing<S: Store>(
    State(app): AppState<S>,
    headers: HeaderMap,
    body: Body,
) -> PeerResponse<Introduction> {
    let () = admit(&app, &headers, body, BODY_BYTES_MAX).await?;
    Ok(Json(Versioned::new(Introduction {
        standing: app.store.standing(),
        condition: app.store.condition(),
    })))
}

pub(super) async fn meet<S: Store>(
    State(app): AppState<S>,
    headers: HeaderMap,
    body: Body,
) -> PeerResponse<()> {
    let other = admit(&app, &headers, body, BODY_BYTES_MAX).await?;
    app.store.meet(&other);
    Ok(Json(Versioned::new(())))
}

async fn admit<S: Store, T: DeserializeOwned>(
    app: &App<S>,
    headers: &HeaderMap,
    body: Body,
    bytes_max: usize,
) -> Result<T, Problem> {
    check_secret(app, headers)?;
    let bytes = body::read(headers, body, bytes_max).await?;
    let parsed = body::parse_json::<Versioned<T>>(&bytes);
    let version = match &parsed {
        Ok(parsed) => parsed.version,
        // The body of another version may have another form.
        Err(_) => body::parse_json::<Versioned<IgnoredAny>>(&bytes)?.version,
    };
    if version != WIRE_VERSION {
        return Err(Problem::bad_request(format!(
            "this node speaks version {WIRE_VERSION}, not {version}"
        )));
    }
    parsed.map(|parsed| parsed.body)
}

fn check_secret<S: Store>(app: &App<S>, headers: &HeaderMap) -> Result<(), Problem> {
    if app.is_member(headers) {
        Ok(())
    } else {
        Err(Problem::forbidden("the node's secret is missing or wrong")
            .hint("all nodes of a cluster need the same secret_store"))
    }
}

fn deadline(headers: &HeaderMap) -> Result<Deadline, Problem> {
    let left = headers
        .get(DEADLINE_HEADER)
        .and_then(|value| value.to_str().ok()?.parse().ok());
    match left {
        Some(left_ms) => Ok(Deadline::forwarded(Duration::from_millis(left_ms))),
        None => Err(Problem::bad_request(format!(
            "{DEADLINE_HEADER} is missing or not a number"
        ))),
    }
}
