//! The released interface of `mvm-node`. The implementation is in `mvm-node-core`.

pub mod auth;
pub mod config;
pub mod consensus;
pub mod http;
pub mod restore;
mod serve;
pub mod store;
pub mod worker;

pub use mvm_node_core::ServeError;

pub use self::serve::{Reload, serve, serve_node, serve_reloading, serve_restored};

/// Workflows on a node.
pub mod flow {
    pub use mvm_node_core::flow::FlowError;
}

/// Founding and joining a cluster.
pub mod join {
    pub use mvm_node_core::join::{DirectoryError, Phase, Standing};
}

/// Metrics for Prometheus.
pub mod metrics {
    pub use mvm_node_core::metrics::Metrics;
}

/// Certificates of the HTTP interface.
pub mod tls {
    pub use mvm_node_core::tls::{ServerTls, TlsError};
}
