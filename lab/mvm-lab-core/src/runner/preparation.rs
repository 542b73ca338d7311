//! Runs the preparation that several scenarios share once, and caches the result as a checkpoint.
//!
//! The checkpoint is valid only for the same topology, images, QEMU and executable, since another
//! build may prepare differently. If it is unusable for any reason, the run continues without it.

use std::time::Duration;

use mvm_machine_core::cache::{CacheError, ContentKey, Workspace};
use mvm_topology::{MemoryPlan, Topology};

use super::RunFactory;
use crate::{
    checkpoint::{self, CHECKPOINTS, CheckpointError},
    event::Event,
    scenario::{Failure, Outcome, Preparation, Run},
};

/// Returns a prepared lab. Restores it if possible; otherwise runs the preparation and tries to
/// cache the result.
pub(crate) async fn restore_or_prepare(
    factory: &RunFactory<'_>,
    topology: &Topology,
    preparation: &Preparation,
) -> Outcome<Run> {
    let warn = |what: &str, error: &dyn std::error::Error| {
        factory.recorder.record(Event::Warning {
            text: format!("{what}: {error}"),
        });
    };
    let name = match name(factory, preparation) {
        Ok(name) => name,
        Err(error) => {
            warn("could not look up the prepared checkpoint", &error);
            return prepare(factory, topology, preparation).await;
        }
    };
    // Concurrent runs wait here, then reuse the first run's checkpoint.
    let _lock = preparation_lock(factory, topology, &name).await;
    match try_restore(factory, topology, &name).await {
        Ok(Some(run)) => return Ok(run),
        Ok(None) => {}
        Err(failure) => warn("could not restore the prepared checkpoint", &failure),
    }
    let own = Topology {
        memory: MemoryPlan::Own,
        ..topology.clone()
    };
    let run = prepare(factory, &own, preparation).await?;
    let kept = run.lab.checkpoint_and_end(&name).await;
    run.lab.end().await;
    drop(run);
    let failure = match kept {
        Ok(()) => match try_restore(factory, topology, &name).await {
            Ok(Some(run)) => return Ok(run),
            Ok(None) => None,
            Err(failure) => Some(failure),
        },
        Err(error) => Some(Failure::from(error)),
    };
    if let Some(failure) = failure {
        warn("could not keep the prepared checkpoint", &failure);
    }
    prepare(factory, topology, preparation).await
}

async fn prepare(
    factory: &RunFactory<'_>,
    topology: &Topology,
    preparation: &Preparation,
) -> Outcome<Run> {
    let run = factory.build(topology).await?;
    let outcome = tokio::select! {
        biased;
        outcome = (preparation.run)(&run) => outcome,
        () = run.properties().ends_run() => Ok(()),
    };
    let outcome = match outcome {
        Ok(()) => outcome,
        Err(_) => run.settle(outcome).await,
    };
    run.observer.settle(Duration::MAX);
    if let Err(failure) = outcome.and_then(|()| run.raise()) {
        // The observer ends with this lab.
        run.observer
            .machine_evidence()
            .into_iter()
            .for_each(|seen| run.report(seen));
        return Err(failure);
    }
    Ok(run)
}

async fn try_restore(
    factory: &RunFactory<'_>,
    topology: &Topology,
    name: &str,
) -> Outcome<Option<Run>> {
    let run = factory.build(topology).await?;
    match run.lab.restore(name, run.lab.wall_clock()).await {
        Ok(()) => Ok(Some(run)),
        Err(CheckpointError::Unknown { .. }) => Ok(None),
        Err(error) => {
            run.lab.end().await;
            Err(error.into())
        }
    }
}

/// Returns the checkpoint's name, which includes a hash of this executable.
fn name(factory: &RunFactory<'_>, preparation: &Preparation) -> Result<String, CacheError> {
    let cache = &factory.environment.cache;
    let program = std::fs::read_link("/proc/self/exe").unwrap_or_default();
    let key = cache.file_key(&program)?;
    Ok(format!("{} {}", preparation.name, key.short()))
}

async fn preparation_lock(
    factory: &RunFactory<'_>,
    topology: &Topology,
    name: &str,
) -> Option<Workspace> {
    let cache = factory.environment.cache.clone();
    let key = ContentKey::of("turn")
        .text(name)
        .key(&checkpoint::topology_key(topology))
        .finish();
    let preparation_lock =
        tokio::task::spawn_blocking(move || cache.workspace(CHECKPOINTS, &key)).await;
    // Without the lock, two runs may prepare at once, which is only slower.
    preparation_lock.ok()?.ok()
}
