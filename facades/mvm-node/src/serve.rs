//! The released ways to run a node.

use std::path::Path;

use mvm_node_core::restore::Restore;
use tokio::signal::unix::Signal;

use crate::{
    ServeError,
    config::{Config, NodeConfig, Sources},
};

/// The trigger for reloading the configuration of a running node. The default never fires.
#[derive(Default)]
pub struct Reload(mvm_node_core::Reload);

impl Reload {
    /// Reloads from `sources` whenever `signal` arrives.
    pub fn new(sources: Sources, signal: Signal) -> Self {
        Self(mvm_node_core::Reload::new(sources.into_core(), signal))
    }
}

/// Runs a node until `shutdown` completes: see [`mvm_node_core::serve`].
pub async fn serve(config: Config, shutdown: impl Future<Output = ()>) -> Result<(), ServeError> {
    serve_reloading(config, None, Reload::default(), shutdown).await
}

/// Like [`serve`], but first founds a cluster with the contents of a backup.
pub async fn serve_restored(
    config: Config,
    backup: &Path,
    shutdown: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    serve_reloading(config, Some(backup), Reload::default(), shutdown).await
}

/// Like [`serve`] or [`serve_restored`], and reloads the configuration on request.
pub async fn serve_reloading(
    config: Config,
    backup: Option<&Path>,
    reload: Reload,
    shutdown: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    serve_node(config.into(), backup, reload, shutdown).await
}

/// Like [`serve_reloading`], with all settings.
pub async fn serve_node(
    config: NodeConfig,
    backup: Option<&Path>,
    reload: Reload,
    shutdown: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    let replaces = false;
    let backup = backup.map(|from| Restore { from, replaces });
    mvm_node_core::serve(config.into_core(), backup, reload.0, shutdown).await
}
