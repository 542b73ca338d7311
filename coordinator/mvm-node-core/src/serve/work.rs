//! The jobs and workflows that a node runs on its host.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use mvm_exec::Isolation;
use mvm_flow_core::{Engine, limits::Limits};
use tokio::sync::oneshot;

use super::ServeError;
use crate::{
    artifacts::Artifacts,
    config::Config,
    flow::{self, FlowConfig, FlowJournal},
    store::{ClusterStore, Store as _},
    worker::{Control, LocalQueue, Offer, Outputs, Worker, prepare_machines},
};

/// How long workflows may take to come to their next command, at least.
const FLOW_GRACE_MIN: Duration = Duration::from_secs(2);

/// In the data directory; where compiled modules are.
const FLOW_CACHE: &str = "flow-modules";

/// A node's own worker. It starts with the first configuration that has slots, so that a node
/// without any needs nothing of its host.
pub(super) struct NodeWorker {
    store: Arc<ClusterStore>,
    control: Arc<Control>,
    outputs: Arc<Outputs>,
    start: Option<oneshot::Sender<Worker>>,
    /// The worker, and the absolute path of its data directory.
    started: Option<(Worker, PathBuf)>,
}

impl NodeWorker {
    /// Also returns the task that runs jobs until it is dropped, or has given all back.
    pub(super) fn new(
        config: &Config,
        store: &Arc<ClusterStore>,
        control: &Arc<Control>,
        outputs: Arc<Outputs>,
        artifacts: &Artifacts,
    ) -> (Self, impl Future<Output = ()> + use<>) {
        let queue = Arc::new(LocalQueue {
            store: Arc::clone(store),
            node: config.node_id,
            offer: control.offer.clone(),
            members: store.members.all.clone(),
            lease: config.lease,
            artifacts: artifacts.clone(),
        });
        let (start, started) = oneshot::channel::<Worker>();
        let this = Self {
            store: Arc::clone(store),
            control: Arc::clone(control),
            outputs,
            start: Some(start),
            started: None,
        };
        let control = Arc::clone(control);
        let jobs = async move {
            tokio::select! {
                Ok(worker) = started => worker.run(queue).await,
                () = control.stopped() => {}
            }
        };
        (this, jobs)
    }

    /// Checks that the host can run the jobs of `config`. This makes the node claim no job yet.
    pub(super) fn prepare(&mut self, config: &Config) -> Result<(), ServeError> {
        if config.slots == 0 || self.started.is_some() {
            return Ok(());
        }
        let isolation = Isolation::probe().map_err(|error| ServeError::Worker {
            detail: error.to_string(),
        })?;
        let data_dir =
            prepare_machines(&config.data_dir).map_err(|source| ServeError::DataDirectory {
                path: config.data_dir.clone(),
                source,
            })?;
        tracing::info!(slots = config.slots, %isolation, "this node runs jobs");
        let worker = Worker {
            node: config.node_id,
            host: isolation.into(),
            outputs: Arc::clone(&self.outputs),
            control: Arc::clone(&self.control),
            metrics: self.store.metrics().worker.clone(),
        };
        self.started = Some((worker, data_dir));
        Ok(())
    }

    /// Applies a configuration that [`NodeWorker::prepare`] has accepted.
    pub(super) fn apply(&mut self, config: &Config) {
        for repository in config.repositories.iter() {
            for warning in repository.policy().warnings() {
                tracing::warn!("{}: {warning}", repository.url);
            }
        }
        let Some((worker, data_dir)) = &self.started else {
            // Workflows have labels too.
            return self.control.offer.set(Offer::of(config));
        };
        worker.configure(config, data_dir);
        if let Some(start) = self.start.take() {
            // The node may be stopping.
            let _ = start.send(worker.clone());
        }
        if config.slots > 0 {
            warn_of_push_jobs(config);
        }
    }
}

/// Warns about the jobs of pushes that this node cannot run.
fn warn_of_push_jobs(config: &Config) {
    match &config.machines {
        None if config.repositories.is_empty() => {}
        None => tracing::warn!(
            "this node has no [machines], so the jobs of pushes wait for another node or a worker"
        ),
        Some(machines) => config
            .repositories
            .iter()
            .flat_map(|repository| repository.warnings(machines, &config.labels))
            .for_each(|warning| tracing::warn!("{warning}")),
    }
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
