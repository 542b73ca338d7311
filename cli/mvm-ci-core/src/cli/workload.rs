//! The flags of workloads in `mvm-ci test`, and of `replay`, `shrink`, `explain` and `client`.

use std::{
    num::{NonZeroU32, NonZeroUsize},
    path::PathBuf,
    time::Duration,
};

use clap::{
    Args, ValueEnum,
    builder::{PossibleValue, PossibleValuesParser},
};
use mvm_check_core::checkers::Level;
use mvm_lab_core::fault::{ChoiceError, FaultChoice, NemesisKind};
use mvm_text::{
    duration::{self, DurationError},
    listed, quoted,
};
use mvm_topology::{WorkloadKind, WorkloadSection};
use mvm_workload_core::clients;

use super::{RunArgs, check::choice, value::Choice};
use crate::{
    command_error::exit_code,
    exit_codes::{EXPLAIN_EXIT_CODES, REGRESS_EXIT_CODES, SHRINK_EXIT_CODES},
};

const NO_FAULTS: &str = "none";

/// Overrides the sections `workload` and `faults` of a topology.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Workloads")]
pub struct WorkloadArgs {
    /// Workload to run; overrides the topology
    #[arg(long, value_parser = kinds(), value_name = "KIND")]
    pub workload: Option<WorkloadKind>,
    /// Consistency level that the history is checked for; overrides the topology
    #[arg(long, value_name = "LEVEL", value_parser = choice::<Level, _>(|name| Level::named(name).map_err(|error| error.to_string())))]
    pub consistency: Option<Level>,
    /// Built-in client of the workload: etcd, redis, postgres, mysql or queue
    #[arg(long, value_name = "NAME", value_parser = PossibleValuesParser::new(clients::NAMES), hide_possible_values = true)]
    pub client: Option<String>,
    /// Port that clients use [default: the usual one of the client's system]
    #[arg(long)]
    pub port: Option<u16>,
    /// Machines or services that clients use and faults hit, separated by commas [default: those
    /// that listen on the port]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub servers: Vec<String>,
    /// User that clients log in as
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Password of that user; it is saved in the run directory, and printed in commands that repeat
    /// the run
    #[arg(long)]
    pub password: Option<String>,
    /// Database that clients use, by name or number
    #[arg(long, value_name = "NAME")]
    pub database: Option<String>,
    /// Fault kinds and declared operations to inject, separated by commas
    ///
    /// Each occurs in the run. `default,-power` subtracts a kind; `-power` alone subtracts it from
    /// the topology's kinds.
    #[arg(long, value_parser = faults(), value_name = "KINDS", value_delimiter = ',', num_args = 1, allow_hyphen_values = true)]
    pub faults: Vec<String>,
    /// Duration of the fault phase of one run, 1s to 1d; for many runs, use --for
    ///
    /// Waiting for the system does not count. In a hunt, it fixes the length of every episode.
    #[arg(long, value_name = "DURATION", value_parser = time)]
    pub time: Option<Duration>,
    /// Hunts: runs the test with new seeds for this long, or until a run fails
    ///
    /// The duration counts from the first fault. Each run of a hunt is an episode, whose length
    /// --time sets.
    #[arg(long = "for", value_name = "DURATION", value_parser = super::lifetime)]
    pub hunt: Option<Duration>,
    /// Continues injecting faults after the first violation
    #[arg(long)]
    pub keep_going: bool,
    /// Starts a harness once its containers are ready, without waiting for `setup_complete`
    #[arg(long)]
    pub no_setup_complete: bool,
}

impl WorkloadArgs {
    /// Returns whether any flag was given.
    pub(crate) fn is_used(&self) -> bool {
        !self.words().is_empty() || self.hunt.is_some()
    }

    /// Returns the value of `--faults`, if given. Rejects words that contradict each other, which
    /// clap cannot detect because it parses each value separately.
    pub(crate) fn choice(&self) -> Result<Option<FaultChoice>, FaultsConflict> {
        let kinds = Vec::from_iter(self.faults.iter().filter(|word| *word != NO_FAULTS));
        match kinds.first() {
            Some(kind) if kinds.len() < self.faults.len() => {
                Err(FaultsConflict::NoneWith((*kind).clone()))
            }
            _ if self.faults.is_empty() => Ok(None),
            _ => FaultChoice::parse(&kinds)
                .map(Some)
                .map_err(FaultsConflict::List),
        }
    }

    /// Returns the flags again, for a command that repeats one run.
    pub fn words(&self) -> Vec<String> {
        let mut words = Vec::new();
        if let Some(kind) = self.workload {
            words.extend(["--workload".to_owned(), kind.to_string()]);
        }
        if let Some(level) = self.consistency {
            words.extend(["--consistency".to_owned(), level.to_string()]);
        }
        if let Some(client) = &self.client {
            words.extend(["--client".to_owned(), client.clone()]);
        }
        if let Some(port) = self.port {
            words.extend(["--port".to_owned(), port.to_string()]);
        }
        if !self.servers.is_empty() {
            words.extend(["--servers".to_owned(), self.servers.join(",")]);
        }
        for (flag, value) in [
            ("user", &self.user),
            ("password", &self.password),
            ("database", &self.database),
        ] {
            // In one word, since a value may begin with a dash.
            words.extend(value.iter().map(|value| format!("--{flag}={value}")));
        }
        if !self.faults.is_empty() {
            words.extend(["--faults".to_owned(), self.faults.join(",")]);
        }
        if let Some(time) = self.time {
            words.extend(["--time".to_owned(), duration::show(time).to_string()]);
        }
        if self.no_setup_complete {
            words.push("--no-setup-complete".to_owned());
        }
        if self.keep_going {
            words.push("--keep-going".to_owned());
        }
        words
    }
}

fn kinds() -> Choice<WorkloadKind> {
    let kinds = WorkloadSection::KIND_NAMES
        .iter()
        .filter_map(|name| WorkloadSection::kind_named(name));
    Choice {
        values: kinds
            .filter_map(|kind| match kind {
                WorkloadKind::Model(model) => model.to_possible_value(),
                WorkloadKind::Commands => {
                    Some(PossibleValue::new("commands").help("Test commands in the machines"))
                }
            })
            .collect(),
        parse: |name| {
            let unknown = || {
                format!(
                    "{} is not a workload; the workloads are {}",
                    quoted(name),
                    listed(WorkloadSection::KIND_NAMES)
                )
            };
            WorkloadSection::kind_named(name).ok_or_else(unknown)
        },
    }
}

fn faults() -> Choice<String> {
    let kinds = NemesisKind::BUILT_IN
        .iter()
        .map(|kind| (kind.name(), kind.about()));
    let groups = [
        (
            "default",
            "The kinds that every crash-tolerant system must survive; for test commands, those of the network, cpu and thread-pause",
        ),
        (
            "all",
            "Every kind that the topology allows, except those that must be named",
        ),
        (NO_FAULTS, "No faults"),
    ];
    Choice {
        values: kinds
            .chain(groups)
            .map(|(name, about)| PossibleValue::new(name).help(about))
            .collect(),
        parse: |word| match FaultChoice::parse(&[word]) {
            Err(error) if word.trim() != NO_FAULTS => Err(format!("{error}; or write {NO_FAULTS}")),
            _ => Ok(word.trim().to_owned()),
        },
    }
}

/// The words of `--faults` contradict each other.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FaultsConflict {
    #[error("could not use --faults: {NO_FAULTS} cannot be combined with {0}")]
    NoneWith(String),
    #[error("could not use --faults: {0}")]
    List(ChoiceError),
}

exit_code!(USAGE for FaultsConflict);

fn time(text: &str) -> Result<Duration, DurationError> {
    duration::within(duration::parse(text)?, WorkloadSection::TIME)
}

/// In place of a run directory: the latest run that failed.
pub(crate) const LATEST: &str = "latest";

/// Flags of `mvm-ci replay`.
#[derive(Debug, Args)]
pub struct ReplayRunArgs {
    /// A run directory, a pack, or a directory of runs to take the latest failed run from;
    /// `latest` takes it from --runs
    #[arg(value_name = "RUN", default_value = LATEST)]
    pub folder: PathBuf,
    /// Uses today's files of the test at this path [default: the run's recorded inputs]
    #[arg(long, value_name = "DIR")]
    pub test: Option<PathBuf>,
    /// Writes every event to standard output as a line of JSON
    #[arg(long)]
    pub json: bool,
    /// Lab settings.
    #[command(flatten)]
    pub run: RunArgs,
    /// Stops a deterministic run at this virtual time, such as 41.2s, and keeps its machines for
    /// `mvm-ci ssh`
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    pub until: Option<Duration>,
    /// Runs the faults of a workload on this many fresh seeds, on real time, and counts failures
    #[arg(long, value_name = "TIMES", conflicts_with = "until")]
    pub repeat: Option<NonZeroU32>,
    /// Tests the inputs that the run has kept, instead of today's files; the default for a pack
    #[arg(long, conflicts_with_all = ["test", "kernel"])]
    pub recorded: bool,
    /// The restrictions of a pack.
    #[command(flatten)]
    pub pack: super::TrustArgs,
}

/// Flags of `mvm-ci shrink`.
#[derive(Debug, Args)]
#[command(after_help = super::codes(SHRINK_EXIT_CODES))]
pub struct ShrinkArgs {
    /// A run directory, a pack, or a directory of runs to take the latest failed run from;
    /// `latest` takes it from --runs
    #[arg(value_name = "RUN", default_value = LATEST)]
    pub folder: PathBuf,
    /// Uses today's files of the test at this path [default: the run's recorded inputs]
    #[arg(long, value_name = "DIR")]
    pub test: Option<PathBuf>,
    /// Time limit for the search; Ctrl-C ends it sooner, and keeps the smallest schedule so far
    #[arg(long = "for", value_name = "DURATION", default_value = "30m", value_parser = super::lifetime)]
    pub time: Duration,
    /// Lab settings.
    #[command(flatten)]
    pub run: RunArgs,
    /// Writes the result to standard output as a line of JSON
    #[arg(long)]
    pub json: bool,
    /// The restrictions of a pack.
    #[command(flatten)]
    pub pack: super::TrustArgs,
}

/// Flags of `mvm-ci explain`.
#[derive(Debug, Args)]
#[command(after_help = super::codes(EXPLAIN_EXIT_CODES))]
pub struct ExplainArgs {
    /// A run directory, a pack, or a directory of runs to take the latest failed run from;
    /// `latest` takes it from --runs
    #[arg(value_name = "RUN", default_value = LATEST)]
    pub folder: PathBuf,
    /// Uses today's files of the test at this path [default: the run's recorded inputs]
    #[arg(long, value_name = "DIR")]
    pub test: Option<PathBuf>,
    /// Time limit for the search; Ctrl-C ends it sooner, and keeps the results so far
    #[arg(long = "for", value_name = "DURATION", default_value = "30m", value_parser = super::lifetime)]
    pub time: Duration,
    /// Number of parallel branches [default: one for each CPU]
    #[arg(long, value_name = "RUNS")]
    pub jobs: Option<NonZeroUsize>,
    /// Writes the results to standard output as a line of JSON
    #[arg(long)]
    pub json: bool,
    /// Lab settings.
    #[command(flatten)]
    pub run: RunArgs,
    /// The restrictions of a pack.
    #[command(flatten)]
    pub pack: super::TrustArgs,
}

/// Flags of `mvm-ci regress`.
#[derive(Debug, Args)]
#[command(after_help = super::codes(REGRESS_EXIT_CODES))]
pub struct RegressArgs {
    /// The directory or pack of a workload that failed, or a directory of runs to take the latest
    /// such run from; `latest` takes it from --runs
    #[arg(value_name = "RUN", default_value = LATEST)]
    pub folder: PathBuf,
    /// Path of the test that gets the file [default: the recorded path]
    #[arg(long, value_name = "DIR")]
    pub test: Option<PathBuf>,
    /// Time for choosing and measuring a schedule; the last three runs may exceed it
    #[arg(long = "for", value_name = "DURATION", default_value = "10m", value_parser = super::lifetime)]
    pub time: Duration,
    /// Number of parallel runs
    #[arg(long, value_name = "RUNS", default_value = "1")]
    pub jobs: NonZeroUsize,
    /// Writes every event to standard output as a line of JSON
    #[arg(long)]
    pub json: bool,
    /// The trust in a pack.
    #[command(flatten)]
    pub pack: super::TrustArgs,
    /// Lab settings.
    #[command(flatten)]
    pub run: RunArgs,
}

/// Flags of `mvm-ci client`.
#[derive(Debug, Args)]
pub struct ClientArgs {
    /// Client name
    pub name: String,
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::tests::read_workload;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        workload: WorkloadArgs,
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
            let key = read_workload(&format!("kind = 'set'\ntime = '{text}'")).ok();
            assert_eq!(key.map(|plan| plan.time), expected, "{text}");
        }
    }

    #[test]
    fn the_flag_and_the_key_take_the_same_workloads() {
        for name in WorkloadSection::KIND_NAMES {
            let kind = WorkloadSection::kind_named(name).unwrap();
            let flag = Line::parse_from(["x", "--workload", name]);
            assert_eq!(flag.workload.workload, Some(kind));
            // The section names a client, which test commands refuse, and no model of its own.
            let key = read_workload(&format!("kind = '{kind}'")).ok();
            assert_eq!(
                key.and_then(|section| section.kind().model()),
                kind.model().filter(|_| *name != "custom")
            );
        }
    }

    #[test]
    fn a_list_of_faults_may_begin_with_a_subtraction() {
        let of = |list| Line::parse_from(["x", "--faults", list, "--keep-going"]).workload;
        let flags = of("-hang,-power");
        assert_eq!(flags.words(), ["--faults", "-hang,-power", "--keep-going"]);
        assert_eq!(
            listed(flags.choice().unwrap().unwrap().subtracted),
            "power, hang"
        );
        assert!(of("-kill,kill").choice().is_err());
        assert!(Line::try_parse_from(["x", "--faults", "--keep-going"]).is_err());
    }

    #[test]
    fn a_repeated_run_keeps_its_consistency() {
        let line = Line::parse_from(["x", "--consistency", "strict-serializable"]);
        assert_eq!(line.workload.words(), ["--consistency", "linearizable"]);
    }

    #[test]
    fn a_list_of_faults_may_have_spaces_but_none_stands_alone() {
        let of = |list| Line::parse_from(["x", "--faults", list]).workload.choice();
        assert_eq!(
            listed(of("power, partition ").unwrap().unwrap().named),
            "partition, power"
        );
        assert_eq!(of("none").unwrap().unwrap().kinds, []);
        let error = of("none, power").unwrap_err().to_string();
        assert_eq!(
            error,
            "could not use --faults: none cannot be combined with power"
        );
        // The help lists the words that are accepted.
        let Choice { values, parse } = faults();
        assert_eq!(values.len(), FaultChoice::WORDS.len() + 1);
        assert!(values.iter().all(|value| parse(value.get_name()).is_ok()));
    }
}
