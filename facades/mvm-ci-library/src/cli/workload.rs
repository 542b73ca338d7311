//! The released workload flags of `mvm-ci test`.

use std::time::Duration;

use clap::{ArgMatches, Args, Command, FromArgMatches, ValueEnum, error::ErrorKind};
use mvm_ci_core::cli as internal;
use mvm_lab::topology::{FaultKind, WorkloadKind};

use super::delegate::same_name;

/// The flags of workloads that release a8cd51e had. Parsing fails if the command line has others.
#[derive(Clone, Debug, Default)]
pub struct WorkloadArgs {
    /// Workload to run; overrides the topology
    pub workload: Option<WorkloadKind>,
    /// Fault kinds to inject
    pub faults: Vec<FaultArg>,
    /// Duration of the fault phase
    pub time: Option<Duration>,
    /// Continues after the first violation
    pub keep_going: bool,
}

/// A value of [`WorkloadArgs::faults`]: a [`FaultKind`], or `none`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum FaultArg {
    /// Machines are cut off
    Partition,
    /// Machines are paused
    Pause,
    /// Machines lose their power
    Power,
    /// Clocks are wrong
    Clock,
    /// Machines are killed
    Crash,
    /// No faults
    None,
}

impl FaultArg {
    const fn kind(self) -> Option<FaultKind> {
        match self {
            FaultArg::Partition => Some(FaultKind::Partition),
            FaultArg::Pause => Some(FaultKind::Pause),
            FaultArg::Power => Some(FaultKind::Power),
            FaultArg::Clock => Some(FaultKind::Clock),
            FaultArg::Crash => Some(FaultKind::Crash),
            FaultArg::None => None,
        }
    }
}

impl WorkloadArgs {
    /// The kind that was asked for.
    pub fn kind(&self) -> Option<WorkloadKind> {
        self.workload
    }

    /// The faults that were asked for; nothing if none were named, not even `none`.
    pub fn fault_kinds(&self) -> Option<Vec<FaultKind>> {
        let kinds = self.faults.iter().filter_map(|fault| fault.kind());
        (!self.faults.is_empty()).then(|| kinds.collect())
    }

    /// The flags again, for a command that repeats the run.
    pub fn words(&self) -> Vec<String> {
        internal::WorkloadArgs::from(self.clone()).words()
    }
}

impl From<WorkloadArgs> for internal::WorkloadArgs {
    fn from(arguments: WorkloadArgs) -> Self {
        let name = |fault: FaultArg| fault.kind().map_or("none", FaultKind::name).to_owned();
        Self {
            workload: arguments
                .workload
                .as_ref()
                .and_then(same_name)
                .map(internal::WorkloadKind::Model),
            faults: arguments.faults.into_iter().map(name).collect(),
            time: arguments.time,
            keep_going: arguments.keep_going,
            ..Self::default()
        }
    }
}

impl Args for WorkloadArgs {
    fn augment_args(command: Command) -> Command {
        internal::WorkloadArgs::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        internal::WorkloadArgs::augment_args_for_update(command)
    }
}

impl FromArgMatches for WorkloadArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<WorkloadArgs, clap::Error> {
        Self::from_arg_matches_mut(&mut matches.clone())
    }

    fn from_arg_matches_mut(matches: &mut ArgMatches) -> Result<WorkloadArgs, clap::Error> {
        let message = "WorkloadArgs cannot hold these arguments; use mvm_ci::commands::main";
        to_released(internal::WorkloadArgs::from_arg_matches_mut(matches)?)
            .ok_or_else(|| clap::Error::raw(ErrorKind::InvalidValue, message))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.update_from_arg_matches_mut(&mut matches.clone())
    }

    fn update_from_arg_matches_mut(&mut self, matches: &mut ArgMatches) -> Result<(), clap::Error> {
        *self = WorkloadArgs::from_arg_matches_mut(matches)?;
        Ok(())
    }
}

fn to_released(flags: internal::WorkloadArgs) -> Option<WorkloadArgs> {
    let internal::WorkloadArgs {
        workload,
        consistency: None,
        client: None,
        port: None,
        servers,
        user: None,
        password: None,
        database: None,
        faults,
        time,
        hunt: None,
        no_setup_complete: false,
        keep_going,
    } = flags
    else {
        return None;
    };
    let workload = match workload {
        Some(kind) => Some(same_name(&kind.model()?)?),
        None => None,
    };
    let faults = faults
        .iter()
        .map(|word| FaultArg::from_str(word, false).ok());
    servers.is_empty().then_some(WorkloadArgs {
        workload,
        faults: faults.collect::<Option<_>>()?,
        time,
        keep_going,
    })
}
