//! Makes the faults of a schedule on the machines, notes what really happened, and always ends with everything healed.

use std::{
    collections::BTreeSet,
    io,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use mvm_lab::{
    fault::FaultId,
    node::{Guard, Node, NodeError},
    scenario::{Failure, Outcome, Run},
    topology::FaultKind,
};
use tokio::runtime::Handle;

use crate::{
    crew::{Crew, State},
    judge::Span,
    saved::Saved,
    schedule::{self, Act, Fault},
};

/// How long a fault waits for a client to be served after the fault before. Then it is made all the same.
const SERVED_ALLOWED: Duration = Duration::from_secs(30);

/// One who makes faults.
pub(crate) struct Nemesis<'r> {
    run: &'r Run,
    guards: Mutex<Vec<Guard>>,
    is_whole: AtomicBool,
    /// Machines that a fault has hit, until they are back.
    busy: Mutex<BTreeSet<String>>,
    /// Machines whose start has not come to its end.
    starting: Mutex<BTreeSet<String>>,
    happened: Mutex<Happened>,
}

/// The work of clients that faults disturb.
struct Work<'a> {
    crew: &'a Crew<'a>,
    begun: Instant,
    time: Duration,
    /// By how many milliseconds faults are late, since earlier ones had to wait. Faults have it in turn, in the order in which they
    /// ask for it.
    late_ms: tokio::sync::Mutex<u64>,
}

struct Happened {
    saved: Saved,
    spans: Vec<Span>,
}

fn locked<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Takes machines for a fault, unless one of them is taken. On a slow host, they take longer to start than a schedule expects.
fn take(taken: &mut BTreeSet<String>, machines: &[String]) -> bool {
    let are_free = !machines.iter().any(|name| taken.contains(name));
    if are_free {
        taken.extend(machines.iter().cloned());
    }
    are_free
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl<'r> Nemesis<'r> {
    /// One who has done nothing yet; `saved` is what the run's file begins with.
    pub(crate) fn new(run: &'r Run, saved: Saved) -> Nemesis<'r> {
        Nemesis {
            run,
            guards: Mutex::default(),
            is_whole: AtomicBool::new(true),
            busy: Mutex::default(),
            starting: Mutex::default(),
            happened: Mutex::new(Happened {
                saved,
                spans: Vec::new(),
            }),
        }
    }

    /// Makes all faults of a schedule, each at its time, or later if nobody is served by then. Those that could not be made are told
    /// and left out.
    pub(crate) async fn work(
        &self,
        schedule: &[Fault],
        crew: &Crew<'_>,
        time: Duration,
    ) -> Outcome {
        *locked(&self.guards) = self.run.nodes().map(|node| node.guard()).collect();
        self.is_whole.store(false, Ordering::Relaxed);
        self.save()?;
        let work = Work {
            crew,
            begun: Instant::now(),
            time,
            late_ms: tokio::sync::Mutex::default(),
        };
        // Saved faults are in the order in which they had hit all their machines.
        let mut in_order: Vec<&Fault> = schedule.iter().collect();
        in_order.sort_by_key(|fault| fault.at_ms);
        let faults = in_order.into_iter().map(|fault| self.one(fault, &work));
        join_all(faults).await.into_iter().collect()
    }

    /// Waits until it is time for a fault and a client was served since the last one ended. Returns the fault as it still fits into
    /// the workload's time.
    async fn turn(&self, fault: &Fault, work: &Work<'_>) -> Option<Fault> {
        let mut late_ms = work.late_ms.lock().await;
        let due = schedule::delayed(fault, *late_ms, work.time)?;
        let at = work.begun + Duration::from_millis(due.at_ms);
        tokio::time::sleep_until(at.into()).await;
        let from = Instant::now();
        let allowed = SERVED_ALLOWED.min(work.time.saturating_sub(work.begun.elapsed()));
        let served = work.crew.until(State::serves_again);
        if tokio::time::timeout(allowed, served).await.is_err() {
            self.run.note(format!(
                "no client was served for {allowed:.0} after a fault: {}",
                work.crew.unserved(),
                allowed = mvm_text::duration::show(allowed)
            ));
        }
        *late_ms = late_ms.saturating_add(millis(from.elapsed()));
        schedule::delayed(fault, *late_ms, work.time)
    }

    async fn one(&self, fault: &Fault, work: &Work<'_>) -> Outcome {
        let Some(due) = self.turn(fault, work).await else {
            self.run.note(format!(
                "skipped, because it no longer fits into the workload's time: {fault}"
            ));
            return Ok(());
        };
        let fault = &due;
        let machines = match fault.machines.is_empty() {
            false => fault.machines.clone(),
            true => work.crew.leader().into_iter().collect(),
        };
        if machines.is_empty() {
            self.run
                .note("there is no leader, so this fault is skipped");
            return Ok(());
        }
        if fault.act == Act::Partition {
            return self.make(fault, &machines, work).await;
        }
        if !take(&mut locked(&self.busy), &machines) {
            self.run.note(format!(
                "skipped, because the previous fault is not over: {fault}"
            ));
            return Ok(());
        }
        let made = self.make(fault, &machines, work).await;
        locked(&self.busy).retain(|name| !machines.contains(name));
        made
    }

    async fn make(&self, fault: &Fault, machines: &[String], work: &Work<'_>) -> Outcome {
        let from = Instant::now();
        let faults = fault.act.faults(machines, self.run.nodes().count());
        let injected = join_all(faults.into_iter().map(|fault| self.run.lab.inject(fault))).await;
        let ids: Vec<FaultId> = injected.iter().flatten().copied().collect();
        if let Some(error) = injected.into_iter().find_map(Result::err) {
            self.run.note(format!("skipped: {fault}: {error}"));
            return self.end(fault, &ids, machines, work.crew).await;
        }
        let place = self.begun(fault, machines.to_vec(), from - work.begun, from)?;
        tokio::time::sleep(Duration::from_millis(fault.lasts_ms)).await;
        let lasted = from.elapsed();
        let ended = self.end(fault, &ids, machines, work.crew).await;
        {
            let mut happened = locked(&self.happened);
            happened.saved.faults[place].lasts_ms = millis(lasted);
            happened.spans[place].to = self.now();
        }
        self.save()?;
        ended
    }

    fn now(&self) -> u64 {
        u64::try_from(self.run.began().elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Notes a fault that has begun, for as long as it is to last; returns its place.
    fn begun(
        &self,
        fault: &Fault,
        machines: Vec<String>,
        at: Duration,
        from: Instant,
    ) -> Outcome<usize> {
        let from = self.now().saturating_sub(from.elapsed().as_nanos() as u64);
        let mut happened = locked(&self.happened);
        happened.saved.faults.push(Fault {
            at_ms: millis(at),
            machines,
            ..fault.clone()
        });
        happened.spans.push(Span {
            kind: fault.act.kind(),
            from,
            to: u64::MAX,
        });
        let place = happened.spans.len() - 1;
        drop(happened);
        self.save()?;
        Ok(place)
    }

    fn save(&self) -> Outcome {
        let written = locked(&self.happened).saved.write(self.run.folder.path());
        written.map_err(|error: io::Error| Failure::trouble(&error))
    }

    /// What happened so far: for the run's file, and on the clock of the history.
    pub(crate) fn happened(&self) -> (Saved, Vec<Span>) {
        let happened = locked(&self.happened);
        (happened.saved.clone(), happened.spans.clone())
    }

    /// Reverts a fault, and has the next one wait until a client is served.
    async fn end(
        &self,
        fault: &Fault,
        ids: &[FaultId],
        machines: &[String],
        crew: &Crew<'_>,
    ) -> Outcome {
        // Machines may take long to start, and no fault may begin meanwhile unless the others serve.
        crew.fault_is_over();
        let starts = matches!(fault.act.kind(), FaultKind::Crash | FaultKind::Power);
        let starting = if starts { machines } else { &[] };
        locked(&self.starting).extend(starting.iter().cloned());
        // One that fails must not keep the others from it.
        let reverted = join_all(ids.iter().map(|id| self.run.lab.revert(*id))).await;
        crew.fault_is_over();
        reverted.into_iter().collect::<Result<(), _>>()?;
        locked(&self.starting).retain(|name| !starting.contains(name));
        Ok(())
    }

    /// Starts a machine that is off. One whose start was cut short may be on, and lack files and services.
    async fn revive(&self, name: &str) -> Result<(), NodeError> {
        let node = self.run.node(name);
        let is_half = !locked(&self.starting).insert(name.to_owned());
        if is_half {
            node.crash().await;
        }
        if !node.is_on().await {
            node.start().await?;
        }
        locked(&self.starting).remove(name);
        Ok(())
    }

    /// Heals all, whatever is broken, and starts machines that are off.
    pub(crate) async fn heal(&self) -> Outcome {
        if self.is_whole.load(Ordering::Relaxed) {
            return Ok(());
        }
        // What fails must not keep the rest from it.
        let links = self.run.network().heal_all().map_err(Failure::from);
        let nodes = self.run.nodes();
        let mut all = join_all(nodes.map(|node| self.revive(node.name()))).await;
        let guards = std::mem::take(&mut *locked(&self.guards));
        all.extend(join_all(guards.into_iter().map(Guard::put_back)).await);
        links?;
        all.into_iter().collect::<Result<(), NodeError>>()?;
        self.is_whole.store(true, Ordering::Relaxed);
        let now = self.now();
        for span in &mut locked(&self.happened).spans {
            span.to = span.to.min(now);
        }
        Ok(())
    }
}

/// For a workload that is called off. Its script may go on, and find all machines as they were.
impl Drop for Nemesis<'_> {
    fn drop(&mut self) {
        if self.is_whole.load(Ordering::Relaxed) {
            return;
        }
        // Without its lab, there is no network to heal.
        let _ = self.run.network().heal_all();
        if Handle::try_current().is_err() {
            return;
        }
        let half = std::mem::take(&mut *locked(&self.starting));
        let guards = std::mem::take(&mut *locked(&self.guards));
        let nodes: Vec<Arc<Node>> = self.run.nodes().cloned().collect();
        // If the run ends, too, so does this, and the machines with it.
        self.run.beside(async move {
            let started = nodes.iter().map(|node| start(node, &half));
            join_all(started).await;
            join_all(guards.into_iter().map(Guard::put_back)).await;
        });
    }
}

/// Starts a machine that is off, or whose start was cut short. A script that misses it hears why it does not start.
async fn start(node: &Node, half: &BTreeSet<String>) {
    if half.contains(node.name()) {
        node.crash().await;
    }
    if !node.is_on().await {
        let _ = node.start().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_has_one_fault_at_a_time() {
        let names = |names: &[&str]| {
            names
                .iter()
                .map(|name| (*name).to_owned())
                .collect::<Vec<_>>()
        };
        let mut taken = BTreeSet::new();
        assert!(take(&mut taken, &names(&["n1", "n2"])));
        assert!(!take(&mut taken, &names(&["n2", "n3"])));
        assert!(
            take(&mut taken, &names(&["n3"])),
            "nothing was taken of those that were refused"
        );
    }
}
