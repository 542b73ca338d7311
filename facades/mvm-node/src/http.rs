//! The node's HTTP interface.

use std::{
    panic::{RefUnwindSafe, UnwindSafe},
    sync::Arc,
};

use axum::Router;
pub use mvm_node_core::http::{
    BODY_BYTES_MAX, Guard, HEAD_TIMEOUT, LIST_LIMIT_DEFAULT, LIST_LIMIT_MAX, Limits, Names,
    RateLimiter, Route, STREAMS_MAX, api_help, routes, serve,
};

use crate::store::{Store, StoreAdapter};

/// The state that all handlers share.
#[derive(Debug)]
pub struct App<S>(Arc<mvm_node_core::http::App<StoreAdapter<S>>>);

impl<S: RefUnwindSafe> UnwindSafe for App<S> {}
impl<S: RefUnwindSafe> RefUnwindSafe for App<S> {}

impl<S: Store> App<S> {
    /// Creates an interface that needs no tokens. Other nodes authenticate with `secret`.
    pub fn new(store: Arc<S>, node: u64, secret: &str) -> Arc<Self> {
        Self::guarded(store, node, secret, Guard::default())
    }

    /// Creates an interface behind a guard.
    pub fn guarded(store: Arc<S>, node: u64, secret: &str, guard: Guard) -> Arc<Self> {
        let store = Arc::new(StoreAdapter(store));
        let app = mvm_node_core::http::App::guarded(store, node, secret, guard);
        Arc::new(Self(app))
    }

    /// Ends all event streams and refuses new ones, so that the server can close.
    pub fn end_streams(&self) {
        self.0.end_streams();
    }

    /// Returns the routes for other nodes, which belong on a port of their own.
    pub fn router_for_nodes(self: Arc<Self>) -> Router {
        Arc::clone(&self.0).router_for_nodes()
    }

    /// Returns the routes for clients.
    pub fn router(self: Arc<Self>) -> Router {
        Arc::clone(&self.0).router()
    }
}
