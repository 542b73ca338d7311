//! The released form of the sections `workload` and `faults`.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use mvm_check_core::checkers::{DataModel, Level};
use mvm_fault_core::{FaultChoice, NemesisKind};
use mvm_topology as internal;
use serde::{Deserialize, Serialize};

use crate::topology::{ClientPlan, FaultKind, Promise, Reads, WorkloadKind};

const MODELS: [(WorkloadKind, DataModel); 6] = [
    (WorkloadKind::Register, DataModel::Register),
    (WorkloadKind::Set, DataModel::Set),
    (WorkloadKind::Append, DataModel::Append),
    (WorkloadKind::Bank, DataModel::Bank),
    (WorkloadKind::Queue, DataModel::Queue),
    (WorkloadKind::Lock, DataModel::Lock),
];
const LEVELS: [(Promise, Level); 4] = [
    (Promise::Linearizable, Level::Linearizable),
    (Promise::Serializable, Level::Serializable),
    (Promise::SnapshotIsolation, Level::SnapshotIsolation),
    (Promise::ReadCommitted, Level::ReadCommitted),
];
const FAULTS: [(FaultKind, NemesisKind); 5] = [
    (FaultKind::Partition, NemesisKind::Partition),
    (FaultKind::Pause, NemesisKind::Pause),
    (FaultKind::Power, NemesisKind::Power),
    (FaultKind::Clock, NemesisKind::Clock),
    (FaultKind::Crash, NemesisKind::Crash),
];
/// The value of [`WorkloadPlan::clients`] for a file that does not set it.
const CLIENTS_DEFAULT: u16 = 10;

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

impl From<WorkloadPlan> for internal::WorkloadSection {
    fn from(plan: WorkloadPlan) -> Self {
        let client = internal::ClientSection {
            kind: widen(&MODELS, plan.kind),
            model: None,
            checker: Vec::new(),
            client: plan.client,
            port: plan.port,
            ports: plan.ports,
            consistency: widen(&LEVELS, plan.consistency),
            reads: plan.reads,
            at_least_once: plan.at_least_once,
            folder: plan.folder,
            user: None,
            password: None,
            database: None,
            request_progress: true,
            preload: None,
        };
        Self {
            driver: internal::Driver::Clients(client),
            clients: (plan.clients != CLIENTS_DEFAULT).then_some(plan.clients),
            time: plan.time,
            setup: plan.setup,
            servers: Vec::new(),
            exits: internal::Exits::default(),
            forbidden_logs: Vec::new(),
            expected_crashes: Vec::new(),
        }
    }
}

impl From<FaultPlan> for internal::FaultSection {
    fn from(plan: FaultPlan) -> Self {
        Self {
            kinds: widen_kinds(&plan.kinds),
            every: plan.every,
            recovery: plan.recovery,
            ..Self::default()
        }
    }
}

/// Returns `None` for an unreleased kind or level. `mvm-workload` refuses such a topology.
pub(super) fn released_workload(section: internal::WorkloadSection) -> Option<WorkloadPlan> {
    let internal::Driver::Clients(client) = section.driver else {
        return None;
    };
    Some(WorkloadPlan {
        kind: narrow(&MODELS, client.kind)?,
        consistency: narrow(&LEVELS, client.consistency)?,
        clients: section.clients.unwrap_or(CLIENTS_DEFAULT),
        client: client.client,
        port: client.port,
        ports: client.ports,
        reads: client.reads,
        at_least_once: client.at_least_once,
        time: section.time,
        setup: section.setup,
        folder: client.folder,
    })
}

pub(super) fn released_faults(section: &internal::FaultSection) -> FaultPlan {
    FaultPlan {
        kinds: narrow_kinds(&section.kinds),
        every: section.every,
        recovery: section.recovery,
    }
}

/// The settings that [`WorkloadPlan`] and [`FaultPlan`] cannot hold.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(super) struct WorkloadExtras {
    servers: Vec<String>,
    user: Option<String>,
    password: Option<String>,
    database: Option<String>,
    exits: internal::Exits,
    forbidden_logs: Vec<internal::LogPattern>,
    expected_crashes: Vec<internal::LogPattern>,
    omits_progress_requests: bool,
    preload: Option<internal::Preload>,
    machines: internal::FaultMachines,
    only: BTreeMap<String, FaultChoice>,
    exempt: BTreeMap<String, Vec<internal::Exemption>>,
    failover: Option<Duration>,
    aim: Option<bool>,
    declared: internal::DeclaredFaults,
    properties: internal::Rules,
    verdict: internal::VerdictSection,
    syntax: mvm_verdict::Syntax,
    wall_clock: Option<internal::WallClock>,
    builds: Vec<internal::HostBuild>,
    /// Set if the file asks for [`CLIENTS_DEFAULT`] explicitly.
    clients: Option<u16>,
    /// The chosen kinds and the named ones, unless they follow from [`FaultPlan::kinds`].
    faults: Option<FaultChoice>,
}

impl WorkloadExtras {
    pub(super) fn of(topology: &internal::Topology) -> Option<WorkloadExtras> {
        let mut extras = WorkloadExtras {
            machines: topology.faults.machines.clone(),
            only: topology.faults.only.clone(),
            exempt: topology.faults.exempt.clone(),
            failover: topology.faults.failover,
            aim: topology.faults.aim,
            declared: topology.faults.declared.clone(),
            properties: topology.properties.clone(),
            verdict: topology.verdict.clone(),
            syntax: topology.syntax,
            wall_clock: topology.wall_clock,
            builds: topology.builds.clone(),
            ..WorkloadExtras::default()
        };
        if let Some(section) = &topology.workload {
            extras.servers.clone_from(&section.servers);
            extras.exits.clone_from(&section.exits);
            extras.forbidden_logs.clone_from(&section.forbidden_logs);
            extras
                .expected_crashes
                .clone_from(&section.expected_crashes);
            if let Some(client) = section.client() {
                extras.user.clone_from(&client.user);
                extras.password.clone_from(&client.password);
                extras.database.clone_from(&client.database);
                extras.omits_progress_requests = !client.request_progress;
                extras.preload = client.preload;
            }
            extras.clients = section.clients.filter(|count| *count == CLIENTS_DEFAULT);
        }
        let choice = &topology.faults.kinds;
        if widen_kinds(&narrow_kinds(choice)) != *choice {
            extras.faults = Some(choice.clone());
        }
        (extras != WorkloadExtras::default()).then_some(extras)
    }

    /// Adds the settings to a converted topology. If the program has edited the fault kinds, they
    /// replace those of the file, except for named kinds that the program could not see. A list
    /// that it has cleared disables all faults.
    pub(super) fn apply(self, topology: &mut internal::Topology) {
        if let Some(section) = &mut topology.workload {
            section.servers = self.servers;
            section.exits = self.exits;
            section.forbidden_logs = self.forbidden_logs;
            section.expected_crashes = self.expected_crashes;
            if let internal::Driver::Clients(client) = &mut section.driver {
                client.user = self.user;
                client.password = self.password;
                client.database = self.database;
                client.request_progress = !self.omits_progress_requests;
                client.preload = self.preload;
            }
            section.clients = section.clients.or(self.clients);
        }
        topology.faults.machines = self.machines;
        topology.faults.only = self.only;
        topology.faults.exempt = self.exempt;
        topology.faults.failover = self.failover;
        topology.faults.aim = self.aim;
        topology.faults.declared = self.declared;
        topology.properties = self.properties;
        topology.verdict = self.verdict;
        topology.syntax = self.syntax;
        topology.wall_clock = self.wall_clock;
        topology.builds = self.builds;
        let Some(original) = self.faults else {
            return;
        };
        let choice = &mut topology.faults.kinds;
        if widen_kinds(&narrow_kinds(&original)) == *choice {
            *choice = original;
        } else if !choice.kinds.is_empty() {
            let hidden = original
                .named
                .iter()
                .filter(|kind| narrow(&FAULTS, **kind).is_none());
            for list in [&mut choice.kinds, &mut choice.named] {
                list.extend(hidden.clone());
                list.sort();
                list.dedup();
            }
        }
    }
}

fn widen_kinds(kinds: &[FaultKind]) -> FaultChoice {
    if kinds == FaultKind::ALL {
        return FaultChoice::default();
    }
    let mut choice = FaultChoice::if_possible(kinds.iter().map(|kind| widen(&FAULTS, *kind)));
    choice.named.clone_from(&choice.kinds);
    choice
}

fn narrow_kinds(choice: &FaultChoice) -> Vec<FaultKind> {
    if *choice == FaultChoice::default() {
        return FaultKind::ALL.to_vec();
    }
    choice
        .kinds
        .iter()
        .filter_map(|kind| narrow(&FAULTS, *kind))
        .collect()
}

fn widen<Old: PartialEq, New: Copy>(table: &[(Old, New)], old: Old) -> New {
    let row = table.iter().find(|row| row.0 == old);
    row.expect("each released variant is listed").1
}

fn narrow<Old: Copy, New: PartialEq>(table: &[(Old, New)], new: New) -> Option<Old> {
    Some(table.iter().find(|row| row.1 == new)?.0)
}
