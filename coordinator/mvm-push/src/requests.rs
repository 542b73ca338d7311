//! Makes up for a missing event of a pull request.

use std::ops::Range;

use mvm_queue_core::Lookup;

use crate::{Push, Task, World, accept, keys::ref_key};

/// The webhook of a younger change may be under way, and the event of an older one removed.
const AGES_MS: Range<i64> = 5_000..3_600_000;

/// Stores the task of an open request that the forge lists, unless its last event has the same
/// commit and base. A fork needs an earlier event, because its webhooks may be off on purpose.
///
/// # Errors
///
/// If the store fails.
pub async fn catch_up(world: &dyn World, task: &Task) -> Result<(), String> {
    let listed = task.push();
    let age = |updated_ms: &i64| world.now().0 - updated_ms;
    let Some(updated_ms) = listed.updated_ms.filter(|it| AGES_MS.contains(&age(it))) else {
        return Ok(());
    };
    let (mut tasks, mut last) = (world.search(Lookup::Events(listed.branch.clone())), None);
    while last.is_none()
        && let Some(job) = tasks.next().await?
    {
        let event = Task::of(&job.spec).and_then(Task::into_event);
        last = event.filter(|it| ref_key(it) == ref_key(listed));
    }
    let base = |push: &Push| push.base.as_ref().map(|it| it.branch.clone());
    let is_missing = last.map_or(!listed.fork, |last| {
        let has_new_base = last.base.is_some() && base(&last) != base(listed);
        last.updated_ms <= listed.updated_ms && (has_new_base || last.revision != listed.revision)
    });
    if is_missing {
        accept(
            world,
            task,
            &format!("listed {} {updated_ms}", ref_key(listed)),
        )
        .await?;
    }
    Ok(())
}
