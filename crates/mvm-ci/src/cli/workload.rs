//! Words of workloads: flags of `mvm-ci test`, and `mvm-ci replay`, `shrink` and `client`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use mvm_lab::topology::{FaultKind, WorkloadKind, WorkloadPlan};
use mvm_text::duration::{self, DurationError};

use super::{RunArgs, value::Choice};
use crate::exit_codes::SHRINK_EXIT_CODES;

/// What is said instead of the sections `workload` and `faults` of a topology.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Workloads")]
pub struct WorkloadArgs {
    /// Workload to run; overrides the topology
    #[arg(long, value_enum, value_name = "KIND")]
    pub workload: Option<WorkloadKind>,
    /// Fault kinds to inject, separated by commas; or none
    #[arg(
        long,
        value_parser = faults(),
        value_name = "KINDS",
        value_delimiter = ',',
        num_args = 1
    )]
    pub faults: Vec<FaultArg>,
    /// Duration of the fault phase, 1s to 1d
    #[arg(long, value_name = "DURATION", value_parser = time)]
    pub time: Option<Duration>,
    /// Continues after the first violation
    #[arg(long)]
    pub keep_going: bool,
}

/// A value of `--faults`: a [`FaultKind`], or `none`. It only carries the parsed value; the names come from [`FaultKind`].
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
    const fn of(kind: FaultKind) -> FaultArg {
        match kind {
            FaultKind::Partition => FaultArg::Partition,
            FaultKind::Pause => FaultArg::Pause,
            FaultKind::Power => FaultArg::Power,
            FaultKind::Clock => FaultArg::Clock,
            FaultKind::Crash => FaultArg::Crash,
        }
    }

    fn kind(self) -> Option<FaultKind> {
        let mut kinds = FaultKind::ALL.iter().copied();
        kinds.find(|kind| FaultArg::of(*kind) == self)
    }

    fn name(self) -> &'static str {
        self.kind().map_or(NO_FAULTS, FaultKind::name)
    }
}

const NO_FAULTS: &str = "none";

fn faults() -> Choice<FaultArg> {
    let values = FaultKind::ALL.iter().copied().map(FaultArg::of);
    let values = values.chain([FaultArg::None]);
    Choice {
        values: values
            .filter_map(|value| value.to_possible_value())
            .collect(),
        parse: fault,
    }
}

/// Parses one value of `--faults`, which may have spaces around it.
fn fault(text: &str) -> Result<FaultArg, String> {
    match text.parse() {
        Ok(kind) => Ok(FaultArg::of(kind)),
        Err(_) if text.trim() == NO_FAULTS => Ok(FaultArg::None),
        Err(error) => Err(format!("{error}; or write {NO_FAULTS}")),
    }
}

/// `--faults` has `none` and a fault kind.
#[derive(Debug, thiserror::Error)]
#[error("could not use --faults: {NO_FAULTS} cannot be combined with {0}")]
pub(crate) struct FaultsConflict(&'static str);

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

    /// Refuses what clap cannot, because it parses each value of a list alone.
    pub(crate) fn check(&self) -> Result<(), FaultsConflict> {
        match self.faults.iter().find(|fault| **fault != FaultArg::None) {
            Some(fault) if self.faults.contains(&FaultArg::None) => {
                Err(FaultsConflict(fault.name()))
            }
            _ => Ok(()),
        }
    }

    /// The flags again, for a command that repeats the run.
    pub fn words(&self) -> Vec<String> {
        let mut words = Vec::new();
        if let Some(kind) = self.workload {
            words.extend(["--workload".to_owned(), kind.to_string()]);
        }
        if !self.faults.is_empty() {
            let faults: Vec<&str> = self.faults.iter().map(|fault| fault.name()).collect();
            words.extend(["--faults".to_owned(), faults.join(",")]);
        }
        if let Some(time) = self.time {
            words.extend(["--time".to_owned(), duration::show(time).to_string()]);
        }
        if self.keep_going {
            words.push("--keep-going".to_owned());
        }
        words
    }
}

fn time(text: &str) -> Result<Duration, DurationError> {
    duration::within(duration::parse(text)?, WorkloadPlan::TIME)
}

/// Flags of `mvm-ci replay`.
#[derive(Debug, Args)]
pub struct ReplayRunArgs {
    /// The run folder of a workload
    #[arg(value_name = "RUN")]
    pub folder: PathBuf,
    /// Where the test is, if the run was on another host [default: where it was]
    #[arg(long, value_name = "DIR")]
    pub test: Option<PathBuf>,
    /// Writes every event to standard output as a line of JSON
    #[arg(long)]
    pub json: bool,
    /// How the lab is run
    #[command(flatten)]
    pub run: RunArgs,
}

/// Flags of `mvm-ci shrink`.
#[derive(Debug, Args)]
#[command(after_help = super::codes(SHRINK_EXIT_CODES))]
pub struct ShrinkArgs {
    /// The run folder of a workload that failed
    #[arg(value_name = "RUN")]
    pub folder: PathBuf,
    /// Where the test is, if the run was on another host [default: where it was]
    #[arg(long, value_name = "DIR")]
    pub test: Option<PathBuf>,
    /// How long to search; Ctrl-C ends it sooner, and keeps the smallest schedule so far
    #[arg(long = "for", value_name = "DURATION", default_value = "30m", value_parser = super::lifetime)]
    pub time: Duration,
    /// How the lab is run
    #[command(flatten)]
    pub run: RunArgs,
}

/// Flags of `mvm-ci client`.
#[derive(Debug, Args)]
pub struct ClientArgs {
    /// Its name
    pub name: String,
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        workload: WorkloadArgs,
    }

    /// Parses a topology with one more line in its workload.
    fn key(line: &str) -> Result<WorkloadPlan, String> {
        let text = format!("[machines.a]\n[workload]\nport = 1\nclient = 'etcd'\n{line}");
        let topology = mvm_lab::topology::Topology::parse(&text, "t.toml".as_ref());
        Ok(topology
            .map_err(|error| error.to_string())?
            .workload
            .unwrap())
    }

    #[test]
    fn the_flag_and_the_key_take_the_same_times() {
        for (text, seconds) in [
            ("1s", Some(1)),
            ("1d", Some(86_400)),
            ("999ms", None),
            ("25h", None),
            ("5", None),
        ] {
            let expected = seconds.map(Duration::from_secs);
            let flag = Line::try_parse_from(["x", "--time", text]).ok();
            assert_eq!(flag.and_then(|line| line.workload.time), expected, "{text}");
            let key = key(&format!("kind = 'set'\ntime = '{text}'")).ok();
            assert_eq!(key.map(|plan| plan.time), expected, "{text}");
        }
    }

    #[test]
    fn the_flag_and_the_key_take_the_same_workloads() {
        for kind in WorkloadKind::value_variants() {
            let flag = Line::parse_from(["x", "--workload", &kind.to_string()]);
            assert_eq!(flag.workload.kind(), Some(*kind));
            assert_eq!(key(&format!("kind = '{kind}'")).unwrap().kind, *kind);
        }
    }

    #[test]
    fn a_list_of_faults_may_have_spaces_but_none_stands_alone() {
        let of = |list| Line::parse_from(["x", "--faults", list]).workload;
        let spaced = of("power, partition ");
        assert_eq!(
            spaced.fault_kinds().unwrap(),
            [FaultKind::Power, FaultKind::Partition]
        );
        assert!(spaced.check().is_ok() && of("none").check().is_ok());
        let error = of("none, power").check().unwrap_err().to_string();
        assert_eq!(
            error,
            "could not use --faults: none cannot be combined with power"
        );
        // The help lists the names that are accepted.
        for value in faults().values {
            assert_eq!(fault(value.get_name()).unwrap().name(), value.get_name());
        }
    }

    #[test]
    fn flags_are_told_as_they_were_read() {
        let words = [
            "--workload",
            "bank",
            "--faults",
            "crash,pause",
            "--time",
            "1m 30s",
        ];
        let line = Line::parse_from(["x"].into_iter().chain(words));
        assert_eq!(line.workload.words(), words);
        assert_eq!(line.workload.kind(), Some(WorkloadKind::Bank));
        let kinds = line.workload.fault_kinds().unwrap();
        assert_eq!(kinds, [FaultKind::Crash, FaultKind::Pause]);
        let none = Line::parse_from(["x", "--faults", "none"]).workload;
        assert_eq!(none.fault_kinds(), Some(Vec::new()));
        assert_eq!(Line::parse_from(["x"]).workload.fault_kinds(), None);
    }
}
