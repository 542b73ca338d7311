//! Starts deterministic runs, and reloads them from their run folders.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use mvm_lab_core::{
    fault::{FaultChoice, NemesisKind},
    lab::StartBy,
    runner::{Report, RunOptions},
    simulation::{self, OriginalRun, Plan, RECORD},
};
use mvm_text::{duration::show, quoted};
use mvm_topology::{Selection, WorkloadSection};
use mvm_workload_core::{
    faults::PlannedFault,
    generator::Mix,
    load::Dequeues,
    spec::{Request, Source},
};
use serde::{Deserialize, Serialize};

use super::workload::Test;
use crate::command_error::{CommandResult, exit_code};

/// A deterministic run or replay is not possible as requested.
#[derive(Debug, thiserror::Error)]
pub(super) enum DeterministicError {
    #[error(
        "could not run {0} deterministically: this built-in scenario uses the host's clock and network"
    )]
    BuiltIn(String),
    #[error(
        "could not use --until: the run was not deterministic; run the test with --deterministic"
    )]
    NotDeterministic,
    #[error(
        "could not replay with --cold: the run resumed its machines from snapshots, so it would be another run"
    )]
    Cold,
    #[error("could not stop at {}: the run ended at {:.3}", show(*.until), show(*.end))]
    AfterTheEnd { until: Duration, end: Duration },
    #[error("could not read the test in {}: {source}", quoted(.path.display()))]
    Recipe {
        path: PathBuf,
        source: serde_json::Error,
    },
}

exit_code!(USAGE for DeterministicError);

/// The settings that determine a run, in addition to its seed and input files.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct RunRecipe {
    pub(super) path: PathBuf,
    selection: Selection,
    workload: Option<String>,
    faults: Option<FaultChoice>,
    time: Option<Duration>,
    pub(super) clients: Option<u16>,
    keep_going: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    until_property: Option<String>,
    /// The faults and the leader change, unless they are derived from the seed.
    schedule: Option<(Vec<PlannedFault>, Option<NemesisKind>)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    turn: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    setup_seed: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    dequeues: Option<Dequeues>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mix: Option<Mix>,
    cold: bool,
    pub(super) kernel: Option<PathBuf>,
}

impl RunRecipe {
    pub(super) fn of(path: &Path, request: &Request) -> RunRecipe {
        RunRecipe {
            path: absolute(path),
            selection: request.selection.clone(),
            workload: request.kind.as_ref().map(ToString::to_string),
            faults: request.faults.clone(),
            time: request.time,
            clients: request.clients,
            keep_going: request.keep_going,
            until_property: request.until_property.clone(),
            schedule: match &request.source {
                Source::Replay {
                    faults,
                    leader_change,
                } => Some((faults.clone(), *leader_change)),
                Source::Seed | Source::Hunt(_) => None,
            },
            turn: request.turn,
            setup_seed: request.setup_seed,
            dequeues: request.dequeues,
            mix: request.mix.clone(),
            cold: false,
            kernel: None,
        }
    }

    /// Reads the recipe that the original run recorded.
    pub(super) fn read(
        original: &OriginalRun,
        folder: &Path,
    ) -> Result<RunRecipe, DeterministicError> {
        RunRecipe::deserialize(original.test()).map_err(|source| DeterministicError::Recipe {
            path: folder.join(RECORD),
            source,
        })
    }

    /// Returns the request that the test was loaded with.
    pub(super) fn request(&self) -> Request {
        let kind = self
            .workload
            .as_deref()
            .and_then(WorkloadSection::kind_named);
        Request {
            selection: Selection {
                kind,
                ..self.selection.clone()
            },
            kind,
            faults: self.faults.clone(),
            time: self.time,
            clients: self.clients,
            turn: self.turn,
            setup_seed: self.setup_seed,
            dequeues: self.dequeues,
            mix: self.mix.clone(),
            keep_going: self.keep_going,
            until_property: self.until_property.clone(),
            source: self
                .schedule
                .clone()
                .map_or(Source::Seed, |(faults, leader_change)| Source::Replay {
                    faults,
                    leader_change,
                }),
            ..Request::default()
        }
    }

    /// Applies the recorded boot mode, and the recorded kernel unless `--kernel` overrides it.
    pub(super) fn apply(&self, options: &mut RunOptions) -> Result<(), DeterministicError> {
        match (self.cold, options.start) {
            (true, _) => options.start = StartBy::ColdBoot,
            (false, StartBy::ColdBoot) => return Err(DeterministicError::Cold),
            (false, StartBy::Snapshot) => {}
        }
        let kernel = &mut options.environment.kernel;
        *kernel = kernel.take().or_else(|| self.kernel.clone());
        Ok(())
    }
}

/// Runs a test on virtual time. The plan gets the test, and a replay the path of its original.
pub(super) async fn run(
    test: &Test,
    mut options: RunOptions,
    mut plan: Plan,
) -> CommandResult<Report> {
    options.inputs = test.inputs.clone();
    let recipe = test.recipe.clone();
    let recipe = RunRecipe {
        cold: options.start == StartBy::ColdBoot,
        kernel: options.environment.kernel.as_deref().map(absolute),
        ..recipe.ok_or_else(|| DeterministicError::BuiltIn(test.scenario.name.to_string()))?
    };
    if let Some((until, end)) = plan
        .until
        .zip(plan.original.as_ref().and_then(OriginalRun::duration))
        && until >= end
    {
        return Err(DeterministicError::AfterTheEnd { until, end }.into());
    }
    (plan.test, plan.files) = (serde_json::to_value(recipe)?, test.files.clone());
    if let Some(original) = &plan.original {
        plan.path = original.path().to_vec();
    }
    Ok(simulation::run(Arc::clone(&test.scenario), options, plan).await?)
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}
