//! Words of workloads: flags of `mvm-ci test`, and `mvm-ci replay`, `shrink` and `client`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use mvm_lab::topology::{FaultKind, WorkloadKind, WorkloadPlan};
use mvm_text::duration::{self, DurationError};

use super::RunArgs;
use crate::exit_codes::SHRINK_EXIT_CODES;

/// What is said instead of the sections `workload` and `faults` of a topology.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Workloads")]
pub struct WorkloadArgs {
    /// What clients use the system as, instead of what the topology says
    #[arg(long, value_enum, value_name = "KIND")]
    pub workload: Option<WorkloadArg>,
    /// From which kinds faults are drawn, separated by commas
    #[arg(
        long,
        value_enum,
        value_name = "KINDS",
        value_delimiter = ',',
        num_args = 1
    )]
    pub faults: Vec<FaultArg>,
    /// Duration of the fault phase, 1s to 1d
    #[arg(long, value_name = "DURATION", value_parser = time)]
    pub time: Option<Duration>,
    /// Goes on when a promise was broken, instead of stopping there
    #[arg(long)]
    pub keep_going: bool,
}

/// What a system can be used as.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum WorkloadArg {
    /// Values by key
    Register,
    /// Sets
    Set,
    /// Lists in transactions
    Append,
    /// Accounts
    Bank,
    /// A queue
    Queue,
    /// Locks
    Lock,
}

/// What can be done to machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum FaultArg {
    /// Machines are cut off
    Partition,
    /// Machines stand still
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

impl WorkloadArgs {
    /// The kind that was asked for.
    pub fn kind(&self) -> Option<WorkloadKind> {
        Some(match self.workload? {
            WorkloadArg::Register => WorkloadKind::Register,
            WorkloadArg::Set => WorkloadKind::Set,
            WorkloadArg::Append => WorkloadKind::Append,
            WorkloadArg::Bank => WorkloadKind::Bank,
            WorkloadArg::Queue => WorkloadKind::Queue,
            WorkloadArg::Lock => WorkloadKind::Lock,
        })
    }

    /// The faults that were asked for; nothing if none were named, not even `none`.
    pub fn fault_kinds(&self) -> Option<Vec<FaultKind>> {
        let kinds = self.faults.iter().filter_map(|fault| match fault {
            FaultArg::Partition => Some(FaultKind::Partition),
            FaultArg::Pause => Some(FaultKind::Pause),
            FaultArg::Power => Some(FaultKind::Power),
            FaultArg::Clock => Some(FaultKind::Clock),
            FaultArg::Crash => Some(FaultKind::Crash),
            FaultArg::None => None,
        });
        (!self.faults.is_empty()).then(|| kinds.collect())
    }

    /// The flags again, for a command that repeats the run.
    pub fn words(&self) -> Vec<String> {
        let name = |value: Option<clap::builder::PossibleValue>| {
            value.map_or_else(String::new, |value| value.get_name().to_owned())
        };
        let mut words = Vec::new();
        if let Some(kind) = self.workload {
            words.extend(["--workload".to_owned(), name(kind.to_possible_value())]);
        }
        if !self.faults.is_empty() {
            let faults = self.faults.iter();
            let faults: Vec<String> = faults.map(|one| name(one.to_possible_value())).collect();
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
