//! The routes of the node's own worker and of its ticket. They concern the node that is asked, and it alone.

use std::sync::Arc;

use axum::{Json, body::Body, extract::State, http::HeaderMap};
use mvm_p2p::Ticket;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{App, body, problem::Problem};
use crate::{store::Store, worker};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Drain {
    draining: bool,
}

/// `GET /api/v1/node`
pub(super) async fn node<S: Store>(State(app): State<Arc<App<S>>>) -> Json<Value> {
    Json(view(&app))
}

/// `GET /api/v1/node/ticket`
pub(super) async fn ticket<S: Store>(State(app): State<Arc<App<S>>>) -> Json<Value> {
    let listener = app.host.p2p.as_ref();
    let ticket = listener.map(|listener| Ticket::from(listener.address()).to_string());
    Json(json!({ "ticket": ticket }))
}

/// `POST /api/v1/node/drain`
pub(super) async fn drain<S: Store>(
    State(app): State<Arc<App<S>>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Value>, Problem> {
    let Drain { draining } = body::json(&headers, body).await?;
    app.host.control.drain(draining);
    tracing::info!(draining, "a client changed this node's draining state");
    Ok(Json(view(&app)))
}

fn view<S: Store>(app: &App<S>) -> Value {
    let control = &app.host.control;
    json!({
        "node": app.node,
        "slots": control.slots(),
        "busy": control.busy(),
        "workflows": control.workflows(),
        "draining": control.is_draining(),
        "labels": app.host.labels,
        "kinds": worker::kinds(),
    })
}
