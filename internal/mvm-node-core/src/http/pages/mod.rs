//! The pages for browsers; `docs/pages.md` describes them.
//!
//! They are rendered from this node's replica and load nothing from elsewhere, so they also work on a node that is cut off.
//! `/` and `/workflows/{id}` are part of the API, and listed with its routes. The routes here are not.

mod actions;
mod job;
mod layout;
pub(super) mod list;
pub(super) mod login;
mod nodes;
mod replica;
pub(super) mod session;
mod summary;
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

const JOB: &str = "/jobs/{id}";
const CANCEL: &str = "/jobs/{id}/cancel";
const RETRY: &str = "/jobs/{id}/retry";
const NODES: &str = "/nodes";
const LOGIN: &str = "/login";
const LOGOUT: &str = "/logout";

/// The scope that each path of [`router`] needs.
pub(super) const SCOPES: [(&str, Option<Scope>); 6] = [
    (JOB, Some(Scope::Read)),
    (CANCEL, Some(Scope::Submit)),
    (RETRY, Some(Scope::Submit)),
    (NODES, Some(Scope::Read)),
    (LOGIN, None),
    (LOGOUT, None),
];

pub(super) fn router<S: Store>() -> Router<Arc<App<S>>> {
    Router::new()
        .route(JOB, get(job::page::<S>))
        .route(CANCEL, post(actions::cancel::<S>))
        .route(RETRY, post(actions::retry::<S>))
        .route(NODES, get(nodes::page::<S>))
        .route(LOGIN, get(login::page::<S>).post(login::log_in::<S>))
        .route(LOGOUT, post(login::log_out))
}
