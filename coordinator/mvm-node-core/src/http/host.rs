//! The routes of the node's own worker and of its ticket. They concern the node that is asked, and it alone.

use std::sync::Arc;

use axum::{body::Body, extract::State, http::HeaderMap};
use mvm_api_core::{Drain, HostView, NodeTicket, WorkerView};
use mvm_p2p::Ticket;

use super::{App, body, problem::Problem, sorted_json::Sorted};
use crate::store::Store;

/// `GET /api/v1/node`
pub(super) async fn node<S: Store>(State(app): State<Arc<App<S>>>) -> Sorted<HostView> {
    Sorted(HostView {
        worker: view(&app),
        host_error: app.host.control.host_error(),
    })
}

/// `GET /api/v1/node/ticket`
pub(super) async fn ticket<S: Store>(State(app): State<Arc<App<S>>>) -> Sorted<NodeTicket> {
    let listener = app.host.p2p.as_ref();
    let ticket = listener.map(|listener| Ticket::from(listener.address()).to_string());
    Sorted(NodeTicket { ticket })
}

/// `POST /api/v1/node/drain`
pub(super) async fn drain<S: Store>(
    State(app): State<Arc<App<S>>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Sorted<WorkerView>, Problem> {
    let Drain { draining } = body::json(&headers, body).await?;
    app.host.control.drain(draining);
    app.host.artifacts.announce(&*app.store, draining).await;
    tracing::info!(draining, "a client changed this node's draining state");
    Ok(Sorted(view(&app)))
}

fn view<S: Store>(app: &App<S>) -> WorkerView {
    let control = &app.host.control;
    let offer = control.offer.get();
    WorkerView {
        node: app.node,
        slots: control.slots(),
        busy: control.busy(),
        workflows: control.workflows(),
        draining: control.is_draining(),
        labels: offer.labels,
        kinds: offer.kinds,
    }
}
