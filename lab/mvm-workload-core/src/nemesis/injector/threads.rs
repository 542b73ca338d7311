//! Begins and ends thread pauses. Only their end shows whether any thread has paused.

use futures_util::future::join_all;
use mvm_lab_core::{fault::NemesisKind::ThreadPause, machine::ThreadPauses};
use mvm_text::counted;

use super::{FaultInjector, Injection};
use crate::{coverage::NO_THREAD_PAUSED, faults::PlannedFault, nemesis::Traffic};

impl FaultInjector<'_> {
    /// Lets programs stop reporting their edges on the machines that get no thread pauses.
    pub(crate) async fn release_edges(&self) {
        let sites = self.sites.machines();
        let spared =
            sites.filter(|site| self.spec.keeps_edges() && !site.kinds.contains(&ThreadPause));
        let spared = Vec::from_iter(spared.map(|site| site.machine.clone()));
        self.set_thread_pauses(&spared, ThreadPauses::Never).await;
    }

    pub(super) async fn begin_thread_pauses(
        &self,
        fault: &PlannedFault,
        state: ThreadPauses,
    ) -> Injection {
        self.state.lock().pausing.extend(fault.machines.clone());
        let names = fault.machines.join(", ");
        self.run.note(format!("{names}: {}", fault.action));
        self.set_thread_pauses(&fault.machines, state).await;
        Injection::default()
    }

    /// Counts the fault for the machines on which a thread has paused.
    pub(crate) async fn end_thread_pauses(&self, fault: &PlannedFault, traffic: Traffic<'_>) {
        let names = &fault.machines;
        let counts = self.set_thread_pauses(names, ThreadPauses::Off).await;
        let pauses = counted(counts.iter().sum::<u64>(), "pause", "pauses");
        self.run
            .note(format!("the thread-pause ends after {pauses}"));
        let missed = names.iter().zip(counts).filter(|(_, count)| *count == 0);
        let missed = Vec::from_iter(missed.map(|(name, _)| name.clone()));
        let (mut hit, mut coverage) = (fault.clone(), traffic.coverage());
        if missed.len() < names.len() {
            hit.narrow(&missed, self.sites.count_peers(&names[0]));
            coverage.count_hit(&hit, &self.sites);
        } else {
            let why = NO_THREAD_PAUSED.to_owned();
            coverage.fault_errors.insert(ThreadPause, why);
        }
    }

    /// Returns the number of pauses on each machine, which is 0 if it does not respond.
    pub(super) async fn set_thread_pauses(&self, names: &[String], to: ThreadPauses) -> Vec<u64> {
        let counts = names.iter().map(|name| async move {
            let count = self.run.machine(name).set_thread_pauses(to).await;
            if count.is_ok() && to == ThreadPauses::Off {
                self.state.lock().pausing.retain(|other| other != name);
            }
            count.unwrap_or(0)
        });
        join_all(counts).await
    }
}
