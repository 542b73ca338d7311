//! The node's HTTP interface.
//!
//! A handler reads a request into a command or query, hands it to the [`Store`], and turns the
//! answer into HTTP. `routes` is the one list of them, also for the OpenAPI document and for who
//! may use them. Nothing about jobs ([`mvm_queue_core`]) or consensus ([`crate::store`]) is decided
//! here. `docs/api.md` shows every route with examples; a test runs them.

mod access;
mod artifacts;
mod backups;
mod body;
mod cluster;
mod download;
mod drain;
mod endpoint;
mod events;
mod form;
mod host;
mod internal;
mod invitations;
mod labels;
mod members;
mod metrics;
mod names;
mod observe;
mod older_workers;
mod openapi;
mod output;
mod pages;
mod parts;
mod problem;
mod queue;
mod rate;
mod redact;
mod rerun;
mod roster;
mod routes;
mod schedules;
mod server;
mod sorted_json;
mod store_calls;
mod v1;
mod view;
mod webhooks;
mod work;

use std::{
    fmt::Write as _,
    sync::{Arc, LazyLock},
    time::Duration,
};

use axum::{
    Router,
    http::{HeaderMap, Method, Uri},
    middleware,
    routing::post,
};

pub(crate) use self::server::serve_peers;
pub use self::{
    access::Guard,
    body::BODY_BYTES_MAX,
    endpoint::Route,
    events::STREAMS_MAX,
    names::Names,
    rate::RateLimiter,
    server::{HEAD_TIMEOUT, Limits, serve},
    v1::{LIST_LIMIT_DEFAULT, LIST_LIMIT_MAX},
};
use self::{events::Streams, invitations::Invitations, problem::Problem, roster::Roster};
use crate::{
    artifacts::Artifacts,
    config::LEASE,
    forge::{Forges, Jobs},
    id::IdMaker,
    protocol::{self, SECRET_HEADER},
    reload::Live,
    repository::Repository,
    store::{MemoryStore, Store},
    worker::{Control, Outputs},
};

/// The node's state apart from the store. The default is a node that runs no jobs.
#[derive(Debug)]
pub(crate) struct Host {
    /// The node's worker.
    pub(crate) control: Arc<Control>,
    /// Output on the node's disk.
    pub(crate) outputs: Arc<Outputs>,
    /// The files that jobs have kept.
    pub(crate) artifacts: Artifacts,
    /// The repositories whose webhooks it accepts.
    pub(crate) repositories: Live<Arc<[Repository]>>,
    /// Their problems and rate limits.
    pub(crate) forges: Arc<Forges>,
    /// Whether the nodes speak TLS.
    pub(crate) speaks_tls: bool,
    /// The resource limits of workflows.
    pub(crate) flow_limits: mvm_flow_core::limits::Limits,
    /// The time that a worker keeps a job without renewing its lease.
    pub(crate) lease: Duration,
    /// The listener for peer-to-peer connections, if any.
    pub(crate) p2p: Option<Arc<mvm_p2p::Listener>>,
}

impl Default for Host {
    fn default() -> Self {
        Self {
            control: Arc::default(),
            outputs: Arc::default(),
            artifacts: Artifacts::default(),
            repositories: Live::default(),
            forges: Arc::default(),
            speaks_tls: false,
            flow_limits: mvm_flow_core::limits::Limits::default(),
            lease: LEASE,
            p2p: None,
        }
    }
}

/// The state that all handlers share.
#[derive(Debug)]
pub struct App<S> {
    store: Arc<S>,
    node: u64,
    ids: IdMaker,
    secret: blake3::Hash,
    streams: Streams,
    roster: Roster,
    /// The longest lease that was held at this node's first claim for a worker, and that time.
    held_at_start: tokio::sync::OnceCell<(Duration, std::time::Instant)>,
    invitations: Invitations,
    guard: Guard,
    host: Host,
}

impl<S: Store> App<S> {
    /// Creates an interface that needs no tokens. Other nodes authenticate with `secret`.
    pub fn new(store: Arc<S>, node: u64, secret: &str) -> Arc<Self> {
        Self::guarded(store, node, secret, Guard::default())
    }

    /// Creates an interface behind a guard.
    pub fn guarded(store: Arc<S>, node: u64, secret: &str, guard: Guard) -> Arc<Self> {
        Self::on_host(store, node, secret, guard, Host::default())
    }

    /// Creates the interface of a node that may run jobs.
    pub(crate) fn on_host(
        store: Arc<S>,
        node: u64,
        secret: &str,
        guard: Guard,
        host: Host,
    ) -> Arc<Self> {
        // Configuration checks that numbers fit; folding keeps this total for tests and tools.
        let ids = IdMaker::new(u16::try_from(node).unwrap_or(u16::MAX));
        Arc::new(Self {
            store,
            node,
            ids,
            secret: blake3::hash(secret.as_bytes()),
            streams: Streams::default(),
            roster: Roster::default(),
            held_at_start: tokio::sync::OnceCell::new(),
            invitations: Invitations::default(),
            guard,
            host,
        })
    }

    /// Ends all event streams and refuses new ones, since a closing server waits for connections.
    pub fn end_streams(&self) {
        self.streams.close();
    }

    fn jobs(&self) -> Jobs<'_, S> {
        Jobs {
            store: &self.store,
            ids: &self.ids,
            forges: &self.host.forges,
            barrier: crate::consensus::Barrier::Linearizable,
            node: self.node,
        }
    }

    /// Whether a request comes from another node of the cluster.
    fn is_member(&self, headers: &HeaderMap) -> bool {
        let given = headers.get(SECRET_HEADER);
        // Hashes compare in constant time.
        given.is_some_and(|value| blake3::hash(value.as_bytes()) == self.secret)
    }

    /// Returns the routes for other nodes, for a port of their own. Each requires the secret.
    pub fn router_for_nodes(self: Arc<Self>) -> Router {
        Router::new()
            .route(protocol::PROPOSE, post(internal::propose::<S>))
            .route(protocol::READ, post(internal::read::<S>))
            .route(protocol::LEAD, post(internal::lead::<S>))
            .route(protocol::BACK_UP, post(internal::back_up::<S>))
            .route(protocol::ARTIFACTS, post(internal::artifacts::<S>))
            .route(protocol::REPORT, post(internal::report::<S>))
            .route(protocol::MEET, post(internal::meet::<S>))
            .route(protocol::STANDING, post(internal::standing::<S>))
            .layer(middleware::from_fn_with_state(
                Arc::clone(&self),
                observe::observe::<S>,
            ))
            // Messages between replicas are too frequent to log.
            .route(protocol::STORE, post(internal::store::<S>))
            .with_state(self)
    }

    /// The routes, ready to be served.
    pub fn router(self: Arc<Self>) -> Router {
        let public = routes::endpoints::<S>().into_iter();
        public
            .fold(pages::router(), |router, endpoint| {
                router.route(endpoint.route.path, endpoint.handler)
            })
            .fallback(not_found)
            .method_not_allowed_fallback(method_not_allowed)
            .layer(middleware::from_fn_with_state(
                Arc::clone(&self),
                observe::observe_client::<S>,
            ))
            .with_state(self)
    }
}

/// Returns the public routes, in the order of the documentation.
pub fn routes() -> &'static [Route] {
    static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| {
        // They are the same for every store.
        let endpoints = routes::endpoints::<MemoryStore>();
        endpoints
            .into_iter()
            .map(|endpoint| endpoint.route)
            .collect()
    });
    &ROUTES
}

/// The public routes as text, one per line.
pub fn api_help() -> String {
    routes().iter().fold(String::new(), |mut help, route| {
        // Writing to a String cannot fail.
        let _ = writeln!(
            help,
            "{:<4} {:<32} {}",
            route.method, route.path, route.summary
        );
        help
    })
}

async fn not_found(uri: Uri) -> Problem {
    Problem::not_found(format!("there is nothing at {}", uri.path()))
        .hint("GET / shows the status page; docs/api.md lists the routes")
}

async fn method_not_allowed(method: Method, uri: Uri) -> Problem {
    let allowed: Vec<&str> = routes()
        .iter()
        .filter(|route| route.path == uri.path())
        .map(|route| route.method)
        .collect();
    Problem::method_not_allowed(format!("{} does not support {method}", uri.path())).hint(
        if allowed.is_empty() {
            "see docs/api.md".into()
        } else {
            format!("use {}", allowed.join(" or "))
        },
    )
}
