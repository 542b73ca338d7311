//! The sections `workload` and `faults` of topology files and compose files.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use mvm_check_core::checkers::{DataModel, Level};
use mvm_fault_core::{ChoiceError, FaultChoice, NemesisKind, OperationName, UnknownKind};
use mvm_text::duration::within;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, de::Error as _};

use super::duration;
use crate::{
    definition::{Selection, consistency},
    exemption::Exemption,
    exits::Exits,
    faults::{FaultMachines, FaultSection},
    limits::{FAULT_INTERVAL_RANGE, RECORDS_MAX, VALUE_BYTES_MAX, VALUE_BYTES_MIN},
    log_pattern::LogPattern,
    operations::{DeclaredFaults, Membership, Operation},
    workload::{
        CLIENTS, ClientPlan, ClientSection, Driver, Preload, Reads, TestCommand, WorkloadKind,
        WorkloadSection,
    },
};

const TIME_DEFAULT: Duration = Duration::from_secs(60);
const DEFAULT_SETUP_TIMEOUT: Duration = Duration::from_secs(300);
/// A harness may load data before it reports `setup_complete`, which is slow under emulation.
const COMMANDS_SETUP_TIMEOUT: Duration = Duration::from_secs(900);
/// Few enough to load quickly at the largest size.
const RECORDS_DEFAULT: u32 = 20;
const VALUE_BYTES_DEFAULT: u32 = 1024;
/// The default server port of each built-in client.
const DEFAULT_PORTS: [(&str, u16); 5] = [
    ("etcd", 2379),
    ("redis", 6379),
    ("postgres", 5432),
    ("mysql", 3306),
    ("queue", 3020),
];

/// The `faults` section.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[serde(expecting = "a table such as { kinds = [\"partition\"], every = \"5s\" }")]
pub(crate) struct FaultTable {
    /// The fault kinds to inject; "-power" subtracts one; [] for none. Default: ["default"].
    #[serde(deserialize_with = "fault_kinds")]
    #[schemars(with = "Option<Vec<KindWord>>")]
    kinds: Option<KindList>,
    /// The average time from one burst of faults to the next. Default: 5s.
    #[serde(deserialize_with = "interval")]
    #[schemars(with = "Option<String>")]
    every: Option<Duration>,
    /// The time limit for every client to succeed again after the faults; at least twice the first start and twice the slowest restart. Default: 2m.
    #[serde(deserialize_with = "time")]
    #[schemars(with = "Option<String>")]
    recovery: Option<Duration>,
    /// The groups and machines that faults hit, or "all". Default: the workload's servers.
    machines: Option<MachineList>,
    /// The only kinds that may hit a group, machine, service or unit, by its name.
    #[schemars(with = "BTreeMap<String, Vec<KindWord>>")]
    only: BTreeMap<String, KindList>,
    /// The classes of faults that spare a group or machine, by its name.
    exempt: BTreeMap<String, Vec<Exemption>>,
    /// The longest wait for a failover or another reaction to a cut or a pause.
    #[serde(deserialize_with = "interval")]
    #[schemars(with = "Option<String>")]
    failover: Option<Duration>,
    /// Whether half of the kills and power losses wait for a file call. Default: with 15s of faults or more.
    aim: Option<bool>,
    /// Operations that kinds can name.
    #[schemars(with = "BTreeMap<String, Operation>")]
    operations: BTreeMap<OperationName, Operation>,
    /// The steps of the kinds remove-member, replace-member and add-member.
    members: Option<Membership>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(
    untagged,
    expecting = "expected \"all\", or a list of groups and machines"
)]
enum MachineList {
    Word(AllWord),
    Names(Vec<String>),
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum AllWord {
    /// All machines but NAT routers and one-shot containers.
    All,
}

struct KindList(FaultChoice);

impl<'de> Deserialize<'de> for KindList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<KindList, D::Error> {
        let choice = FaultChoice::parse(&Vec::<String>::deserialize(deserializer)?);
        choice.map(KindList).map_err(|error| match &error {
            ChoiceError::Unknown(UnknownKind(word)) => {
                D::Error::unknown_variant(word, FaultChoice::WORDS)
            }
            ChoiceError::NothingLeft => D::Error::custom(error),
        })
    }
}

fn fault_kinds<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<KindList>, D::Error> {
    let list = Option::<KindList>::deserialize(deserializer)?;
    let list = list.map(|list| list.0.applied_to(&FaultChoice::default()).map(KindList));
    list.transpose().map_err(D::Error::custom)
}

/// A fault kind, a group of them, the name of an operation, or a subtraction such as "-power".
#[derive(JsonSchema)]
#[schemars(untagged)]
#[expect(dead_code, reason = "it only describes the schema")]
enum KindWord {
    Kind(NemesisKind),
    Group(#[schemars(extend("enum" = ["default", "all"]))] String),
    Operation(#[schemars(extend("pattern" = "^-?[a-z][a-z0-9_-]*$"))] String),
}

impl From<&FaultTable> for FaultSection {
    fn from(table: &FaultTable) -> FaultSection {
        let defaults = FaultSection::default();

        FaultSection {
            kinds: table
                .kinds
                .as_ref()
                .map_or(defaults.kinds, |list| list.0.clone()),
            every: table.every.unwrap_or(defaults.every),
            recovery: table.recovery.unwrap_or(defaults.recovery),
            machines: match &table.machines {
                None => FaultMachines::Servers,
                Some(MachineList::Word(AllWord::All)) => FaultMachines::All,
                Some(MachineList::Names(names)) => FaultMachines::Named(names.clone()),
            },
            only: table
                .only
                .iter()
                .map(|(name, list)| (name.clone(), list.0.clone()))
                .collect(),
            exempt: table.exempt.clone(),
            failover: table.failover,
            aim: table.aim,
            declared: DeclaredFaults {
                operations: table.operations.clone(),
                members: table.members.clone().unwrap_or_default(),
            },
        }
    }
}

/// The `workload` section.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[serde(expecting = "a table such as { kind = \"register\", client = \"etcd\", port = 2379 }")]
pub(crate) struct WorkloadTable {
    /// The workload to run.
    #[serde(default)]
    #[schemars(with = "String", extend("enum" = WorkloadSection::KIND_NAMES), skip_serializing_if = "Option::is_none")]
    kind: Option<WorkloadKind>,
    /// A model of your own: a Python file that draws operations, and says what they do. It implies kind = "custom".
    model: Option<PathBuf>,
    /// A program that checks the history of a model's operations, instead of its methods.
    #[serde(default, deserialize_with = "super::command::read_split")]
    #[schemars(extend("type" = ["array", "string"]))]
    checker: Vec<String>,
    /// Test commands, instead of those in /opt/antithesis/test/v1. They imply kind = "commands".
    #[serde(default)]
    command: Vec<CommandTable>,
    /// A client that comes with mvm-ci: etcd, redis, postgres, mysql or queue.
    client: Option<String>,
    /// A client of your own: a program and its arguments, started in the directory of this file.
    #[serde(default, deserialize_with = "super::command::read_split")]
    #[schemars(extend("type" = ["array", "string"]))]
    program: Vec<String>,
    /// The port of the machines that clients use. Default: the usual one of a built-in client's system.
    port: Option<u16>,
    /// The machines or groups that clients use. Default: those that listen on the port.
    #[serde(default)]
    servers: Vec<String>,
    /// More ports that clients can reach.
    #[serde(default)]
    ports: Vec<u16>,
    /// The consistency level that the history is checked for.
    #[serde(default, deserialize_with = "consistency")]
    #[schemars(with = "LevelWord", extend("default" = "linearizable"))]
    consistency: Option<Level>,
    /// Which server answers reads.
    #[serde(default)]
    reads: Reads,
    /// Whether a queue or stream may deliver an element more than once.
    #[serde(default)]
    at_least_once: bool,
    /// Whether the polls of a stream may ask the server for progress marks. Default: true.
    request_progress: Option<bool>,
    /// The number of records to store before the faults. Default: none, or 20 with value_bytes.
    #[serde(default, deserialize_with = "bounded::<_, 1, RECORDS_MAX>")]
    #[schemars(range(min = 1, max = 10_000_000))]
    preload: Option<u32>,
    /// The size of each record in bytes. Default: 1024.
    #[serde(
        default,
        deserialize_with = "bounded::<_, VALUE_BYTES_MIN, VALUE_BYTES_MAX>"
    )]
    #[schemars(range(min = 16, max = 524_288))]
    value_bytes: Option<u32>,
    /// The number of clients, from 1 to 100. Default: 10, or two per machine if that is more. For test commands, the number that run at a time. Default: 4.
    #[serde(default, deserialize_with = "clients")]
    #[schemars(range(min = 1, max = 100))]
    clients: Option<u16>,
    /// The duration of the fault phase. Default: 60s.
    #[serde(default, deserialize_with = "time")]
    #[schemars(with = "Option<String>")]
    time: Option<Duration>,
    /// The time limit for machines to listen, and then to respond to every client. Default: 5m, or 15m for the set-up of test commands.
    #[serde(default, deserialize_with = "time")]
    #[schemars(with = "Option<String>")]
    setup: Option<Duration>,
    /// The user that clients log in as.
    user: Option<String>,
    /// That user's password.
    password: Option<String>,
    /// The database that clients use.
    database: Option<Database>,
    /// The effect of a service's exit with an error, for all services or by name.
    exits: Option<Exits>,
    /// Regular expressions. A line of a log that matches one fails the run.
    #[serde(default)]
    #[schemars(with = "Vec<String>")]
    forbidden_logs: Vec<LogPattern>,
    /// Regular expressions. A crash is only listed if one matches a line of the service's last output.
    #[serde(default)]
    #[schemars(with = "Vec<String>")]
    expected_crashes: Vec<LogPattern>,
}

/// A test command.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table with name, machine and run")]
struct CommandTable {
    /// The name. Its prefix, such as parallel_driver_, decides when the command runs.
    name: String,
    /// The machine or group that runs it.
    machine: String,
    /// A shell command, or a program and its arguments.
    #[serde(deserialize_with = "super::command::read_script")]
    #[schemars(extend("type" = ["array", "string"]))]
    run: Vec<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(untagged, expecting = "expected the name or number of a database")]
enum Database {
    Name(String),
    Number(u32),
}

impl WorkloadTable {
    /// Merges the file's section, if any, with the overrides from the command line.
    pub(crate) fn section(
        table: Option<WorkloadTable>,
        selection: &Selection,

        folder: &Path,
    ) -> Result<Option<WorkloadSection>, String> {
        let is_asked_for =
            selection.client.is_some() || selection.kind == Some(WorkloadKind::Commands);
        let Some(mut table) = table.or_else(|| is_asked_for.then(WorkloadTable::default)) else {
            return Ok(None);
        };
        let custom = WorkloadKind::Model(DataModel::Custom);
        if table.model.is_some() && *table.kind.get_or_insert(custom) != custom {
            return Err("a model has operations of its own; remove kind".to_owned());
        } else if table.model.is_none() && !table.checker.is_empty() {
            return Err("a checker needs a model that draws the operations".to_owned());
        }
        let implied = (!table.command.is_empty()).then_some(WorkloadKind::Commands);
        if implied.is_some() && table.kind.and_then(WorkloadKind::model).is_some() {
            return Err("test commands need kind = \"commands\", or no kind".to_owned());
        }
        table.kind = table.kind.or(implied);
        let has_commands = selection.kind.or(table.kind) == Some(WorkloadKind::Commands);
        let (exits, setup) = if has_commands {
            (Exits::ByName(BTreeMap::new()), COMMANDS_SETUP_TIMEOUT)
        } else {
            (Exits::default(), DEFAULT_SETUP_TIMEOUT)
        };
        Ok(Some(WorkloadSection {
            servers: if selection.servers.is_empty() {
                table.servers.clone()
            } else {
                selection.servers.clone()
            },
            exits: table.exits.take().unwrap_or(exits),
            forbidden_logs: table.forbidden_logs.clone(),
            expected_crashes: table.expected_crashes.clone(),
            clients: table.clients,
            time: table.time.unwrap_or(TIME_DEFAULT),
            setup: table.setup.unwrap_or(setup),
            driver: if has_commands {
                Driver::Commands(table.into_commands(selection)?)
            } else {
                Driver::Clients(table.into_clients(selection, folder)?)
            },
        }))
    }

    fn into_commands(self, flags: &Selection) -> Result<Vec<TestCommand>, String> {
        // `--workload commands` replaces a file's clients, with all of their keys.
        let is_replaced = self.kind.and_then(WorkloadKind::model).is_some();
        for (key, is_in_file, is_flag) in [
            ("client", self.client.is_some(), flags.client.is_some()),
            ("port", self.port.is_some(), flags.port.is_some()),
            (
                "consistency",
                self.consistency.is_some(),
                flags.consistency.is_some(),
            ),
            ("user", self.user.is_some(), flags.user.is_some()),
            (
                "password",
                self.password.is_some(),
                flags.password.is_some(),
            ),
            (
                "database",
                self.database.is_some(),
                flags.database.is_some(),
            ),
            ("program", !self.program.is_empty(), false),
            ("ports", !self.ports.is_empty(), false),
            ("reads", self.reads != Reads::default(), false),
            ("at_least_once", self.at_least_once, false),
            ("request_progress", self.request_progress.is_some(), false),
            ("preload", self.preload.is_some(), false),
            ("value_bytes", self.value_bytes.is_some(), false),
        ] {
            if is_flag || is_in_file && !is_replaced {
                return Err(format!(
                    "{key} is a setting of clients, and a workload of test commands has none"
                ));
            }
        }
        let command = |CommandTable { name, machine, run }| TestCommand { name, machine, run };
        Ok(self.command.into_iter().map(command).collect())
    }

    fn into_clients(self, selection: &Selection, folder: &Path) -> Result<ClientSection, String> {
        let client = match (&selection.client, self.client, self.program.is_empty()) {
            (_, Some(_), false) => {
                return Err("client and program are mutually exclusive".to_owned());
            }
            (Some(name), ..) => ClientPlan::BuiltIn(name.clone()),
            (None, Some(name), true) => ClientPlan::BuiltIn(name),
            (None, None, false) => ClientPlan::Program(self.program),
            (None, None, true) => {
                return Err(
                    "client is missing: client = \"etcd\", or program = [\"python3\", \"client.py\"]; test templates need kind = \"commands\""
                        .to_owned(),
                );
            }
        };
        let kind = selection.kind.or(self.kind).and_then(WorkloadKind::model);
        let kind = kind
            .ok_or("the workload's kind is missing: kind = \"register\", or --workload register")?;
        let default_port = DEFAULT_PORTS
            .into_iter()
            .find(|(name, _)| client == ClientPlan::BuiltIn((*name).to_owned()));
        let port = selection
            .port
            .or(self.port)
            .or(default_port.map(|(_, port)| port));
        let port = port.ok_or("the workload's port is missing; only the clients etcd, redis, postgres, mysql and queue have a default")?;
        if port == 0 || self.ports.contains(&0) {
            return Err("0 is not a port: it must be 1 to 65535".to_owned());
        }
        let mut section = ClientSection {
            kind,
            model: self.model,
            checker: self.checker,
            client,
            port,
            ports: self.ports,
            user: selection.user.clone().or(self.user),
            password: selection.password.clone().or(self.password),
            database: selection
                .database
                .clone()
                .or(self.database.map(|database| match database {
                    Database::Name(name) => name,
                    Database::Number(number) => number.to_string(),
                })),
            consistency: selection
                .consistency
                .or(self.consistency)
                .unwrap_or(Level::Linearizable),
            reads: self.reads,
            at_least_once: self.at_least_once,
            request_progress: self.request_progress.unwrap_or(true),
            preload: self
                .preload
                .or(self.value_bytes.and(Some(RECORDS_DEFAULT)))
                .map(|records| Preload {
                    records,
                    value_bytes: self.value_bytes.unwrap_or(VALUE_BYTES_DEFAULT),
                }),
            folder: folder.to_owned(),
        };
        section.set_kind(kind)?;
        Ok(section)
    }
}

fn bounded<'de, D: Deserializer<'de>, const MIN: u32, const MAX: u32>(
    deserializer: D,
) -> Result<Option<u32>, D::Error> {
    let number = u32::deserialize(deserializer)?;
    if (MIN..=MAX).contains(&number) {
        Ok(Some(number))
    } else {
        Err(D::Error::custom(format!(
            "{number} is out of range: it must be {MIN} to {MAX}"
        )))
    }
}

fn clients<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u16>, D::Error> {
    let clients = u16::deserialize(deserializer)?;
    if CLIENTS.contains(&clients) {
        Ok(Some(clients))
    } else {
        Err(D::Error::custom(format!(
            "the workload has {clients} clients; it must have {} to {}",
            CLIENTS.start(),
            CLIENTS.end()
        )))
    }
}

fn time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    let time = within(duration(deserializer)?, WorkloadSection::TIME);
    time.map(Some).map_err(D::Error::custom)
}

fn interval<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    let interval = within(duration(deserializer)?, FAULT_INTERVAL_RANGE);
    interval.map(Some).map_err(D::Error::custom)
}

/// The consistency level that a system guarantees, from the strongest to the weakest.
#[derive(JsonSchema)]
#[schemars(rename = "ConsistencyLevel", rename_all = "kebab-case")]
#[expect(dead_code, reason = "it only describes the schema")]
enum LevelWord {
    /// One order of all operations that respects real time; also strict-serializable.
    Linearizable,
    /// The same as linearizable.
    StrictSerializable,
    /// One order of all operations that respects the order of each process.
    Sequential,
    /// One order of all transactions that respects the order of each process.
    StrongSessionSerializable,
    /// One order of all transactions.
    Serializable,
    /// Snapshots that include all transactions that have ended.
    StrongSnapshotIsolation,
    /// Snapshots that include the earlier transactions of the process.
    StrongSessionSnapshotIsolation,
    /// Each transaction reads from a snapshot.
    SnapshotIsolation,
    /// Adya's PL-2.99; without predicates, the same as serializable.
    RepeatableRead,
    /// Read committed, in the order of each process.
    StrongSessionReadCommitted,
    /// Transactions read only committed data.
    ReadCommitted,
    /// The writes of transactions do not interleave.
    ReadUncommitted,
    /// Reads may be stale, except the final ones.
    Eventual,
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::Topology;

    fn parse(text: &str) -> Result<Topology, String> {
        let text = format!("[machines.n1]\n{text}");
        Topology::parse(&text, Path::new("t/topology.toml")).map_err(|error| error.to_string())
    }

    #[test]
    fn the_smallest_workload_has_the_usual_values() {
        let text = "[workload]\nkind = \"register\"\nclient = \"etcd\"\nport = 2379\n";
        let topology = parse(text).unwrap();
        let plan = topology.workload.unwrap();
        assert_eq!(
            (plan.clients_among(1), plan.time),
            (10, Duration::from_secs(60))
        );
        let plan = plan.client().unwrap();
        assert_eq!(plan.client, ClientPlan::BuiltIn("etcd".to_owned()));
        assert_eq!(plan.folder, Path::new("t"));
        assert_eq!(topology.faults, FaultSection::default());
    }

    #[test]
    fn a_recorded_selection_overrides_the_consistency() {
        let selection = Selection {
            consistency: Some(Level::Serializable),
            ..Selection::default()
        };
        let recorded = serde_json::to_string(&selection).unwrap();
        for (json, expected) in [
            (recorded.as_str(), Level::Serializable),
            ("{}", Level::Eventual),
        ] {
            let selection: Selection = serde_json::from_str(json).unwrap();
            let text = "kind = 'set'\nclient = 'etcd'\nconsistency = 'eventual'";
            let table: WorkloadTable = toml::from_str(text).unwrap();
            let section = WorkloadTable::section(Some(table), &selection, Path::new(""));
            assert_eq!(
                section.unwrap().unwrap().client().unwrap().consistency,
                expected
            );
        }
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
            (&format!("{workload}model = 'm.py'"), 2, "remove kind"),
            (&format!("{workload}checker = 'c'"), 2, "needs a model"),
            (
                "[workload]\nkind = 'custom'\nclient = 'etcd'",
                2,
                "needs model = ",
            ),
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
                "\"fire\" is not a fault kind",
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

    #[test]
    fn a_program_may_be_one_string() {
        let of = |value: &str| {
            let text = format!("[workload]\nkind = 'set'\nport = 1\nprogram = {value}");
            parse(&text).map(|topology| topology.workload.unwrap().driver)
        };
        assert_eq!(of("\"a 'b c'\"").unwrap(), of("['a', 'b c']").unwrap());
        let error = of("'a | b'").unwrap_err();
        assert!(error.contains("program: \"|\" needs a shell"), "{error}");
    }
}
