//! The control experiment after the history: clients that are cut off from all machines must not
//! succeed. One that does has its data elsewhere, whatever it uses to get there.
//!
//! Only operations that no cache or reservation can serve count. The machines receive none of them.

use std::{mem, time::Duration};

use futures_util::future::join_all;
use mvm_check_core::operations::{Function, Value};
use mvm_clock::timeout;

use super::{ClientPool, OPERATION_TIMEOUT, PoolState};
use crate::{generator::Invocation, process::ClientProcess, protocol::Completion};

/// Clients get this time, and so many times what they have needed at best.
const PATIENCE: (Duration, u32) = (Duration::from_millis(300), 4);
/// The number of operations for each client. A `cas` may fail, and a user's operation may be local.
const OPERATIONS: usize = 20;
const DRAWS_MAX: usize = 200;

impl ClientPool<'_> {
    /// Returns the name of an operation that has succeeded while the result of `cut` lived. Uses up
    /// the processes that [`ClientPool::run`] has left, which end before the cut does.
    pub(crate) async fn succeed_despite<Cut>(
        &self,
        cut: impl FnOnce() -> Cut,
    ) -> Option<&'static str> {
        let (workers, model) = (mem::take(&mut *self.idle.lock()), &self.launcher.spec.model);
        let writers = workers
            .keys()
            .filter(|it| !self.state().slots[**it].reads_only);
        let healthy = *writers.max_by_key(|it| self.state().slots[**it].served)?;
        let (number, machine) = (self.launcher.observer(), self.launcher.machine_of(healthy));
        let start = async || self.launcher.open(number, machine).await.ok();
        let patience = |quickest| (PATIENCE.0 + quickest * PATIENCE.1).min(OPERATION_TIMEOUT);
        let mut allowed = patience(self.state().quickest_change);

        // A process that starts during the cut has reserved nothing.
        if model.may_reserve() {
            drop(workers);
            let calls = Vec::from_iter(self.state().draws(healthy).take(OPERATIONS));
            let change = calls
                .iter()
                .find(|it| model.reads_change || !it.is_read())?;
            allowed += patience(self.state().quickest_start);
            let _cut = cut();
            let all = async {
                let mut program = start().await?;
                for call in &calls {
                    succeeds(&mut program, call).await?.then_some(())?;
                }
                Some(change.name)
            };
            return timeout(allowed, all).await.ok()?;
        }

        let changes = |(client, program)| (program, self.state().draw_changes(client));
        let mut trials = Vec::from_iter(workers.into_iter().map(changes));
        // A new process has cached nothing.
        let read = self.state().draw_read(healthy);
        if let Some(read) = read {
            trials.extend(start().await.map(|program| (program, vec![read])));
        }
        let _cut = cut();
        let trials = trials.into_iter().map(|(mut program, calls)| async move {
            for call in calls {
                if succeeds(&mut program, &call).await? {
                    return Some(call.name);
                }
            }
            None
        });
        let results = join_all(trials.map(|trial| timeout(allowed, trial))).await;
        results.into_iter().find_map(|result| result.ok()?)
    }
}

/// Returns `None` if the client has not responded.
async fn succeeds(program: &mut ClientProcess, call: &Invocation) -> Option<bool> {
    let answer = program.ask(&call.line(), OPERATION_TIMEOUT).await.ok()?;
    Some(answer.end == Completion::Ok)
}

impl PoolState {
    fn draws(&mut self, client: usize) -> impl Iterator<Item = Invocation> {
        let (generator, slot) = (&mut self.generator, &self.slots[client]);
        let draws = (0..DRAWS_MAX).map_while(move |_| generator.draw(client));
        draws.filter(|call| !slot.reads_only && slot.supports(call.verb()))
    }

    /// A client may have prefetched an element, and may release a lock by letting it expire.
    fn draw_changes(&mut self, client: usize) -> Vec<Invocation> {
        use Function::{Acquire, Dequeue, Drain, Release};
        let changes = self.draws(client).filter(|call| !call.is_read());
        let changes = changes.filter(|call| !matches!(call.function, Dequeue | Drain | Release));
        let mut changes = Vec::from_iter(changes.take(OPERATIONS));
        // No client holds this lock already.
        for acquire in changes.iter_mut().filter(|call| call.function == Acquire) {
            acquire.key = Some(Value::text("k0"));
        }
        changes
    }

    /// A poll succeeds without events, and a system that is down would delay the client's start.
    fn draw_read(&mut self, client: usize) -> Option<Invocation> {
        let is_of_use = !self.generator.is_stream() && self.has_read_all();
        is_of_use.then(|| self.generator.next_read(client))?
    }
}
