//! Keeps a restored cluster, which may be a drill, from overwriting the former one's statuses.
//!
//! Until a user confirms the cluster, the reports of each commit wait for a gate: a paused marker.
//! A webhook opens its commit's gate, because the forge has then asked this very cluster.

use mvm_queue_core::{Change, Job, JobSpec, JobState, Lookup};

use crate::{Push, Task, World, keys::key_in, task::key};

/// The set and the key of a record whose value identifies a restore. While it exists, statuses and
/// new deployments are held.
pub const DRILL: &str = "drill";
/// The reason of a gate's pause. It is stored, and gates are recognised by it.
pub(crate) const GATE: &str =
    "holds statuses after a restore; unless this is a drill, end that with `mvm-ci job release`";

/// Returns a commit's gate if it is paused or cancelled.
pub(crate) async fn closed_gate(world: &dyn World, push: &Push) -> Result<Option<Job>, String> {
    let Some(spec) = gate(world, push).await? else {
        return Ok(None);
    };
    let key = spec.idempotency_key.clone().unwrap_or_default();
    let mut found = world.of_key(key.clone()).await?;
    if found.is_none() {
        let (job, reason) = (world.new_id(), Some(GATE.into()));
        let changes = vec![
            world.submission(job.clone(), spec),
            Change::Pause { job, reason },
        ];
        // It is refused if another task or a webhook was first.
        world.propose(Change::All { changes }).await.map(drop)?;
        open_if_confirmed(world).await?;
        found = Some(
            world
                .of_key(key)
                .await?
                .ok_or("could not hold the status")?,
        );
    }
    Ok(found.filter(|it| it.paused.is_some() || it.state == JobState::Cancelled))
}

/// Opens the gate of a webhook's commit.
pub(crate) async fn open(world: &dyn World, push: &Push) -> Result<(), String> {
    if let Some(spec) = gate(world, push).await?
        && let (job, true) = world.submit(spec).await?
    {
        world.propose(Change::Resume { job }).await.map(drop)?;
    }
    Ok(())
}

/// Records that this cluster is no drill.
pub(crate) async fn confirm(world: &dyn World) -> Result<(), String> {
    world.set_record(DRILL, DRILL.into(), None).await?;
    open_if_confirmed(world).await
}

pub(crate) async fn open_if_confirmed(world: &dyn World) -> Result<(), String> {
    if world.record(DRILL, DRILL).await?.is_none() {
        for Job { id: job, .. } in world.find(Lookup::UnfinishedOfGroup(key(&[DRILL]))).await? {
            world.propose(Change::Resume { job }).await.map(drop)?;
        }
    }
    Ok(())
}

async fn gate(world: &dyn World, push: &Push) -> Result<Option<JobSpec>, String> {
    Ok(world.record(DRILL, DRILL).await?.map(|restore| {
        let cause = format!("{restore} {} {}", push.repository.identity(), push.revision);
        JobSpec {
            idempotency_key: key_in(&key(&[DRILL]), &cause),
            ..Task::marker(push, DRILL).spec(&cause)
        }
    }))
}
