//! What is run: the topology's sections, and what a command line or a script says instead.

use std::{ffi::OsString, path::PathBuf, time::Duration};

use mvm_lab::topology::{
    ClientPlan, FaultKind, FaultPlan, MachineConfig, Reads, Topology, WorkloadKind, WorkloadPlan,
};
use mvm_text::{listed, quoted};

use crate::{clients, judge, schedule::Fault};

/// What is asked for beside the topology. What is not given is as the topology says.
#[derive(Clone, Debug, Default)]
pub struct Order {
    /// The test's path, by which a run is repeated.
    pub test: String,
    /// The program whose command `client` runs the clients that come with it.
    pub program: PathBuf,
    /// What the system is used as.
    pub kind: Option<WorkloadKind>,
    /// From which kinds faults are drawn.
    pub faults: Option<Vec<FaultKind>>,
    /// For how long faults are made.
    pub time: Option<Duration>,
    /// How many clients there are.
    pub clients: Option<u16>,
    /// The faults themselves, instead of drawn ones.
    pub schedule: Option<Vec<Fault>>,
    /// Whether the run goes on when a promise was broken.
    pub keep_going: bool,
}

/// Why a workload cannot be run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The topology has none.
    #[error(
        "could not find a workload: the topology needs a section [workload], with kind, client and port"
    )]
    NoWorkload,
    /// There is no such client.
    #[error(
        "could not find the client {}: there are {}; a client of your own is a program = [...]",
        quoted(.name),
        known.join(", ")
    )]
    Client {
        /// What was asked for.
        name: String,
        /// What there is.
        known: Vec<&'static str>,
    },
    /// The client does not know this kind.
    #[error(
        "could not use the client {} for {kind}: it supports {}",
        quoted(.name),
        listed(.known.iter())
    )]
    Kind {
        /// The client.
        name: String,
        /// What was asked for.
        kind: WorkloadKind,
        /// What it knows.
        known: &'static [WorkloadKind],
    },
    /// The promise is too weak to be checked.
    #[error(
        "could not check {0} for this consistency: append and set take every level, bank all but read-committed, the others only linearizable"
    )]
    Consistency(WorkloadKind),
    /// The kind has no operation that only reads.
    #[error("could not use reads = \"local\" for {0}: the kind must be register, set or bank")]
    Reads(WorkloadKind),
    /// The topology has changed since the faults were saved.
    #[error(
        "could not use the schedule: it names {}, and the topology has no such machine",
        quoted(.name)
    )]
    Machine {
        /// What the schedule says.
        name: String,
    },
    /// Nobody would ask anything.
    #[error("could not run a workload of {0} clients: it must be 1 to 100")]
    Clients(u16),
}

/// What is run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The section `workload`, with what was said instead.
    pub workload: WorkloadPlan,
    /// The section `faults`, with what was said instead.
    pub faults: FaultPlan,
    /// The faults themselves, instead of drawn ones.
    pub schedule: Option<Vec<Fault>>,
    /// The test's path.
    pub test: String,
    /// Whether the run goes on when a promise was broken.
    pub keep_going: bool,
    /// The client's program and its arguments.
    pub(crate) command: Vec<OsString>,
    /// A machine without a disk, if there is one. When it is killed, it forgets everything, which no system can help.
    pub(crate) forgetful: Option<String>,
}

impl Plan {
    /// Puts the topology and an order together.
    ///
    /// # Errors
    ///
    /// If they ask for what cannot be.
    pub fn new(topology: &Topology, order: &Order) -> Result<Plan, PlanError> {
        let mut workload = topology.workload.clone().ok_or(PlanError::NoWorkload)?;
        let mut faults = topology.faults.clone();
        workload.kind = order.kind.unwrap_or(workload.kind);
        workload.time = order.time.unwrap_or(workload.time);
        workload.clients = order.clients.unwrap_or(workload.clients);
        if let Some(kinds) = &order.faults {
            faults.kinds.clone_from(kinds);
        }
        if let Some(schedule) = &order.schedule {
            faults.kinds = schedule.iter().map(|fault| fault.act.kind()).collect();
            let is_known = |name: &&String| topology.machines.iter().any(|one| one.name == **name);
            let mut names = schedule.iter().flat_map(|fault| &fault.machines);
            if let Some(name) = names.find(|name| !is_known(name)) {
                let name = name.clone();
                return Err(PlanError::Machine { name });
            }
        }
        if !(1..=100).contains(&workload.clients) {
            return Err(PlanError::Clients(workload.clients));
        }
        let options = judge::options(&workload);
        if options.consistency > options.model.weakest() {
            return Err(PlanError::Consistency(workload.kind));
        }
        let has_reads = matches!(
            workload.kind,
            WorkloadKind::Register | WorkloadKind::Set | WorkloadKind::Bank
        );
        if workload.reads == Reads::Local && !has_reads {
            return Err(PlanError::Reads(workload.kind));
        }
        let command = match &workload.client {
            ClientPlan::Program(program) => program.iter().map(OsString::from).collect(),
            ClientPlan::BuiltIn(name) => {
                let known = clients::kinds(name).ok_or_else(|| PlanError::Client {
                    name: name.clone(),
                    known: clients::NAMES.to_vec(),
                })?;
                if !known.contains(&workload.kind) {
                    return Err(PlanError::Kind {
                        name: name.clone(),
                        kind: workload.kind,
                        known,
                    });
                }
                workload.at_least_once |= clients::may_deliver_again(name);
                vec![order.program.clone().into(), "client".into(), name.into()]
            }
        };
        let mut machines = topology.machines.iter();
        let forgetful = machines.find(|machine| !has_disk(machine, topology));
        Ok(Plan {
            workload,
            faults,
            schedule: order.schedule.clone(),
            test: order.test.clone(),
            keep_going: order.keep_going,
            command,
            forgetful: forgetful.map(|machine| machine.name.clone()),
        })
    }

    /// The kinds that faults are drawn from: without those that are no fair test of these machines.
    pub(crate) fn fair_kinds(&self) -> Vec<FaultKind> {
        let kills = |kind: &FaultKind| matches!(kind, FaultKind::Crash | FaultKind::Power);
        let mut kinds = self.faults.kinds.clone();
        kinds.retain(|kind| self.forgetful.is_none() || !kills(kind));
        kinds
    }
}

fn has_disk(machine: &MachineConfig, topology: &Topology) -> bool {
    let image = machine.image.unwrap_or(topology.image.kind);
    image.has_root_disk() || machine.data_disk || !machine.disks_mib.is_empty()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::schedule::{Act, Target};

    fn plan(text: &str, order: &Order) -> Result<Plan, String> {
        let text = format!("[machines.n1]\n{text}");
        let topology = Topology::parse(&text, Path::new("topology.toml")).unwrap();
        Plan::new(&topology, order).map_err(|error| error.to_string())
    }

    #[test]
    fn an_order_wins_over_the_topology() {
        let text = "[workload]\nkind = \"register\"\nclient = \"etcd\"\nport = 2379\n";
        let order = Order {
            kind: Some(WorkloadKind::Append),
            faults: Some(vec![FaultKind::Crash]),
            clients: Some(3),
            program: "mvm-ci".into(),
            ..Order::default()
        };
        let plan = plan(text, &order).unwrap();
        assert_eq!(plan.workload.kind, WorkloadKind::Append);
        assert_eq!(plan.workload.clients, 3);
        assert_eq!(plan.faults.kinds, [FaultKind::Crash]);
        assert_eq!(plan.command, ["mvm-ci", "client", "etcd"]);
    }

    #[test]
    fn only_machines_with_disks_are_killed() {
        let text = "[workload]\nkind = \"register\"\nclient = \"etcd\"\nport = 2379\n";
        let order = Order {
            faults: Some(vec![FaultKind::Crash, FaultKind::Pause, FaultKind::Power]),
            ..Order::default()
        };
        let without = plan(text, &order).unwrap();
        assert_eq!(without.forgetful.as_deref(), Some("n1"));
        assert_eq!(without.fair_kinds(), [FaultKind::Pause]);
        for disk in ["data_disk = true", "image = \"debian\""] {
            let with = plan(&format!("{disk}\n{text}"), &order).unwrap();
            assert_eq!(with.fair_kinds(), with.faults.kinds, "{disk}");
        }
    }

    #[test]
    fn jobs_of_mvm_ci_may_come_twice() {
        let text = "[workload]\nkind = \"queue\"\nport = 3020\n";
        let of = |client: &str| plan(&format!("{text}{client}"), &Order::default()).unwrap();
        assert!(of("client = \"queue\"\n").workload.at_least_once);
        assert!(!of("client = \"redis\"\n").workload.at_least_once);
    }

    #[test]
    fn a_schedule_of_other_machines_is_refused() {
        let text = "[workload]\nkind = \"register\"\nclient = \"etcd\"\nport = 2379\n";
        let of = |machine: &str| Order {
            schedule: Some(vec![Fault {
                at_ms: 0,
                lasts_ms: 1000,
                act: Act::Crash,
                target: Target::One,
                machines: vec![machine.to_owned()],
            }]),
            ..Order::default()
        };
        assert_eq!(
            plan(text, &of("n1")).unwrap().faults.kinds,
            [FaultKind::Crash]
        );
        let error = plan(text, &of("n9")).unwrap_err();
        assert!(error.contains("it names \"n9\""), "{error}");
    }

    #[test]
    fn what_cannot_be_is_told() {
        let of =
            |kind: &str, more: &str| format!("[workload]\nkind = \"{kind}\"\nport = 1\n{more}");
        for (text, why) in [
            (String::new(), "needs a section [workload]"),
            (
                of("register", "client = \"etdc\"\n"),
                "there are etcd, redis",
            ),
            (
                of("queue", "client = \"etcd\"\n"),
                "could not use the client \"etcd\" for queue: it supports register, set, append, bank, lock",
            ),
            (
                of(
                    "lock",
                    "program = [\"a\"]\nconsistency = \"serializable\"\n",
                ),
                "could not check lock for this consistency",
            ),
            (
                of("append", "client = \"etcd\"\nreads = \"local\"\n"),
                "the kind must be register, set or bank",
            ),
        ] {
            let error = plan(&text, &Order::default()).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
