//! Performs one attempt at a task.

use mvm_queue_core::JobId;
use serde_json::{Value, json};

use crate::{
    Task, World, deployed, dispatch::dispatch, force_push, holds, report::report,
    repository::Repository, rerun, results, schedules, tags,
};

/// Returns the result of the task with this id. After an error, it must be tried again.
pub async fn perform(
    world: &dyn World,
    repositories: &[Repository],
    id: &JobId,
    attempt: i64,
    task: &Task,
) -> Result<Value, String> {
    let repository = Repository::find(repositories, &task.push().repository);
    let nothing = |()| Value::Null;
    let started = match task {
        Task::Dispatch(_) | Task::Reconcile(_) => {
            dispatch(world, repository?, id, attempt, task).await
        }
        Task::Tag(push) => tags::dispatch(world, repository?, id, attempt, push).await,
        Task::Schedule(push) => schedules::dispatch(world, repository?, id, push).await,
        Task::Compare { push, commits } => {
            force_push::compare(world, repository?, id, attempt, push, commits)
                .await
                .map(|()| Vec::new())
        }
        Task::Rerun {
            check,
            force,
            started_by,
        } => {
            return rerun::perform(world, repository?, id, check, *force, started_by.as_deref())
                .await;
        }
        Task::Report(check) | Task::Progress(check) => {
            results::spread_violation(world, check).await?;
            return report(world, repository?, id, task, check).await;
        }
        Task::Resume { push, job } => {
            return holds::resume(world, id, push, job).await.map(nothing);
        }
        Task::Marker {
            push,
            name,
            turn: Some(turn),
        } if *name == turn.deployment => {
            return deployed::record(world, push, turn).await.map(nothing);
        }
        Task::Marker { .. } => return Ok(Value::Null),
    };
    if started.is_err() {
        holds::show(world, id, task.push()).await?;
    }
    Ok(json!({ "jobs": started? }))
}
