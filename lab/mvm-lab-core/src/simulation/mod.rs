//! Deterministic runs, which run the lab on a thread with a virtual clock.
//!
//! `mvm_machine_core::stepping` steps the machines, switch and disks. This module rejects
//! nondeterministic settings, and `replay` records and compares runs. See `docs/deterministic.md`.

mod clients;
mod states;

use std::{io, path::PathBuf, sync::Arc};

use async_recursion::async_recursion as boxed;
use mvm_machine_core::{
    accelerator::Accelerator,
    image::Image,
    stepping::{
        self, Caching, Conductor, Hurry,
        probe::{Probed, probe, probe_forks},
    },
};
use parking_lot::Mutex;

use crate::{
    environment::{self, AcceleratorRequest, UnfitError},
    interrupts::{Interrupt, Interrupts},
    runner::{self, Report, RunError, RunOptions},
    scenario::Scenario,
    seed::Seed,
};

pub use mvm_machine_core::stepping::{Change, Moment, SavedStates, Usage};

pub use self::clients::ClientMachine;
pub use crate::replay::{OriginalRun, OriginalRunError, Plan, RECORD};

/// A deterministic run could not start or finish.
#[derive(Debug, thiserror::Error)]
pub enum SimulationError {
    /// The test or a flag asks for something that depends on the host.
    #[error("could not run deterministically: {0}")]
    Refused(String),
    /// QEMU failed the determinism probe.
    #[error(
        "could not run deterministically with {}: {why}\n  put Debian's QEMU, or another one that is built with modules, first in PATH",
        .qemu.display()
    )]
    Qemu {
        /// The path of QEMU.
        qemu: PathBuf,
        /// The reason.
        why: String,
    },
    /// A signal came before the run had a folder.
    #[error("stopped by {0}")]
    Interrupted(Interrupt),
    /// The host cannot run a lab.
    #[error(transparent)]
    Unfit(#[from] UnfitError),
    /// The run's thread did not start.
    #[error("could not start the thread of a deterministic run: {0}")]
    Thread(#[source] io::Error),
    /// The run could not begin or conclude.
    #[error(transparent)]
    Run(#[from] RunError),
}

/// [`runner::run`] on virtual time. The scenario must wait only through `mvm_clock`.
#[boxed(?Send)]
pub async fn run(
    scenario: Arc<Scenario>,
    mut options: RunOptions,
    plan: Plan,
) -> Result<Report, SimulationError> {
    if let Some(why) = host_dependency(&scenario, &options) {
        return Err(SimulationError::Refused(why));
    }
    let seed = options.seed.map_or_else(Seed::of_environment, Ok);
    let seed = seed.map_err(RunError::Seed)?;
    options.seed = Some(seed);
    options.environment.accelerator = AcceleratorRequest::Only(Accelerator::Tcg);
    let mut interrupts = Interrupts::listen().map_err(RunError::Signals)?;
    let caching = states::caching(&plan, seed).map_err(SimulationError::Refused)?;
    let mut caching = tokio::select! {
        biased;
        checked = check_qemu(&options, caching) => checked?,
        signal = interrupts.next() => return Err(SimulationError::Interrupted(signal)),
    };
    let options = Arc::new(Mutex::new(options));
    loop {
        let signals = Interrupts::listen().map_err(RunError::Signals)?;
        if let Some(signal) = interrupts.take().pop() {
            return Err(SimulationError::Interrupted(signal));
        }
        let (scenario, plan, caching) = (Arc::clone(&scenario), plan.clone(), caching.take());
        let (options, saved) = (states::attempt_options(&options), plan.states.clone());
        let work = async move |conductor: &Conductor| {
            conductor.follow(plan.path.clone(), plan.until, caching);
            let report = runner::run_with(&scenario, options, Some((plan, signals))).await;
            report.map(|report| (states::is_void(conductor, report.verdict()), report))
        };
        let hurry = Hurry::default();
        let mut running = std::pin::pin!(stepping::run(seed.0, hurry.clone(), work));
        let (ran, signal) = tokio::select! {
            biased;
            // The run gets the signal, too, unless it waits for a QEMU that does not respond.
            signal = interrupts.next() => {
                hurry.set();
                (running.await, Some(signal))
            }
            ran = &mut running => (ran, None),
        };
        let (is_void, report) = ran.map_err(SimulationError::Thread)??;
        if !is_void {
            return Ok(report);
        }
        let _ = std::fs::remove_dir_all(report.folder);
        if let Some(signal) = signal {
            return Err(SimulationError::Interrupted(signal));
        }
        let why = report.conclusion.message();
        let why = why.as_deref().unwrap_or("the test ended before it");
        tracing::warn!("could not use a saved state, so the run starts from its beginning: {why}");
        saved.iter().for_each(SavedStates::distrust);
    }
}

/// Describes the first setting that would make the run depend on the host, if any.
fn host_dependency(scenario: &Scenario, options: &RunOptions) -> Option<String> {
    let environment = &options.environment;
    let mut machines = scenario.topology.machines.iter();
    if let Some(machine) = machines.find(|machine| machine.has_uplink()) {
        let name = &machine.name;
        let uplink = if machine.gateway {
            "a gateway"
        } else {
            "network = \"public\""
        };
        return Some(format!(
            "machine {name} has {uplink}, and the host's network does not repeat itself"
        ));
    }
    let why = if environment.accelerator == AcceleratorRequest::Only(Accelerator::Kvm) {
        "KVM does not count instructions; do not select it with --accelerator or QEMU_OPTS"
    } else if environment.warm.is_some() {
        "the machines of --warm have run on host time"
    } else if !environment.qemu_options.is_empty() {
        "the devices and settings of QEMU_OPTS and --display can depend on host time"
    } else {
        return None;
    };
    Some(why.to_owned())
}

/// Probes QEMU, and returns `caching` if its forks work too.
async fn check_qemu(
    options: &RunOptions,
    caching: Option<Caching>,
) -> Result<Option<Caching>, SimulationError> {
    let (host, kernel) = (
        options.inputs.recorded_host(),
        options.environment.kernel.clone(),
    );
    let recorded = host.as_ref().and_then(|host| host.client_image());
    if host.is_some() && recorded.is_none() {
        let why = "the recorded inputs are those of a normal run";
        return Err(SimulationError::Refused(why.to_owned()));
    }
    let found = mvm_clock::blocking(move || environment::find_tools(host.as_deref(), kernel)).await;
    let (cache, qemu, kernel) = found.map_err(|error| SimulationError::Thread(error.into()))??;
    let qemu = qemu.path;
    let build = || Image::minimal(&kernel).build(&cache);
    let image = || recorded.clone().map_or_else(build, Ok);
    if let Probed::Unfit(why) = probe(&cache, &qemu, &image).await {
        return Err(SimulationError::Qemu { qemu, why });
    }
    if let Some(Caching { states, .. }) = &caching
        && let Probed::Unfit(why) = probe_forks(&cache, &qemu, &image).await
        && states.disable()
    {
        let qemu = qemu.display();
        tracing::warn!(
            "each run starts from its beginning, because {qemu} cannot save states: {why}"
        );
    }
    Ok(caching.filter(|caching| caching.states.is_enabled()))
}
