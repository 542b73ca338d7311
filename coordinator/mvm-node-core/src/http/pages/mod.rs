//! The pages for browsers; `docs/pages.md` describes them.
//!
//! They are rendered from this node's replica and load nothing from elsewhere, so they also work on a node that is cut off.
//! `/` and `/workflows/{id}` are part of the API, and listed with its routes. The routes here are not.

mod actions;
mod files;
mod filters;
mod forge_links;
mod job;
mod layout;
pub(super) mod list;
mod log;
pub(super) mod login;
mod nodes;
mod pushes;
mod replica;
pub(super) mod session;
mod state;
mod summary;
mod targets;
mod terminal;
mod text;
pub(super) mod workflow;

use std::sync::Arc;

use axum::{
    Router,
    routing::{get, post},
};

use super::App;
use crate::{auth::Scope, store::Store};

const PUSHES: &str = "/pushes";
const TARGETS: &str = "/targets";
const JOBS: &str = "/jobs";
const JOB: &str = "/jobs/{id}";
const LOG: &str = "/jobs/{id}/log";
const REPORT: &str = "/jobs/{id}/report";
const RERUN: &str = "/jobs/{id}/rerun";
const RELEASE: &str = "/jobs/{id}/release";
const CANCEL: &str = "/jobs/{id}/cancel";
const RETRY: &str = "/jobs/{id}/retry";
const NODES: &str = "/nodes";
const LOGIN: &str = "/login";
const LOGOUT: &str = "/logout";

/// The scope that each path of [`router`] needs.
pub(super) const SCOPES: [(&str, Option<Scope>); 13] = [
    (PUSHES, Some(Scope::Read)),
    (TARGETS, Some(Scope::Read)),
    (JOBS, Some(Scope::Read)),
    (JOB, Some(Scope::Read)),
    (LOG, Some(Scope::Read)),
    (REPORT, Some(Scope::Read)),
    (RERUN, Some(Scope::Submit)),
    (RELEASE, Some(Scope::Submit)),
    (CANCEL, Some(Scope::Submit)),
    (RETRY, Some(Scope::Submit)),
    (NODES, Some(Scope::Read)),
    (LOGIN, None),
    (LOGOUT, None),
];

pub(super) fn router<S: Store>() -> Router<Arc<App<S>>> {
    Router::new()
        .route(PUSHES, get(pushes::page::<S>))
        .route(TARGETS, get(targets::page::<S>))
        .route(JOBS, get(list::page::<S>))
        .route(JOB, get(job::page::<S>))
        .route(LOG, get(job::plain_log::<S>))
        .route(REPORT, get(files::report::<S>))
        .route(RERUN, post(actions::rerun::<S>))
        .route(RELEASE, post(actions::release::<S>))
        .route(CANCEL, post(actions::cancel::<S>))
        .route(RETRY, post(actions::retry::<S>))
        .route(NODES, get(nodes::page::<S>))
        .route(LOGIN, get(login::page::<S>).post(login::log_in::<S>))
        .route(LOGOUT, post(login::log_out))
}
