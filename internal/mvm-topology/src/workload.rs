//! The workload of a topology. `faults` has the faults that are injected while it runs.

use std::{ops::RangeInclusive, path::PathBuf, time::Duration};

use mvm_check_core::checkers::{DataModel, Level};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{exits::Exits, log_pattern::LogPattern, machine::MachineConfig};

/// The models that workloads have, in the order of [`WorkloadSection::KIND_NAMES`].
const KINDS: [DataModel; 14] = [
    DataModel::Register,
    DataModel::Set,
    DataModel::Append,
    DataModel::Bank,
    DataModel::Queue,
    DataModel::Lock,
    DataModel::Counter,
    DataModel::RwRegister,
    DataModel::Kv,
    DataModel::FifoQueue,
    DataModel::Mutex,
    DataModel::UniqueIds,
    DataModel::Stream,
    DataModel::IncreasingIds,
];
pub(crate) const CLIENTS: RangeInclusive<u16> = 1..=100;

const CLIENTS_DEFAULT: u16 = 10;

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
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkloadSection {
    /// The workload to run.
    pub kind: DataModel,
    /// The client that performs the operations.
    pub client: ClientPlan,
    /// The port of the machines that clients use.
    pub port: u16,
    /// More ports that clients can reach.
    pub ports: Vec<u16>,
    /// The machines that clients use. If it is empty, all but NAT routers and one-shot containers
    /// are candidates, and a run takes those that listen on the port.
    pub servers: Vec<String>,
    /// The user that clients log in as.
    pub user: Option<String>,
    /// That user's password.
    pub password: Option<String>,
    /// The database that clients use.
    pub database: Option<String>,
    /// The meaning of services' exits with an error.
    pub exits: Exits,
    /// A line of a log that matches one of these fails the run.
    pub forbidden_logs: Vec<LogPattern>,
    /// A crash is only listed if one of these matches a line of the last output before it.
    pub expected_crashes: Vec<LogPattern>,
    /// The consistency level that the history is checked against.
    pub consistency: Level,
    /// Which server answers reads.
    pub reads: Reads,
    /// Whether a queue or stream may deliver an element more than once.
    pub at_least_once: bool,
    /// Whether the polls of a stream may ask the server for progress marks.
    pub request_progress: bool,
    /// The records that are stored beside the workload's own data.
    pub preload: Option<Preload>,
    /// The number of clients. The default depends on the number of machines.
    pub clients: Option<u16>,
    /// The duration of the fault phase.
    pub time: Duration,
    /// The time limit for machines to listen, and then to respond to every client.
    pub setup: Duration,
    /// The topology's folder, in which programs are started.
    pub folder: PathBuf,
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
#[derive(Clone, Debug, PartialEq, Eq)]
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
    pub const KIND_NAMES: &'static [&'static str] = &[
        "register",
        "set",
        "append",
        "bank",
        "queue",
        "lock",
        "counter",
        "rw-register",
        "kv",
        "fifo-queue",
        "mutex",
        "unique-ids",
        "stream",
        "increasing-ids",
    ];

    /// Returns the workload with this name.
    pub fn kind_named(name: &str) -> Option<DataModel> {
        KINDS.into_iter().find(|model| model.to_string() == name)
    }

    /// Returns the number of clients. The default gives each of `machines` a writer and a read-only
    /// client.
    pub fn clients_among(&self, machines: usize) -> u16 {
        let enough = u16::try_from(2 * machines).unwrap_or(u16::MAX);
        let default = enough.clamp(CLIENTS_DEFAULT, *CLIENTS.end());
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
    use mvm_check_core::checkers::Settings;
    use mvm_text::listed;

    use super::*;

    #[test]
    fn each_kind_has_its_name() {
        let names = KINDS.map(|model| model.to_string());
        assert_eq!(names, WorkloadSection::KIND_NAMES);
    }

    #[test]
    fn workloads_have_every_model_and_level_of_the_checker() {
        let error = Settings::named("").unwrap_err().to_string();
        assert_eq!(error.split(", ").count(), KINDS.len(), "{error}");
        let error = Level::named("").unwrap_err().to_string();
        assert!(error.ends_with(&listed(WorkloadSection::LEVELS)), "{error}");
    }
}
