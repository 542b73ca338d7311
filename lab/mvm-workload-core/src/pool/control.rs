//! The control experiment after the history: clients that are cut off from all machines must not
//! succeed. One that does has its data elsewhere, whatever it uses to get there.
//!
//! Only operations that no cache or reservation can serve count. The cut drops their requests.
//! Clients get as much time as in the history, as one may turn to another store after a timeout.

use std::{mem, time::Duration};

use futures_util::future::{join, join_all};
use mvm_check_core::operations::{Function, Value};
use mvm_clock::{Instant, sleep, timeout};

use super::{ClientFailure, ClientPool, OPERATION_TIMEOUT, PoolState, launcher::OPEN_TIMEOUT};
use crate::{generator::Invocation, process::ClientProcess, protocol::Completion};

const RETRY_PAUSE: Duration = Duration::from_millis(300);
/// The number of operations for each client. A `cas` may fail, and a user's operation may be local.
const OPERATIONS: usize = 20;
const DRAWS_MAX: usize = 200;

impl ClientPool<'_> {
    /// Starts a client that can make changes, if [`ClientPool::run`] has left none and the
    /// experiment needs one.
    pub(crate) async fn ensure_writer(&self) -> Result<(), ClientFailure> {
        let left = Vec::from_iter(self.idle.lock().keys().copied());
        let [of_left, Some(client)] = [left, self.all_clients()].map(|it| self.best_writer(it))
        else {
            return Ok(());
        };
        let lacks_changes = |client: usize| self.state().slots[client].lacks_changes();
        if self.launcher.spec.model.may_reserve()
            || of_left.is_some_and(|it| !lacks_changes(it) || lacks_changes(client))
        {
            return Ok(());
        }
        let (began, machine) = (Instant::now(), self.launcher.machine_of(client));
        let program = loop {
            match self.launcher.open(client, machine).await {
                Err(_) if began.elapsed() < OPEN_TIMEOUT => sleep(RETRY_PAUSE).await,
                opened => break opened?,
            }
        };
        self.idle.lock().insert(client, program);
        Ok(())
    }

    fn all_clients(&self) -> Vec<usize> {
        Vec::from_iter(0..self.state().slots.len())
    }

    /// Prefers a client of an intact member, then one that supports the changes, and then the one
    /// with the latest success.
    fn best_writer(&self, clients: Vec<usize>) -> Option<usize> {
        let PoolState { slots, damaged, .. } = &*self.state();
        let writers = clients.into_iter().filter(|it| !slots[*it].reads_only);
        writers.max_by_key(|it| {
            let slot = &slots[*it];
            let is_intact = !slot.is_suspended && !damaged.contains(&slot.machine);
            (is_intact, !slot.lacks_changes(), slot.served)
        })
    }

    /// Returns the name of an operation that has succeeded while the result of `cut` lived. Uses up
    /// the processes that [`ClientPool::run`] has left, which end before the cut does.
    pub(crate) async fn succeed_despite<Cut>(
        &self,
        cut: impl FnOnce() -> Cut,
    ) -> Option<&'static str> {
        let (workers, model) = (mem::take(&mut *self.idle.lock()), &self.launcher.spec.model);
        let healthy = self.best_writer(self.all_clients())?;
        let (number, machine) = (self.launcher.observer(), self.launcher.machine_of(healthy));
        let start = async || self.launcher.open(number, machine).await.ok();
        let (mut trials, mut of_newcomer) = (Vec::new(), Vec::new());
        for (client, program) in workers.into_iter().filter(|_| !model.may_reserve()) {
            trials.push((program, self.state().draw_changes(client)));
        }
        if model.may_reserve() {
            of_newcomer = self.state().draw_reservable(healthy);
        } else if self.state().has_read_all() && !self.state().generator.is_stream() {
            // A poll succeeds without events, and a system that is down would delay the start.
            of_newcomer.extend(self.state().generator.next_read(healthy));
            // A subscription that begins in `open` may serve only reads that may be stale.
            if !of_newcomer.is_empty() && !self.state().reads_each_member {
                let read = mem::take(&mut of_newcomer);
                trials.extend(start().await.map(|program| (program, read)));
            }
        }

        let _cut = cut();
        let any_succeeds = |(mut program, calls): (ClientProcess, Vec<Invocation>)| async move {
            for call in calls {
                if succeeds(&mut program, &call).await? {
                    return Some(call.name);
                }
            }
            None
        };
        // A process that starts during the cut has cached and reserved nothing.
        let all_succeed = async {
            let name = of_newcomer.iter().min_by_key(|call| call.is_read())?.name;
            let mut program = start().await?;
            for call in &of_newcomer {
                succeeds(&mut program, call).await?.then_some(())?;
            }
            Some(name)
        };
        let trials = trials
            .into_iter()
            .map(|it| timeout(OPERATION_TIMEOUT, any_succeeds(it)));
        let (results, last) = join(join_all(trials), all_succeed).await;
        results.into_iter().find_map(|result| result.ok()?).or(last)
    }
}

/// Returns `None` if the client has not responded, or may still await a reply.
async fn succeeds(program: &mut ClientProcess, call: &Invocation) -> Option<bool> {
    let answer = program.ask(&call.line(), OPERATION_TIMEOUT).await.ok()?;
    (answer.end != Completion::Info).then_some(answer.end == Completion::Ok)
}

impl PoolState {
    fn draws(&mut self, client: usize) -> impl Iterator<Item = Invocation> {
        let (generator, slot) = (&mut self.generator, &self.slots[client]);
        let draws = (0..DRAWS_MAX).map_while(move |_| generator.draw(client));
        draws.filter(|call| !slot.reads_only && slot.supports(call.verb()))
    }

    /// A client may have prefetched an element, and may release a lock by letting it expire.
    fn draw_changes(&mut self, client: usize) -> Vec<Invocation> {
        use Function::{Acquire, Cas, Dequeue, Drain, Release};
        let changes = self.draws(client).filter(|call| !call.is_read());
        let changes = changes.filter(|call| !matches!(call.function, Dequeue | Drain | Release));
        let mut changes = Vec::from_iter(changes.take(OPERATIONS));
        // There may be time for only one, and a `cas` fails on any store.
        changes.sort_by_key(|call| call.function == Cas);
        // No client holds this lock already.
        for acquire in changes.iter_mut().filter(|call| call.function == Acquire) {
            acquire.key = Some(Value::text("k0"));
        }
        changes
    }

    /// Returns operations that need a server unless the client has a reservation.
    fn draw_reservable(&mut self, client: usize) -> Vec<Invocation> {
        let is_id = self.generator.model.reads_change;
        let count = if is_id { 1 } else { OPERATIONS };
        let calls = Vec::from_iter(self.draws(client).take(count));
        let has_change = is_id || calls.iter().any(|call| !call.is_read());
        if has_change { calls } else { Vec::new() }
    }
}
