//! Injects and reverts the faults of a machine. All methods that inject one come through here.

use async_recursion::async_recursion as boxed;
use mvm_agent::{
    client::{AgentError, Strobe},
    fault::{Answer, Damage},
};
use mvm_fault_core::{Fault, FaultId};

use super::{
    cue::Cue,
    disks::{io_errors, likelihood},
    power::lose_power,
    state::{DiskSetting, FaultTarget, MachineSetting, SavedFaults},
};
use crate::{
    event::{Event, InjectedFault},
    ledger::EventSubject,
    machine::{Machine, MachineError, exit::ExitEvidence},
};

/// An injected fault, and the processes or files that it hit.
pub struct Hit {
    /// The fault and its id.
    pub injected: InjectedFault,
    /// The processes and files.
    pub answer: Answer,
}

impl From<InjectedFault> for Hit {
    fn from(injected: InjectedFault) -> Hit {
        let answer = Answer::default();
        Hit { injected, answer }
    }
}

/// Injects a valid fault into its machines, which are sorted by name. There is at least one.
#[boxed]
pub(crate) async fn inject(
    machines: &[&Machine],
    fault: Fault,
    cue: Option<Cue>,
) -> Result<Hit, MachineError> {
    let machine = machines[0];
    let id = machine.common.recorder.next_fault_id();
    machine.recorder().activity().announce(id, &fault);
    let injected = InjectedFault { id, fault };
    let new = &injected;
    let microseconds = |seconds: &f64| (seconds * 1e6).round() as i64;
    let mut answer = Answer::default();
    match &injected.fault {
        Fault::Unplug { .. } => machine.unplug(new).await?,
        Fault::Crash { .. } => machine.crash_by(new).await?,
        Fault::PowerLoss { writes, .. } => lose_power(machines, id, *writes).await?,
        Fault::Pause { .. } => machine.pause_by(new).await?,
        Fault::Hang { .. } => machine.hang_by(new).await?,
        Fault::ClockJump { seconds, .. } => {
            let jump = MachineSetting::JumpUs(microseconds(seconds));
            machine
                .set_in_guest(new, jump, machine.apply_clock())
                .await?;
        }
        Fault::ClockDrift { ppm, .. } => {
            let drift = MachineSetting::Drift {
                ppb: (ppm * 1e3).round() as i64,
                since_us: machine.now_us(),
            };
            machine
                .set_in_guest(new, drift, machine.apply_clock())
                .await?;
        }
        Fault::ClockStrobe { seconds, every, .. } => {
            let strobe = MachineSetting::Strobe(Strobe {
                jump_us: microseconds(seconds),
                every: *every,
            });
            machine
                .set_in_guest(new, strobe, machine.apply_clock())
                .await?;
        }
        Fault::CpuLimit { limit, .. } => machine.limit_cpu(new, *limit).await?,
        Fault::MemoryPressure { mib, .. } => {
            let memory = MachineSetting::MemoryMib(*mib);
            machine
                .set_in_guest(new, memory, machine.apply_memory())
                .await?;
        }
        Fault::Kill { process, .. } => answer = machine.kill_processes(new, process, cue).await?,
        Fault::StopProcess { process, .. } => {
            answer = machine.stop_processes(new, process, cue).await?
        }
        Fault::RestartService { service, .. } => machine.restart(new, service).await?,
        Fault::DiskErrors {
            disk,
            read,
            write,
            flush,
            bytes,
            ..
        } => {
            let disk = machine.disk(disk)?;
            disk.check_range(*bytes)?;
            let errors = io_errors([*read, *write, *flush], *bytes);
            disk.set(new, DiskSetting::Errors(errors))?;
        }
        Fault::DiskSlow {
            disk,
            latency,
            jitter,
            ..
        } => {
            let (latency, jitter) = (*latency, *jitter);
            let setting = DiskSetting::Latency { latency, jitter };
            machine.disk(disk)?.set(new, setting)?;
        }
        Fault::DiskStall { disk, .. } => machine.disk(disk)?.set(new, DiskSetting::Stall)?,
        Fault::DiskLie { disk, .. } => machine.disk(disk)?.set(new, DiskSetting::Lie)?,
        Fault::DiskFlipBits {
            disk, probability, ..
        } => {
            let setting = DiskSetting::FlipBits(likelihood(*probability));
            machine.disk(disk)?.set(new, setting)?;
        }
        Fault::DiskFull { disk, .. } => machine.disk(disk)?.fill_by(new).await?,
        Fault::CorruptFiles {
            path, bits, bytes, ..
        } => {
            let (bits, bytes) = (*bits, *bytes);
            answer = machine
                .damage(new, path, Damage::FlipBits { bits, bytes })
                .await?;
        }
        Fault::TruncateFiles { path, by, .. } => {
            answer = machine
                .damage(new, path, Damage::Truncate { bytes: *by })
                .await?;
        }
        Fault::Network { .. } => unreachable!("a fault of the network happens in no machine"),
    }
    Ok(Hit { injected, answer })
}

impl Machine {
    /// Injects the fault that `fault` makes from this machine's name.
    pub(in crate::machine) async fn inject(
        &self,
        fault: impl FnOnce(String) -> Fault,
    ) -> Result<Hit, MachineError> {
        let fault = fault(self.name().to_owned());
        let checked = fault.validate();
        checked.map_err(|why| self.impossible("inject a fault into", why.to_string()))?;
        inject(&[self], fault, None).await
    }

    /// Ends a fault, if it is one of this machine and has not ended.
    #[boxed]
    pub(crate) async fn revert(&self, id: FaultId) -> Result<(), MachineError> {
        if self.is_down_by(id) {
            return match self.start().await {
                Err(MachineError::On { .. }) => Ok(()),
                started => started,
            };
        }
        let waiting = Vec::from_iter(
            self.state
                .lock()
                .faults
                .waiting
                .extract_if(.., |waiting| waiting.id == id),
        );
        for waiting in waiting {
            self.record_fault(
                format!("reverted: {}", waiting.fault.description()),
                EventSubject::None,
            );
        }
        let Some(fault) = self.state.lock().faults.ledger.fault(id).cloned() else {
            return Ok(());
        };
        let words = format!("reverted: {}", fault.description());
        self.end_faults(words, |fault, _| fault == id).await
    }

    /// Whether this crash or power loss keeps the machine off.
    pub fn is_down_by(&self, id: FaultId) -> bool {
        let faults = &self.state.lock().faults;
        let mut settings = faults.ledger.settings();
        settings.any(|setting| *setting == (id, MachineSetting::Down))
    }

    pub(crate) fn faults_in_force(&self) -> Vec<InjectedFault> {
        self.state.lock().faults.ledger.in_force()
    }

    /// Removes settings, records that, and applies it.
    pub(super) async fn end_faults(
        &self,
        words: String,
        ends: impl FnMut(FaultId, &MachineSetting) -> bool,
    ) -> Result<(), MachineError> {
        self.state.lock().faults.ledger.remove(ends);
        self.record_fault(words, EventSubject::None);
        self.apply_faults().await
    }

    /// Applies every difference between the ledger and the machine that can be applied now. One
    /// part that fails does not keep the others from it.
    #[boxed]
    pub(in crate::machine) async fn apply_faults(&self) -> Result<(), MachineError> {
        self.apply_disks()?;
        let is_starting = self.is_starting();
        if is_starting && self.agent().is_err() || !self.is_on().await {
            return Ok(());
        }
        let mut applied = self.apply_suspension().await;
        applied = applied.and(self.apply_cable().await);
        // A start applies the rest at its end.
        if !is_starting {
            applied = applied.and(self.apply_cpu().await);
        }
        if !is_starting && self.check_awake().is_ok() {
            applied = applied.and(self.apply_clock().await);
            applied = applied.and(self.apply_memory().await);
            applied = applied.and(self.apply_stops().await);
            applied = applied.and(self.apply_fills().await);
        }
        match applied {
            Err(error) if !self.is_gone(ExitEvidence::of(&error)).await => Err(error),
            _ => Ok(()),
        }
    }

    /// Adds a setting that `apply` brings to the guest, and records the fault. After an error, the
    /// setting is gone again.
    pub(super) async fn set_in_guest(
        &self,
        new: &InjectedFault,
        setting: MachineSetting,
        apply: impl Future<Output = Result<(), MachineError>>,
    ) -> Result<(), MachineError> {
        self.awake_agent()?;
        self.set(new, setting, apply).await
    }

    /// [`Machine::set_in_guest`] for a setting that does not need the guest's agent.
    pub(super) async fn set(
        &self,
        new: &InjectedFault,
        setting: MachineSetting,
        apply: impl Future<Output = Result<(), MachineError>>,
    ) -> Result<(), MachineError> {
        self.push(new, vec![setting]);
        if let Err(error) = apply.await {
            self.state.lock().faults.ledger.remove(|id, _| id == new.id);
            self.record_if_changed(format!("failed: {}", new.fault.description()));
            // The first error is the cause.
            let _ = self.apply_faults().await;
            return Err(error);
        }
        self.record_fault(
            new.fault.description().to_string(),
            EventSubject::Lasting(new.id),
        );
        Ok(())
    }

    pub(super) fn push(&self, new: &InjectedFault, settings: Vec<MachineSetting>) {
        let ledger = &mut self.state.lock().faults.ledger;
        ledger.push(new.id, Some(new.fault.clone()), settings);
    }

    pub(super) fn wanted(&self) -> FaultTarget {
        self.state.lock().faults.wanted()
    }

    pub(crate) fn save_faults(&self) -> SavedFaults {
        self.state.lock().faults.save(self.now_us())
    }

    /// Continues with the faults of a checkpoint, whose disks the machine has already.
    pub(crate) fn restore_faults(&self, saved: &SavedFaults) -> Result<(), MachineError> {
        let mut state = self.state.lock();
        let faults = &mut state.faults;
        faults.load(saved.clone(), self.now_us());
        let waiting = faults.waiting.iter().map(|waiting| waiting.id);
        for id in faults.ledger.settings().map(|(id, _)| *id).chain(waiting) {
            self.common.recorder.reserve(id);
        }
        drop(state);
        self.record_if_changed("faults are as in the checkpoint".to_owned());
        self.apply_disks()
    }

    /// Records an event of this machine, with the faults that begin and end with it.
    pub(in crate::machine) fn record(&self, event: Event, subject: EventSubject<'_>) {
        let event_of =
            |fault: &Fault| self.fault_event(format!("in force: {}", fault.description()));
        let events = || {
            self.state
                .lock()
                .faults
                .ledger
                .take_events(event, subject, event_of)
        };
        self.common.recorder.record_all(events);
    }

    pub(super) fn record_fault(&self, change: String, subject: EventSubject<'_>) {
        self.record(self.fault_event(change), subject);
    }

    pub(super) fn record_if_changed(&self, change: String) {
        let has_changed = self.state.lock().faults.ledger.has_changed();
        if has_changed {
            self.record_fault(change, EventSubject::None);
        }
    }

    fn fault_event(&self, change: String) -> Event {
        let machine = self.name().to_owned();
        Event::Fault { machine, change }
    }

    /// Returns the error for a fault that the agent did not inject.
    pub(super) fn fault_error(&self, what: &'static str, source: AgentError) -> MachineError {
        match source {
            AgentError::Guest { cause, .. } => self.impossible(what, cause.to_string()),
            source => self.agent_error(source),
        }
    }

    /// Returns the error for a fault that is refused. `what` stands before the word "machine".
    pub(crate) fn impossible(&self, what: &'static str, why: String) -> MachineError {
        MachineError::Impossible {
            machine: self.name().to_owned(),
            what,
            why,
        }
    }
}
