//! What clients ask of a topology's machines, and what is done to the machines meanwhile: the sections `workload` and `faults` of the
//! file. Who asks and who does it is not decided here.

mod section;

use std::{
    ops::RangeInclusive,
    path::{Path, PathBuf},
    time::Duration,
};

use mvm_check_core::checkers::DataModel;
pub use mvm_check_core::checkers::{ConsistencyLevel as Promise, WorkloadKind};
pub use mvm_fault_core::FaultKind;
use mvm_fault_core::{FaultChoice, NemesisKind, UnknownKind};
use mvm_text::duration::within;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};

pub use self::section::WorkloadSection;
use super::{Selection, file::duration};

const CLIENTS: RangeInclusive<u16> = 1..=100;
const CLIENTS_DEFAULT: u16 = 10;
const TIME_DEFAULT: Duration = Duration::from_secs(60);
const SETUP_DEFAULT: Duration = Duration::from_secs(300);
/// The ports on which the systems of the built-in clients listen by default.
const PORTS: [(&str, u16); 4] = [
    ("etcd", 2379),
    ("redis", 6379),
    ("postgres", 5432),
    ("queue", 3020),
];
const EVERY: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(3600);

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
pub struct WorkloadPlan {
    /// What the system is used as.
    pub kind: WorkloadKind,
    /// Who uses it.
    pub client: ClientPlan,
    /// The port of the machines that clients use.
    pub port: u16,
    /// More ports that clients can reach.
    pub ports: Vec<u16>,
    /// What the verdict is against.
    pub consistency: Promise,
    /// Which server answers reads.
    pub reads: Reads,
    /// Whether a queue may deliver an element more than once.
    pub at_least_once: bool,
    /// How many clients there are in all.
    pub clients: u16,
    /// For how long faults are made.
    pub time: Duration,
    /// How long machines may take to listen, and then to serve every client.
    pub setup: Duration,
    /// The topology's folder, in which programs are started.
    pub folder: PathBuf,
}

impl WorkloadPlan {
    /// The range of [`WorkloadPlan::time`] in files, flags and scripts.
    #[doc(hidden)]
    pub const TIME: RangeInclusive<Duration> =
        Duration::from_secs(1)..=Duration::from_secs(24 * 3600);
}

/// Who uses the system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientPlan {
    /// A client that comes with mvm-ci, by its name.
    BuiltIn(String),
    /// A program and its arguments.
    Program(Vec<String>),
}

/// The section `faults`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultPlan {
    /// From which each run draws its own; none if it is empty.
    pub kinds: Vec<FaultKind>,
    /// How far faults are apart, on average.
    pub every: Duration,
    /// How soon all clients must be served again when all faults are over.
    pub recovery: Duration,
}

impl Default for FaultPlan {
    fn default() -> FaultPlan {
        FaultPlan {
            kinds: FaultKind::ALL.to_vec(),
            every: Duration::from_secs(5),
            recovery: Duration::from_secs(120),
        }
    }
}

/// The `faults` section.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[serde(expecting = "a table such as { kinds = [\"partition\"], every = \"5s\" }")]
pub(super) struct FaultTable {
    /// The fault kinds to inject; [] for none. Default: ["default"].
    #[serde(deserialize_with = "kinds")]
    #[schemars(with = "Option<Vec<KindWord>>")]
    kinds: Option<FaultChoice>,
    /// The average time from one burst of faults to the next. Default: 5s.
    #[serde(deserialize_with = "every")]
    #[schemars(with = "Option<String>")]
    every: Option<Duration>,
    /// The time limit for every client to succeed again after the faults; at least twice the first start and twice the slowest restart. Default: 2m.
    #[serde(deserialize_with = "time")]
    #[schemars(with = "Option<String>")]
    recovery: Option<Duration>,
}

/// A fault kind, or a group of them.
#[derive(JsonSchema)]
#[schemars(untagged)]
#[expect(dead_code, reason = "it only describes the schema")]
enum KindWord {
    Kind(NemesisKind),
    Group(#[schemars(extend("enum" = ["default", "all"]))] String),
}

/// Leaves out the kinds that [`FaultKind`] does not have.
impl From<&FaultTable> for FaultPlan {
    fn from(table: &FaultTable) -> FaultPlan {
        let usual = FaultPlan::default();
        let released = |choice: &FaultChoice| {
            let kinds = choice.kinds.iter();
            kinds.filter_map(|kind| kind.released()).collect()
        };
        FaultPlan {
            kinds: table.kinds.as_ref().map_or(usual.kinds, released),
            every: table.every.unwrap_or(usual.every),
            recovery: table.recovery.unwrap_or(usual.recovery),
        }
    }
}

/// The `workload` section.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[serde(expecting = "a table such as { kind = \"register\", client = \"etcd\", port = 2379 }")]
pub(super) struct WorkloadTable {
    /// The workload to run.
    #[serde(default, deserialize_with = "kind")]
    #[schemars(with = "String", extend("enum" = WorkloadSection::KIND_NAMES), !default)]
    kind: Option<DataModel>,
    /// A client that comes with mvm-ci: etcd, redis, postgres or queue.
    client: Option<String>,
    /// A client of your own: a program and its arguments, started in the folder of this file.
    #[serde(default)]
    program: Vec<String>,
    /// The port of the machines that clients use. Default: the usual one of a built-in client's system.
    port: Option<u16>,
    /// The machines or groups that clients use and that faults hit. Default: all but one-shot containers.
    #[serde(default)]
    servers: Vec<String>,
    /// More ports that clients can reach.
    #[serde(default)]
    ports: Vec<u16>,
    /// The consistency level that the history is checked for.
    #[serde(default, deserialize_with = "consistency")]
    consistency: Promise,
    /// Which server answers reads.
    #[serde(default)]
    reads: Reads,
    /// Whether a queue may deliver an element more than once.
    #[serde(default)]
    at_least_once: bool,
    /// The number of clients, from 1 to 100. Default: 10, or two per machine if that is more.
    #[serde(default, deserialize_with = "clients")]
    #[schemars(range(min = 1, max = 100))]
    clients: Option<u16>,
    /// The duration of the fault phase. Default: 60s.
    #[serde(default, deserialize_with = "time")]
    #[schemars(with = "Option<String>")]
    time: Option<Duration>,
    /// The time limit for machines to listen, and then to respond to every client. Default: 5m.
    #[serde(default, deserialize_with = "time")]
    #[schemars(with = "Option<String>")]
    setup: Option<Duration>,
}

impl WorkloadTable {
    /// Joins a file's section, if it has one, with its faults and with what the command line says instead.
    pub(super) fn section(
        table: Option<WorkloadTable>,
        selection: &Selection,
        faults: &FaultTable,
        folder: &Path,
    ) -> Result<Option<WorkloadSection>, String> {
        let Some(table) =
            table.or_else(|| selection.client.as_ref().map(|_| WorkloadTable::default()))
        else {
            return Ok(None);
        };
        let client = match (&selection.client, table.client, table.program.is_empty()) {
            (_, Some(_), false) => {
                return Err("client and program are mutually exclusive".to_owned());
            }
            (Some(name), ..) => ClientPlan::BuiltIn(name.clone()),
            (None, Some(name), true) => ClientPlan::BuiltIn(name),
            (None, None, false) => ClientPlan::Program(table.program),
            (None, None, true) => {
                return Err(
                    "client is missing: client = \"etcd\", or program = [\"python3\", \"client.py\"]"
                        .to_owned(),
                );
            }
        };
        let kind = selection.kind.or(table.kind);
        let kind = kind
            .ok_or("the workload's kind is missing: kind = \"register\", or --workload register")?;
        let usual_port = PORTS
            .into_iter()
            .find(|(name, _)| client == ClientPlan::BuiltIn((*name).to_owned()));
        let port = selection
            .port
            .or(table.port)
            .or(usual_port.map(|(_, port)| port));
        let port = port.ok_or("the workload's port is missing; only the clients etcd, redis, postgres and queue have a default")?;
        if port == 0 || table.ports.contains(&0) {
            return Err("0 is not a port: it must be 1 to 65535".to_owned());
        }
        let usual = FaultPlan::default();
        Ok(Some(WorkloadSection {
            kind,
            client,
            port,
            ports: table.ports,
            servers: match selection.servers.is_empty() {
                true => table.servers,
                false => selection.servers.clone(),
            },
            consistency: table.consistency,
            reads: table.reads,
            at_least_once: table.at_least_once,
            clients: table.clients,
            time: table.time.unwrap_or(TIME_DEFAULT),
            setup: table.setup.unwrap_or(SETUP_DEFAULT),
            folder: folder.to_owned(),
            faults: faults.kinds.clone().unwrap_or_default(),
            every: faults.every.unwrap_or(usual.every),
            recovery: faults.recovery.unwrap_or(usual.recovery),
        }))
    }
}

fn kind<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<DataModel>, D::Error> {
    let name = String::deserialize(deserializer)?;
    let unknown = || D::Error::unknown_variant(&name, WorkloadSection::KIND_NAMES);
    WorkloadSection::kind_named(&name)
        .map(Some)
        .ok_or_else(unknown)
}

fn kinds<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<FaultChoice>, D::Error> {
    let choice = FaultChoice::parse(&Vec::<String>::deserialize(deserializer)?);
    let unknown = |UnknownKind(word)| D::Error::unknown_variant(&word, FaultChoice::WORDS);
    choice.map(Some).map_err(unknown)
}

fn clients<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u16>, D::Error> {
    let clients = u16::deserialize(deserializer)?;
    match CLIENTS.contains(&clients) {
        true => Ok(Some(clients)),
        false => Err(D::Error::custom(format!(
            "the workload has {clients} clients; it must have {} to {}",
            CLIENTS.start(),
            CLIENTS.end()
        ))),
    }
}

/// Not serde's own error, to which a suggestion would be added.
fn consistency<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Promise, D::Error> {
    Promise::parse(&String::deserialize(deserializer)?).map_err(D::Error::custom)
}

fn time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    let time = within(duration(deserializer)?, WorkloadPlan::TIME);
    time.map(Some).map_err(D::Error::custom)
}

fn every<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    let every = within(duration(deserializer)?, EVERY);
    every.map(Some).map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{super::Topology, *};

    fn parse(text: &str) -> Result<Topology, String> {
        let text = format!("[machines.n1]\n{text}");
        Topology::parse(&text, Path::new("t/topology.toml")).map_err(|error| error.to_string())
    }

    #[test]
    fn the_smallest_workload_has_the_usual_values() {
        let text = "[workload]\nkind = \"register\"\nclient = \"etcd\"\nport = 2379\n";
        let topology = parse(text).unwrap();
        let plan = topology.workload.unwrap();
        assert_eq!((plan.clients, plan.time), (10, Duration::from_secs(60)));
        assert_eq!(plan.client, ClientPlan::BuiltIn("etcd".to_owned()));
        assert_eq!(plan.folder, Path::new("t"));
        assert_eq!(topology.faults, FaultPlan::default());
    }

    #[test]
    fn mistakes_are_told_with_their_place() {
        let workload = "[workload]\nkind = \"register\"\nport = 1\n";
        for (text, line, why) in [
            (
                "[workload]\nkind = \"registre\"\n",
                3,
                "did you mean \"register\"?",
            ),
            (workload, 2, "client is missing"),
            (
                &format!("{workload}client = \"etcd\"\nclients = 0\n"),
                6,
                "the workload has 0 clients; it must have 1 to 100",
            ),
            (
                &format!("{workload}client = \"etcd\"\ntime = \"0s\"\n"),
                6,
                "0s is out of range: it must be 1s to 1d",
            ),
            (
                &format!("{workload}client = \"etcd\"\nclint = 1\n"),
                6,
                "unknown field `clint`",
            ),
            (
                "[faults]\nkinds = [\"fire\"]\n",
                3,
                "unknown variant `fire`",
            ),
            ("[faults]\nevery = \"5\"\n", 3, "is not a duration"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(why), "{error}");
            assert!(
                error.starts_with(&format!("t/topology.toml:{line}:")),
                "{error}"
            );
        }
    }
}
