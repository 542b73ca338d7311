//! A workload as it is run: the topology's sections, with the overrides of a command line, a script
//! or a saved run.

mod client;
mod commands;

use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};

use mvm_check_core::checkers::{DataModel, Level, Settings};
use mvm_lab_core::{
    client_setup::ClientSetup,
    fault::{FaultChoice, NemesisKind},
    machine::Machine,
    scenario::Run,
};
use mvm_text::{listed, quoted};
use mvm_topology::{
    ClientPlan, DeclaredFaults, Driver, FaultSection, MachineConfig, Selection, Topology,
    WorkloadKind, WorkloadSection,
};

pub(crate) use self::client::ClientSpec;
use crate::{
    clients,
    coverage::OmittedFault,
    faults::{PlannedFault, Round, Shape, Sites, Weights, has_root_disk, repeat},
    generator::Mix,
    hunt::Hunt,
    load::Dequeues,
    models::Model,
};

/// Overrides of a topology's workload.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The test's path, by which a run is repeated.
    pub test: String,
    /// The command line's additions to the test's topology.
    pub selection: Selection,
    /// The program whose command `client` runs the built-in clients.
    pub program: PathBuf,
    /// The workload to run.
    pub kind: Option<WorkloadKind>,
    /// The fault kinds to inject.
    pub faults: Option<FaultChoice>,
    /// The duration of the fault phase.
    pub time: Option<Duration>,
    /// The number of clients.
    pub clients: Option<u16>,
    /// Whether the run continues after a violation.
    pub keep_going: bool,
    /// The property whose violation ends even a run that keeps going, unless it is a known failure.
    pub until_property: Option<String>,
    /// The origin of the schedule.
    pub source: Source,
    /// Whether a replay replaces a file point that is gone by all present ones of its activity.
    pub reaims: bool,
    /// The [turn](crate::record::Record::turn) of the episode that the run repeats.
    pub turn: Option<u64>,
    /// The seed of the set-up of the run that is repeated.
    pub setup_seed: Option<u64>,
    /// When the run that is repeated dequeued.
    pub dequeues: Option<Dequeues>,
    /// The mix of the run that is repeated.
    pub mix: Option<Mix>,
    /// How the run that is repeated started its client program.
    pub client_setup: Option<ClientSetup>,
    /// Whether Rust code has used the machines before. No checkpoint is taken or restored then.
    pub is_prepared: bool,
    /// Whether a script runs first. It may write files for the client, and start servers by hand.
    pub has_script: bool,
}

/// The origin of a run's schedule.
#[derive(Clone, Debug, Default)]
pub enum Source {
    /// The run draws them from its seed.
    #[default]
    Seed,
    /// The run is one episode of a hunt, and adds its coverage to it.
    Hunt(Arc<Hunt>),
    /// The run repeats an earlier one.
    Replay {
        /// The schedule.
        faults: Vec<PlannedFault>,
        /// The fault that replaced the leader before the schedule began.
        leader_change: Option<NemesisKind>,
    },
}

impl Source {
    /// Returns the kinds of a replay.
    fn saved_kinds(&self) -> Option<FaultChoice> {
        let Source::Replay {
            faults,
            leader_change,
        } = self
        else {
            return None;
        };
        let kinds = faults.iter().map(|fault| fault.action.kind());
        let mut choice = FaultChoice::if_possible(kinds.chain(*leader_change));
        choice.named.clone_from(&choice.kinds);
        Some(choice)
    }
}

/// The reason why a workload cannot be run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    /// The topology has no workload.
    #[error(
        "could not find a workload: the topology needs a section [workload], with kind, client and port"
    )]
    NoWorkload,
    /// No built-in client has this name.
    #[error(
        "could not find the client {}: there are {}; a client of your own is a program = [...]",
        quoted(.0),
        clients::NAMES.join(", ")
    )]
    Client(String),
    /// The built-in client does not support the workload.
    #[error("could not use the client {} for {kind}: it supports {}", quoted(.name), listed(.known.iter()))]
    Kind {
        /// The client.
        name: String,
        /// The requested workload.
        kind: DataModel,
        /// The client's workloads.
        known: &'static [DataModel],
    },
    /// A user's model does not work.
    #[error("could not use the model: {0}")]
    Model(String),
    /// The built-in client cannot store records.
    #[error("could not use preload or value_bytes: the client {} does not support store", quoted(.0))]
    Records(String),
    /// The records, of so many MiB, cannot fit into the machines.
    #[error(
        "could not preload {0} MiB: the machines cannot hold that; lower preload or value_bytes, or raise data_disk_mib"
    )]
    PreloadSize(u64),
    /// The workload cannot be checked for this level.
    #[error("could not check {kind} for {consistency}: it supports only {}; set consistency or --consistency", listed(.kind.levels()))]
    Consistency {
        /// The workload.
        kind: DataModel,
        /// The requested level.
        consistency: Level,
    },
    /// The workload has no plain reads that could be local.
    #[error(
        "could not use reads = \"local\" for {0}: the kind must be register, kv, set, counter or bank"
    )]
    Reads(DataModel),
    /// The schedule names a machine that faults cannot hit.
    #[error("could not use the schedule: it names {}, and the topology has no such machine", quoted(.0))]
    Machine(String),
    /// None of the servers is a machine of the topology.
    #[error("could not find any of the workload's servers: {}", listed(.0))]
    Servers(Vec<String>),
    /// The number of clients is out of range.
    #[error("could not run a workload of {0} clients: it must be 1 to 100")]
    Clients(u16),
    /// A fault kind that was requested by name cannot happen.
    #[error("could not inject the fault {}: {}", .0.kind, .0.reason)]
    Impossible(OmittedFault),
    /// No kind is left, or an operator fault is not declared or does not fit the workload.
    #[error("could not use the faults: {0}")]
    Faults(String),
    /// A test command is invalid, or a setting does not fit the kind of workload.
    #[error("could not use the test commands: {0}")]
    Commands(String),
}

/// A workload that can be run.
#[derive(Clone, Debug)]
pub struct Spec {
    /// With the request applied.
    pub(crate) section: WorkloadSection,
    /// With the request applied, and without the kinds that the topology rules out.
    pub(crate) faults: FaultSection,
    pub(crate) request: Request,
    pub(crate) clients: u16,
    pub(crate) left_out: Vec<OmittedFault>,
    /// The servers, sorted.
    pub(crate) machines: Vec<String>,
    /// The machines, with the kinds that the topology allows for each.
    pub(crate) sites: Sites,
    pub(crate) has_root_disk: bool,
    topology: Topology,
    /// Loaded at its first use, since it may be a user's code. All episodes then have the same.
    loaded_model: Arc<OnceLock<Result<Arc<Model>, String>>>,
}

impl Spec {
    /// Applies a request to the workload of a topology.
    ///
    /// # Errors
    ///
    /// If the resulting workload is invalid, or does not fit the topology.
    pub fn new(topology: &Topology, request: Request) -> Result<Spec, SpecError> {
        Spec::build(topology, request, None)
    }

    /// Returns the same workload with its client's response to `faults`.
    pub(crate) fn with_declared(&self, declared: serde_json::Value) -> Result<Spec, SpecError> {
        self.rebuild(&self.topology, Some(declared))
    }

    fn rebuild(
        &self,
        topology: &Topology,
        declared: Option<serde_json::Value>,
    ) -> Result<Spec, SpecError> {
        Ok(Spec {
            loaded_model: self.loaded_model.clone(),
            ..Spec::build(topology, self.request.clone(), declared)?
        })
    }

    fn build(
        topology: &Topology,
        request: Request,
        declared: Option<serde_json::Value>,
    ) -> Result<Spec, SpecError> {
        let section = topology.workload.as_ref().ok_or(SpecError::NoWorkload)?;
        let mut faults = topology.faults.clone();
        if let Some(choice) = &request.faults {
            faults.kinds = choice
                .applied_to(&faults.kinds)
                .map_err(|error| SpecError::Faults(error.to_string()))?;
        }
        let mut section = WorkloadSection {
            time: request.time.unwrap_or(section.time),
            clients: request.clients.or(section.clients),

            ..section.clone()
        };
        let mut machines = Vec::from_iter(
            servers(topology, &section)
                .iter()
                .map(|machine| machine.name.clone()),
        );
        machines.sort();
        if machines.is_empty() && !section.servers.is_empty() {
            return Err(SpecError::Servers(section.servers));
        }

        let mut clients = section.clients_among(machines.len());
        if !(1..=100).contains(&clients) {
            return Err(SpecError::Clients(clients));
        }
        match (&mut section.driver, request.kind) {
            (Driver::Clients(own), None | Some(WorkloadKind::Model(_))) => {
                let kind = request.kind.and_then(WorkloadKind::model);
                own.set_kind(kind.unwrap_or(own.kind))
                    .map_err(SpecError::Model)?;
                client::complete(own, &request)?;
                client::check_preload(own, topology)?;
            }
            (Driver::Commands(named), None | Some(WorkloadKind::Commands)) => {
                commands::check_names(named)?;
                commands::narrow_default(&mut faults.kinds);
            }
            (_, Some(kind)) => {
                return Err(SpecError::Commands(format!(
                    "the topology's workload cannot become {kind}; set its kind, or use --workload"
                )));
            }
        }
        let plan = section.client().map(|own| &own.client);
        if let Some(kinds) = request.source.saved_kinds() {
            faults.kinds = kinds;
        } else if matches!(plan, Some(ClientPlan::Program(_)))
            && let Some(why) = faults.misspelt_subtraction(&topology.faults.kinds)
        {
            return Err(SpecError::Faults(why));
        }
        add_declarations(&mut faults, plan, declared)?;
        for choice in faults.only.values_mut().chain([&mut faults.kinds]) {
            let operations = faults.declared.operations.keys();
            operations.for_each(|name| choice.prefer(*name));
        }
        let (sites, left_out) = choose_kinds(&mut faults, &section, topology, &request.source)?;
        if matches!(request.source, Source::Replay { .. }) {
            // Shrinking must leave one client that does not use a spare.
            let spares = machines
                .iter()
                .take_while(|name| sites.machine(name).is_some_and(|site| site.is_spare));
            clients = clients.max(spares.count() as u16 + 1);
        }
        check_spares(&sites, clients)?;

        let mut targets = topology
            .machines
            .iter()
            .filter(|machine| faults.hits(machine, &section));
        let has_root_disk = targets.any(|machine| has_root_disk(machine, topology));
        Ok(Spec {
            section,
            faults,
            request,
            clients,
            left_out,
            machines,
            sites,
            has_root_disk,
            topology: topology.clone(),
            loaded_model: Arc::default(),
        })
    }

    /// Returns the same workload as if its topology named these servers.
    pub(crate) fn with_servers(&self, servers: Vec<String>) -> Result<Spec, SpecError> {
        let mut topology = self.topology.clone();
        topology.workload = Some(WorkloadSection {
            servers,
            ..self.section.clone()
        });
        self.rebuild(&topology, None)
    }

    /// Protects the files of containers among `holders`, unless `requested` names them.
    pub(crate) fn spare_command_files(&mut self, requested: &Spec, holders: &BTreeSet<String>) {
        for site in self
            .sites
            .0
            .iter_mut()
            .filter(|it| holders.contains(&it.machine))
        {
            site.has_command_files = self.topology.machines.iter().any(|it| {
                it.name == site.machine
                    && it.container.is_some()
                    && !self.faults.names(it, &requested.section)
            });
        }
        self.sites.spare_command_files(&self.faults.kinds.named);
    }

    /// Returns the machines that clients use.
    pub(crate) fn servers<'r>(&self, run: &'r Run) -> Vec<&'r Arc<Machine>> {
        self.machines.iter().map(|name| run.machine(name)).collect()
    }

    /// Returns how the history is checked, if the workload has one.
    pub fn settings(&self) -> Option<Settings> {
        let mut section = self.section.client()?.clone();
        let (level, _) = client::complete(&mut section, &self.request).ok()?;
        Some(Model::of(section.kind).settings(level, section.at_least_once))
    }

    /// Returns a schedule with `faults` in each of `rounds`. If they know no leader, the machines
    /// of a role take turns, so that one turn hits it. Damage and upgrades are not repeated.
    pub fn repeat(&self, faults: &[PlannedFault], rounds: &[Round]) -> Vec<PlannedFault> {
        repeat(faults, rounds, &self.sites)
    }

    /// Returns the time limit of the script or the Rust test that runs the workload.
    pub(crate) fn script_timeout(&self) -> Option<Duration> {
        (self.request.has_script || self.request.is_prepared)
            .then_some(self.topology.script.timeout)
    }

    /// Returns whether edges stay pausable during the set-up. With test commands they always do, so
    /// that one checkpoint serves all kinds.
    pub(crate) fn keeps_edges(&self) -> bool {
        let kinds = &self.faults.kinds.kinds;
        self.section.client().is_none() || kinds.contains(&NemesisKind::ThreadPause)
    }

    /// Returns the number of servers.
    pub fn server_count(&self) -> usize {
        self.machines.len()
    }

    /// Returns why the topology no longer allows a saved fault, which a replay injects anyway.
    pub fn why_forbidden(&self, fault: &PlannedFault) -> Option<String> {
        let kind = fault.action.kind();
        let mut hit = self.sites.0.iter().filter(|site| site.is_hit_by(fault));
        // Operator faults are checked when the client has declared them.
        let site = hit.find(|site| !kind.is_operator_fault() && !site.kinds.contains(&kind))?;
        let spared = format!("the topology spares {} from {kind}", site.name());
        Some(site.omitted.get(&kind).cloned().unwrap_or(spared))
    }

    /// Returns the planner's input for these fault kinds.
    pub(crate) fn shape(&self, sites: &Sites, kinds: &[NemesisKind], starts_slowly: bool) -> Shape {
        Shape {
            sites: sites.clone(),
            kinds: kinds.to_vec(),
            declared: self.faults.declared.clone(),
            every: self.faults.every.min(self.section.time),
            weights: Weights::estimate(starts_slowly),
            has_mild_cpu: self.section.client().is_none()
                && !self.faults.kinds.named.contains(&NemesisKind::Cpu),
        }
    }
}

/// Adds the client's declarations, and refuses names that have none. For a program, that must wait
/// until it has been asked.
fn add_declarations(
    faults: &mut FaultSection,
    client: Option<&ClientPlan>,
    declared: Option<serde_json::Value>,
) -> Result<(), SpecError> {
    let declared = match (client, declared) {
        (_, Some(declared)) => declared,
        (Some(ClientPlan::BuiltIn(name)), None) => clients::declared_faults(name),
        (Some(ClientPlan::Program(_)), None) => return Ok(()),
        (None, None) => serde_json::json!({}),
    };
    let declared: DeclaredFaults = serde_json::from_value(declared).map_err(|error| {
        SpecError::Faults(format!("the client's declaration is not valid: {error}"))
    })?;
    faults.declared.complete_with(declared);
    faults
        .missing_declaration()
        .map_or(Ok(()), |why| Err(SpecError::Faults(why)))
}

fn check_spares(sites: &Sites, clients: u16) -> Result<(), SpecError> {
    let servers = || sites.machines().filter(|site| site.is_server);
    let why = if sites.machines().all(|site| !site.is_spare) {
        return Ok(());
    } else if sites
        .machines()
        .any(|site| site.is_spare && !site.is_server)
    {
        "each spare must be one of the workload's servers"
    } else if servers().filter(|site| !site.is_spare).count() < 2 {
        "at least 2 servers must remain besides the spares"
    } else if servers().take(clients.into()).all(|site| site.is_spare) {
        "all clients would use spares; add clients"
    } else {
        return Ok(());
    };
    Err(SpecError::Faults(why.to_owned()))
}

/// Decides the kinds for each machine. Removes those that can hit none, and returns them.
fn choose_kinds(
    faults: &mut FaultSection,
    section: &WorkloadSection,
    topology: &Topology,
    source: &Source,
) -> Result<(Sites, Vec<OmittedFault>), SpecError> {
    let Source::Replay {
        faults: schedule, ..
    } = source
    else {
        let has = |kind: NemesisKind| faults.kinds.kinds.contains(&kind);
        if has(NemesisKind::Downgrade) && !has(NemesisKind::Upgrade) {
            return Err(SpecError::Faults(
                "downgrade needs the kind upgrade too".to_owned(),
            ));
        }
        let sites = Sites::of(topology, section, faults);
        let left_out = OmittedFault::remove_from(&mut faults.kinds, &sites);
        return Ok((sites, left_out.map_err(SpecError::Impossible)?));
    };
    let mut sites = Sites::of(topology, section, faults);
    for &kind in &faults.kinds.kinds {
        if (kind.is_operator_fault() || kind.damages() && faults.changes_members())
            && let Some(reason) = sites.why_not(kind)
        {
            return Err(SpecError::Impossible(OmittedFault { kind, reason }));
        }
    }
    // Only an exemption rules out any other saved fault, even if it would no longer be drawn.
    for fault in schedule {
        if let Some(name) = sites.exempt_from(fault) {
            let kind = fault.action.kind();
            let reason = format!("{name} is now exempt; an empty list in faults.exempt lifts that");
            return Err(SpecError::Impossible(OmittedFault { kind, reason }));
        }
        for name in &fault.machines {
            let site = sites.0.iter_mut().find(|site| site.machine == *name);
            site.ok_or_else(|| SpecError::Machine(name.clone()))?
                .is_target = true;
        }
    }
    faults
        .kinds
        .kinds
        .retain(|kind| sites.why_not(*kind).is_none());
    Ok((sites, Vec::new()))
}

/// Returns the machines that clients use.
fn servers<'t>(topology: &'t Topology, section: &WorkloadSection) -> Vec<&'t MachineConfig> {
    topology
        .machines
        .iter()
        .filter(|machine| section.is_server(machine))
        .collect()
}

#[cfg(test)]
pub(crate) mod tests;
