//! The workload of a topology. `faults` has the faults that are injected while it runs.

use std::{fmt, ops::RangeInclusive, path::PathBuf, time::Duration};

use mvm_check_core::checkers::{DataModel, Level, MODEL_NAMES, MODELS};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use crate::{exits::Exits, log_pattern::LogPattern, machine::MachineConfig};

pub(crate) const CLIENTS: RangeInclusive<u16> = 1..=100;

const CLIENTS_DEFAULT: u16 = 10;
/// Each is a process, often of an interpreter, and all may share one emulated CPU.
const PARALLEL_COMMANDS_DEFAULT: u16 = 4;
const COMMANDS: &str = "commands";

/// The kind of a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkloadKind {
    /// Clients whose history is checked against this model.
    Model(DataModel),
    /// Test commands in the machines.
    Commands,
}

impl WorkloadKind {
    /// Returns the model, if the workload has a history.
    pub const fn model(self) -> Option<DataModel> {
        match self {
            WorkloadKind::Model(model) => Some(model),
            WorkloadKind::Commands => None,
        }
    }
}

impl fmt::Display for WorkloadKind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WorkloadKind::Model(model) => write!(out, "{model}"),
            WorkloadKind::Commands => out.write_str(COMMANDS),
        }
    }
}

impl Serialize for WorkloadKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for WorkloadKind {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<WorkloadKind, D::Error> {
        let name = String::deserialize(deserializer)?;
        let unknown = || D::Error::unknown_variant(&name, WorkloadSection::KIND_NAMES);
        WorkloadSection::kind_named(&name).ok_or_else(unknown)
    }
}

/// Which server answers reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Reads {
    /// The primary, or the leader.
    #[default]
    Primary,
    /// The server of the client's own machine, though it may be a replica that lags.
    Local,
}

/// The section `workload`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadSection {
    /// The source of the load.
    pub driver: Driver,
    /// The machines that clients use. If it is empty, all but NAT routers and one-shot containers
    /// are candidates, and a run takes those that listen on the port.
    pub servers: Vec<String>,
    /// The meaning of services' exits with an error.
    pub exits: Exits,
    /// A line of a log that matches one of these fails the run.
    pub forbidden_logs: Vec<LogPattern>,
    /// A crash is only listed if one of these matches a line of the last output before it.
    pub expected_crashes: Vec<LogPattern>,
    /// The number of clients, or of test commands that run at a time.
    pub clients: Option<u16>,
    /// The duration of the fault phase.
    pub time: Duration,
    /// The time limit for machines to listen, and then to respond to every client.
    pub setup: Duration,
}

/// The source of a workload's load.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Driver {
    /// Clients on the host, which record a history.
    Clients(ClientSection),
    /// Test commands. If none is named, they are those of the machines' test templates.
    Commands(Vec<TestCommand>),
}

/// The keys of the section `workload` that concern clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientSection {
    /// The workload to run.
    #[serde(deserialize_with = "model")]
    pub kind: DataModel,
    /// The file of a custom workload's model, relative to `folder`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<PathBuf>,
    /// The program that checks its history instead, with its arguments.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checker: Vec<String>,
    /// The client that performs the operations.
    pub client: ClientPlan,
    /// The port of the machines that clients use.
    pub port: u16,
    /// More ports that clients can reach.
    pub ports: Vec<u16>,
    /// The user that clients log in as.
    pub user: Option<String>,
    /// That user's password.
    pub password: Option<String>,
    /// The database that clients use.
    pub database: Option<String>,
    /// The consistency level that the history is checked against.
    #[serde(deserialize_with = "level")]
    pub consistency: Level,
    /// Which server answers reads.
    pub reads: Reads,
    /// Whether a queue or stream may deliver an element more than once.
    pub at_least_once: bool,
    /// Whether the polls of a stream may ask the server for progress marks.
    pub request_progress: bool,
    /// The records that are stored beside the workload's own data.
    pub preload: Option<Preload>,
    /// The topology's folder, in which programs are started.
    pub folder: PathBuf,
}

impl ClientSection {
    /// Chooses the workload. A built-in one replaces the user's model and checker.
    ///
    /// # Errors
    ///
    /// For a custom workload without a model.
    pub fn set_kind(&mut self, kind: DataModel) -> Result<(), String> {
        self.kind = kind;
        if kind != DataModel::Custom {
            (self.model, self.checker) = (None, Vec::new());
        } else if self.model.is_none() {
            return Err(format!(
                "the kind {kind} needs model = \"FILE.py\" in [workload]"
            ));
        }
        Ok(())
    }

    /// Returns the words that may name files of the host: those of the client's program, the
    /// model and the checker.
    pub fn host_words(&self) -> Vec<String> {
        let program = match &self.client {
            ClientPlan::Program(words) => &words[..],
            ClientPlan::BuiltIn(_) => &[],
        };
        let model = self.model.iter().map(|path| path.display().to_string());
        (program.iter().chain(&self.checker).cloned().chain(model)).collect()
    }
}

fn model<'de, D: Deserializer<'de>>(deserializer: D) -> Result<DataModel, D::Error> {
    let model = WorkloadKind::deserialize(deserializer)?.model();
    model.ok_or_else(|| D::Error::custom("test commands have no clients"))
}

pub(crate) fn level<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Level, D::Error> {
    Level::named(&String::deserialize(deserializer)?).map_err(D::Error::custom)
}

/// A test command that a topology names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestCommand {
    /// The name, whose prefix decides when the command runs.
    pub name: String,
    /// The machine that runs it.
    pub machine: String,
    /// The program and its arguments.
    pub run: Vec<String>,
}

/// The records that a workload stores before its faults, rewrites during them, and compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preload {
    /// The number of records; at least 1.
    pub records: u32,
    /// The size of each value.
    pub value_bytes: u32,
}

/// The client of a workload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientPlan {
    /// A client that comes with mvm-ci, by its name.
    BuiltIn(String),
    /// A program and its arguments.
    Program(Vec<String>),
}

impl WorkloadSection {
    /// The range of [`WorkloadSection::time`] in files, flags and scripts.
    pub const TIME: RangeInclusive<Duration> =
        Duration::from_secs(1)..=Duration::from_secs(24 * 3600);

    /// The consistency levels that a workload can have, from the strongest to the weakest.
    pub const LEVELS: [Level; 12] = [
        Level::Linearizable,
        Level::Sequential,
        Level::StrongSessionSerializable,
        Level::Serializable,
        Level::StrongSnapshotIsolation,
        Level::StrongSessionSnapshotIsolation,
        Level::SnapshotIsolation,
        Level::RepeatableRead,
        Level::StrongSessionReadCommitted,
        Level::ReadCommitted,
        Level::ReadUncommitted,
        Level::Eventual,
    ];

    /// The names of the workloads in files and flags.
    pub const KIND_NAMES: &'static [&'static str] = &{
        let mut names = [COMMANDS; MODEL_NAMES.len() + 1];
        names
            .split_at_mut(MODEL_NAMES.len())
            .0
            .copy_from_slice(MODEL_NAMES);
        names
    };

    /// Returns the workload with this name.
    pub fn kind_named(name: &str) -> Option<WorkloadKind> {
        let models = MODELS.iter().copied().map(WorkloadKind::Model);
        models
            .chain([WorkloadKind::Commands])
            .find(|kind| kind.to_string() == name)
    }

    /// Returns the workload's kind.
    pub const fn kind(&self) -> WorkloadKind {
        match &self.driver {
            Driver::Clients(client) => WorkloadKind::Model(client.kind),
            Driver::Commands(_) => WorkloadKind::Commands,
        }
    }

    /// Returns the settings of the clients, if the workload has any.
    pub const fn client(&self) -> Option<&ClientSection> {
        match &self.driver {
            Driver::Clients(client) => Some(client),
            Driver::Commands(_) => None,
        }
    }

    /// Returns the number of clients. The default gives each of `machines` a writer and a read-only
    /// client.
    pub fn clients_among(&self, machines: usize) -> u16 {
        let enough = u16::try_from(2 * machines).unwrap_or(u16::MAX);
        let default = match self.driver {
            Driver::Clients(_) => enough.clamp(CLIENTS_DEFAULT, *CLIENTS.end()),
            Driver::Commands(_) => PARALLEL_COMMANDS_DEFAULT,
        };
        self.clients.unwrap_or(default)
    }

    /// Returns whether clients use a machine.
    pub fn is_server(&self, machine: &MachineConfig) -> bool {
        if self.servers.is_empty() {
            machine.is_under_test()
        } else {
            self.servers.contains(&machine.name)
        }
    }
}

#[cfg(test)]
mod tests {
    use mvm_text::listed;

    use super::*;

    #[test]
    fn workloads_have_every_level_of_the_checker() {
        let error = Level::named("").unwrap_err().to_string();
        assert!(error.ends_with(&listed(WorkloadSection::LEVELS)), "{error}");
    }
}
