//! Faults as values: [`Lab::inject`] takes any [`Fault`], and [`Lab::revert`] ends one of them.
//!
//! The methods of [`Machine`] and [`Network`](crate::network::Network) build such values and inject
//! them in the same way.
//!
//! ```no_run
//! # async fn example(run: &mvm_lab_core::scenario::Run) -> mvm_lab_core::scenario::Outcome {
//! use mvm_lab_core::fault::{Fault, NetworkFault};
//!
//! let halves = run.lab.inject(NetworkFault::Halves).await?;
//! let hang = run.lab.inject(Fault::Hang { machine: "n1".into() }).await?;
//! run.lab.revert(halves).await?; // n1 still hangs
//! run.lab.revert(hang).await?;
//! # Ok(())
//! # }
//! ```

use std::collections::BTreeSet;

use async_recursion::async_recursion as boxed;
use futures_util::future::join_all;
use mvm_text::{listed, quoted};
use mvm_verdict::Code;
use tokio::sync::watch;

use crate::{
    event::Event,
    failure::Failure,
    lab::Lab,
    machine::{self, Cue, Hit, Machine, MachineError},
    network::NetworkError,
};

pub use mvm_fault_core::{
    ChoiceError, Directions, Fault, FaultChoice, FaultId, InvalidFault, JitterShape, NemesisKind,
    NetworkFault,
};

pub use crate::event::InjectedFault;

/// An error from injecting or reverting a fault.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FaultError {
    /// The fault's values are not valid.
    #[error("could not inject the fault: {0}")]
    Invalid(#[from] InvalidFault),
    /// The topology has no such machine.
    #[error(
        "could not inject the fault: there is no machine {}; the machines are {}",
        quoted(name),
        listed(known)
    )]
    UnknownMachine {
        /// The name in the fault.
        name: String,
        /// The machines of the topology.
        known: Vec<String>,
    },
    /// No fault of this run has the id.
    #[error("could not revert fault {0}: this run has not injected it")]
    UnknownId(FaultId),
    /// The network refused.
    #[error(transparent)]
    Network(#[from] NetworkError),
    /// A machine refused, or did not respond.
    #[error(transparent)]
    Node(#[from] MachineError),
}

impl From<FaultError> for Failure {
    fn from(error: FaultError) -> Failure {
        match error {
            FaultError::Node(error) => error.into(),
            FaultError::Network(error) => error.into(),
            error => Failure::new(Code::TestError, error.to_string()),
        }
    }
}

impl Lab {
    /// Injects a fault, which is in force when this returns. It lasts until it is reverted or
    /// cleared, or the run ends.
    ///
    /// If an earlier fault sets the same thing, such as the latency of one disk, the later fault
    /// applies. The earlier one applies again when the later one is reverted.
    ///
    /// # Errors
    ///
    /// If the fault is not valid or has nothing to act on. Nothing is changed then.
    pub async fn inject(&self, fault: impl Into<Fault>) -> Result<FaultId, FaultError> {
        Ok(self.hit(fault.into()).await?.injected.id)
    }

    /// Injects a fault, and returns the affected targets.
    #[boxed]
    pub async fn hit(&self, fault: Fault) -> Result<Hit, FaultError> {
        self.hit_on_cue(fault, None).await
    }

    /// Injects faults of different machines at one moment, and records how far apart their signals
    /// were. One that fails does not hold back the others.
    #[boxed]
    pub async fn inject_together(&self, faults: &[Fault]) -> Vec<Result<FaultId, FaultError>> {
        // A crash first measures QEMU's memory. In virtual time, no machine runs meanwhile.
        let mut holds = Vec::new();
        for fault in faults {
            if let Fault::Crash { machine } = fault
                && !mvm_clock::is_simulated()
                && let Ok(machine) = self.find(machine)
            {
                holds.extend(machine.qemu().await.running().map(|it| it.brake().hold()));
            }
        }
        let hits = watch::Sender::new(Vec::new());
        let injections = Vec::from_iter(faults.iter().map(|fault| {
            let is_signal = matches!(fault, Fault::Kill { .. } | Fault::StopProcess { .. });
            let cue = (is_signal && faults.len() > 1).then(|| Cue::new(&hits));
            self.hit_on_cue(fault.clone(), cue)
        }));
        let results = join_all(injections).await.into_iter();
        drop(holds);
        if let [first, .., last] = hits.borrow()[..] {
            let spread_ms = (last - first).as_millis();
            let text = format!("the machines confirmed their signals {spread_ms} ms apart");
            self.common.recorder.record(Event::Note { text });
        }
        results.map(|hit| Ok(hit?.injected.id)).collect()
    }

    async fn hit_on_cue(&self, fault: Fault, cue: Option<Cue>) -> Result<Hit, FaultError> {
        fault.validate()?;
        if let Fault::Network { fault, segment } = fault {
            return Ok(self.network().view(segment)?.inject(fault)?.into());
        }
        let names: BTreeSet<&String> = fault.machines().iter().collect();
        let machines = names.into_iter().map(|name| self.find(name));
        let machines: Vec<&Machine> = machines.collect::<Result<_, _>>()?;
        Ok(machine::inject(&machines, fault, cue).await?)
    }

    /// Ends one fault, and leaves all others in force. Reverting a crash or a power loss starts its
    /// machines.
    ///
    /// If a machine is off, paused or hanging, the change reaches its guest when the machine runs
    /// again. A fault that has already ended needs no reverting, and neither does one that happens
    /// at an instant, such as a kill.
    ///
    /// # Errors
    ///
    /// If the id is not from this run, or a machine does not start or respond.
    #[boxed]
    pub async fn revert(&self, id: FaultId) -> Result<(), FaultError> {
        if !self.common.recorder.has_issued(id) {
            return Err(FaultError::UnknownId(id));
        }
        self.network().revert(id)?;
        // A failure on one machine must not prevent the revert on the others.
        let reverted = join_all(
            self.machines_and_routers()
                .map(|machine| machine.revert(id)),
        )
        .await;
        Ok(reverted.into_iter().collect::<Result<(), MachineError>>()?)
    }

    /// Reverts a network fault synchronously. Does nothing for other faults, or if it has ended.
    pub fn revert_network(&self, id: FaultId) -> Result<(), NetworkError> {
        self.network().revert(id)
    }

    /// Returns the faults that are in force, oldest first. A power loss is listed once for each
    /// machine that is still off.
    pub fn faults(&self) -> Vec<InjectedFault> {
        let mut faults = self.network().faults_in_force();
        faults.extend(
            self.machines_and_routers()
                .flat_map(|machine| machine.faults_in_force()),
        );
        faults.sort_by_key(|injected| injected.id);
        faults
    }

    fn find(&self, name: &str) -> Result<&Machine, FaultError> {
        let found = self.machines.get(name).map(|machine| &**machine);
        found.ok_or_else(|| FaultError::UnknownMachine {
            name: name.to_owned(),
            known: self.machines.keys().cloned().collect(),
        })
    }
}
