//! The work that runs beside the faults, as the nemesis sees it: clients, or test commands.

use std::collections::BTreeSet;

use mvm_clock::Watched;
use mvm_lab_core::scenario::Run;
use mvm_verdict::{Code, Evidence, Level};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use super::QuietPeriods;
use crate::{
    commands::CommandGate,
    coverage::Coverage,
    faults::PlannedFault,
    load::Load,
    pool::{ClientPool, PoolState, holders::HoldGuard},
};

#[derive(Clone, Copy)]
pub(crate) enum Traffic<'a> {
    Clients(&'a ClientPool<'a>),
    /// They show neither a leader nor progress, and their load is their own.
    Commands(&'a CommandTraffic),
}

/// The state that a run of test commands shares with its nemesis.
#[derive(Default)]
pub(crate) struct CommandTraffic {
    pub(crate) has_violation: Watched<bool>,
    /// The reason why further faults would test nothing.
    pub(crate) early_end: Watched<Option<&'static str>>,
    pub(crate) quiet: QuietPeriods,
    pub(crate) gate: CommandGate,
    /// The machines that new schedules kill only between commands.
    pub(crate) gated: Mutex<BTreeSet<String>>,
    coverage: Mutex<Coverage>,
    disturbed: Mutex<Vec<String>>,
    absent: Mutex<BTreeSet<String>>,
}

impl<'a> Traffic<'a> {
    pub(crate) const fn clients(self) -> Option<&'a ClientPool<'a>> {
        match self {
            Traffic::Clients(pool) => Some(pool),
            Traffic::Commands(_) => None,
        }
    }

    /// With clients, this locks all of their state.
    pub(crate) fn coverage(self) -> MappedMutexGuard<'a, Coverage> {
        match self {
            Traffic::Clients(pool) => MutexGuard::map(pool.state(), |state| &mut state.coverage),
            Traffic::Commands(own) => MutexGuard::map(own.coverage.lock(), |coverage| coverage),
        }
    }

    /// Reports what a run lacks. Another episode of a hunt may supply a missing operation, but says
    /// nothing about the faults of this one.
    pub(crate) fn report_gap(self, run: &Run, gap: Evidence, is_episode: bool) {
        if is_episode && gap.code == Code::MissingOperation && run.level(&gap) != Level::Allow {
            self.coverage().discount_faults();
            run.remark(format!(
                "an episode's faults do not count, as {}",
                gap.message
            ));
        }
        run.report(gap);
    }

    pub(crate) fn leader(self) -> Option<String> {
        self.clients()?.state().leader.clone()
    }

    /// Notes that an incident or a property fails the run.
    pub(crate) fn note_violation(self) {
        match self {
            Traffic::Clients(pool) => pool.note_failed_process(),
            Traffic::Commands(own) => own.has_violation.set(true),
        }
    }

    /// Ends the faults, also of a run that keeps going.
    pub(crate) fn note_final_violation(self) {
        match self {
            Traffic::Clients(pool) => pool.note_final_violation(),
            Traffic::Commands(own) => own.early_end.set(Some("a property was violated")),
        }
    }

    /// Ends the faults before their time. The run continues with its usual last steps.
    pub(crate) fn end_early(self, why: &'static str) {
        match self {
            Traffic::Clients(pool) => pool.change(|state| state.early_end = Some(why)),
            Traffic::Commands(own) => own.early_end.set(Some(why)),
        }
    }

    pub(crate) fn early_end(self) -> Option<&'static str> {
        match self {
            Traffic::Clients(pool) => pool.state().early_end,
            Traffic::Commands(own) => own.early_end.get(),
        }
    }

    /// Returns whether the run cannot pass any more, so that long waits are of no use.
    pub(crate) fn is_decided(self) -> bool {
        match self {
            Traffic::Clients(pool) => pool.state().is_decided(),
            Traffic::Commands(own) => own.has_violation.get(),
        }
    }

    pub(crate) async fn until_decided(self) {
        match self {
            Traffic::Clients(pool) => pool.until(PoolState::is_decided).await,
            Traffic::Commands(own) => _ = own.has_violation.wait_for(|has| *has).await,
        }
    }

    /// Returns whether the faults must end for good.
    pub(super) fn must_stop(self, keep_going: bool) -> bool {
        match self {
            Traffic::Clients(pool) => must_stop(&pool.state(), keep_going),
            Traffic::Commands(own) => {
                own.early_end.get().is_some() || own.has_violation.get() && !keep_going
            }
        }
    }

    pub(crate) async fn until_stop(self, keep_going: bool) {
        match self {
            Traffic::Clients(pool) => pool.until(|state| must_stop(state, keep_going)).await,
            Traffic::Commands(own) => tokio::select! {
                biased;
                _ = own.early_end.wait_for(Option::is_some) => {}
                _ = own.has_violation.wait_for(|has| *has && !keep_going) => {}
            },
        }
    }

    /// Returns whether a fault may happen only between test commands.
    pub(super) fn is_gated(self, fault: &PlannedFault) -> bool {
        let is_gated =
            |name| matches!(self, Traffic::Commands(own) if own.gated.lock().contains(name));
        fault.action.ends_server() && fault.machines.iter().any(is_gated)
    }

    /// Returns whether the faults must end for a while.
    pub(crate) fn wants_quiet(self) -> bool {
        matches!(self, Traffic::Commands(own) if own.quiet.is_requested())
    }

    pub(super) async fn until_quiet_is_wanted(self) {
        match self {
            Traffic::Clients(_) => std::future::pending().await,
            Traffic::Commands(own) => own.quiet.until_requested().await,
        }
    }

    /// Notes which machines faults cut off or hold now.
    pub(crate) fn set_disturbed(self, machines: Vec<String>) {
        match self {
            Traffic::Clients(pool) => pool.set_disturbed(machines),
            Traffic::Commands(own) => *own.disturbed.lock() = machines,
        }
    }

    pub(super) fn disturbed(self) -> Vec<String> {
        match self {
            Traffic::Clients(pool) => pool.state().disturbed.clone(),
            Traffic::Commands(own) => own.disturbed.lock().clone(),
        }
    }

    /// Notes that a machine leaves the cluster, or is a full member again.
    pub(super) fn set_absent(self, machine: &str, is_absent: bool) {
        match self {
            Traffic::Clients(pool) => pool.set_absent(machine, is_absent),
            Traffic::Commands(own) if is_absent => _ = own.absent.lock().insert(machine.to_owned()),
            Traffic::Commands(own) => _ = own.absent.lock().remove(machine),
        }
    }

    pub(super) fn absent(self) -> BTreeSet<String> {
        match self {
            Traffic::Clients(pool) => pool.state().absent.clone(),
            Traffic::Commands(own) => own.absent.lock().clone(),
        }
    }

    pub(crate) fn set_load(self, load: Load) {
        if let Traffic::Clients(pool) = self {
            pool.set_load(load);
        }
    }

    /// See [`PoolState::hold_mutexes`].
    pub(super) fn hold_mutexes_if(self, is_needed: bool) -> Option<HoldGuard> {
        let pool = self.clients().filter(|_| is_needed)?;
        Some(pool.state().hold_mutexes())
    }

    /// See [`ClientPool::seal`].
    pub(super) fn seal(self) {
        if let Traffic::Clients(pool) = self {
            pool.seal();
        }
    }
}

fn must_stop(state: &PoolState, keep_going: bool) -> bool {
    state.died.is_some()
        || state.is_full()
        || state.early_end.is_some()
        || state.has_final_violation
        || state.has_violation() && !keep_going
}
