//! Mistakes in the set-up: failed reloads, and contact with another cluster.

use prometheus_client::{metrics::gauge::Gauge, registry::Registry};

/// Gauges that are 0 on a node that is set up correctly.
#[derive(Debug, Default)]
pub(crate) struct ConfigMetrics {
    pub(crate) reload_failed: Gauge,
    pub(crate) restart_needed: Gauge,
    pub(crate) other_cluster_nodes: Gauge,
}

impl ConfigMetrics {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register(
            "config_reload_failed",
            "1 if the last reload of the configuration, tokens or certificates failed",
            metrics.reload_failed.clone(),
        );
        registry.register(
            "config_restart_needed",
            "1 if a reload found changes that need a restart",
            metrics.restart_needed.clone(),
        );
        registry.register(
            "other_cluster_nodes",
            "Nodes of another cluster that this node has met in the last 30 seconds",
            metrics.other_cluster_nodes.clone(),
        );
        metrics
    }
}
