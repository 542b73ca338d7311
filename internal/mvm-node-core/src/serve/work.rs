//! The jobs and workflows that a node runs on its host.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use mvm_exec::Isolation;
use mvm_flow_core::{Engine, limits::Limits};

use super::ServeError;
use crate::{
    config::{Config, Member},
    flow::{self, FlowConfig, FlowJournal},
    store::{ClusterStore, Store as _},
    worker::{Control, LocalQueue, Outputs, Worker, kinds},
};

/// How long workflows may take to come to their next command, at least.
const FLOW_GRACE_MIN: Duration = Duration::from_secs(2);

/// In the data directory; where compiled modules are.
const FLOW_CACHE: &str = "flow-modules";

/// Takes and runs jobs until it is dropped, or has given all back.
pub(super) fn jobs(
    config: &Config,
    store: &Arc<ClusterStore>,
    control: &Arc<Control>,
    outputs: Arc<Outputs>,
) -> Result<impl Future<Output = ()> + use<>, ServeError> {
    let isolation = Isolation::probe().map_err(|error| ServeError::Worker {
        detail: error.to_string(),
    })?;
    tracing::info!(slots = config.slots, %isolation, "this node runs jobs");
    let worker = Worker {
        node: config.node_id,
        host: isolation.into(),
        outputs,
        control: Arc::clone(control),
        metrics: store.metrics().worker.clone(),
    };
    let queue = Arc::new(LocalQueue {
        store: Arc::clone(store),
        node: config.node_id,
        labels: config.labels.iter().cloned().collect(),
        kinds: kinds(config.machines.as_ref()),
        members: config.members.iter().map(Member::http).collect(),
        lease: config.lease,
    });
    let has_machines = config.machines.is_some();
    let worker = worker
        .with_machines(config.machines.clone(), &config.data_dir)
        .map_err(|source| ServeError::DataDirectory {
            path: config.data_dir.clone(),
            source,
        })?;
    Ok(async move {
        // The node serves meanwhile: the first trial downloads a kernel.
        if has_machines {
            worker.host.fit(&worker.control).await;
            tracing::info!("this node runs jobs in machines");
        }
        worker.run(queue).await;
    })
}

/// Sets up what runs workflows.
pub(super) fn engine(
    config: &Config,
    store: &Arc<ClusterStore>,
    control: &Arc<Control>,
    limits: Limits,
) -> Result<Engine<FlowJournal<ClusterStore>>, ServeError> {
    let flow_config = FlowConfig {
        node: config.node_id,
        slots: config.flow_slots,
        labels: config.labels.iter().cloned().collect(),
        lease: config.lease,
        // Its path must be absolute.
        cache: absolute(&config.data_dir)?.join(FLOW_CACHE),
        secrets: config.flow_secrets.clone(),
        limits,
        stop_grace: config.stop_grace.max(FLOW_GRACE_MIN),
    };
    let engine = flow::engine(Arc::clone(store), flow_config, Arc::clone(control));
    Ok(engine?)
}

fn absolute(path: &Path) -> Result<PathBuf, ServeError> {
    std::path::absolute(path).map_err(|source| ServeError::DataDirectory {
        path: path.to_owned(),
        source,
    })
}
