//! The features of a run: what it shows that other runs may not. Machines appear by their roles, so
//! the same fault on another follower is nothing new.

use std::{collections::BTreeMap, slice};

use mvm_lab_core::{
    event::{Event, EventDetails, ServiceState},
    fault::{Directions, Fault, FaultId, NetworkFault},
};

/// Something that a run shows at one moment.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Feature {
    /// The property with this name is reached or true.
    Property(String),
    /// A transition happens under these sorted conditions.
    State(Transition, Vec<Condition>),
    /// The control's moment with this random number.
    Random(u64),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Transition {
    Fault,
    NewLeader,
    Restart(Role),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    /// A kind of fault is in force on these machines.
    Fault(String, Vec<Role>),
    /// A service has ended, and has not been started again.
    Down(Role),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Leader,
    /// Any other machine with this role in the topology.
    Member(String),
}

/// Derives abstract states from the events of one run.
#[derive(Default)]
pub(super) struct AbstractState {
    /// The topology's role of each machine.
    roles: BTreeMap<String, String>,
    leader: Option<String>,
    faults: BTreeMap<FaultId, Condition>,
    /// By machine and service, with the machine's role when the service ended.
    down: BTreeMap<(String, String), Role>,
}

impl AbstractState {
    pub(super) fn new(roles: BTreeMap<String, String>) -> AbstractState {
        AbstractState {
            roles,
            ..AbstractState::default()
        }
    }

    pub(super) fn reset(&mut self) {
        *self = AbstractState::new(std::mem::take(&mut self.roles));
    }

    /// Applies an event, and returns the feature that it shows.
    pub(super) fn apply(&mut self, event: &Event, details: &EventDetails) -> Option<Feature> {
        let mut transition = self.transition(event);
        if let Some(begun) = &details.begins {
            let mut roles =
                Vec::from_iter(targets(&begun.fault).iter().map(|name| self.role(name)));
            roles.sort();
            self.faults
                .insert(begun.id, Condition::Fault(kind(&begun.fault), roles));
            transition = Some(Transition::Fault);
        }
        // A fault that happens at an instant ends with the same event, and still counts.
        let feature = transition.map(|transition| {
            let mut conditions = Vec::from_iter(self.faults.values().cloned());
            conditions.extend(self.down.values().cloned().map(Condition::Down));
            conditions.sort();
            Feature::State(transition, conditions)
        });
        self.faults.retain(|id, _| !details.ends.contains(id));
        feature
    }

    fn transition(&mut self, event: &Event) -> Option<Transition> {
        match event {
            Event::Role { machine, role } if role == "leader" => {
                let former = self.leader.replace(machine.clone())?;
                (former != *machine).then_some(Transition::NewLeader)
            }
            Event::CameUp { machine, .. } => Some(Transition::Restart(self.role(machine))),
            Event::Service {
                machine,
                service,
                state,
            } => {
                let key = (machine.clone(), service.clone());
                if *state == ServiceState::Started {
                    return self.down.remove(&key).map(Transition::Restart);
                }
                self.down.insert(key, self.role(machine));
                None
            }
            _ => None,
        }
    }

    fn role(&self, machine: &String) -> Role {
        match self.leader.as_ref() == Some(machine) {
            true => Role::Leader,
            false => Role::Member(self.roles.get(machine).cloned().unwrap_or_default()),
        }
    }
}

/// Returns the name of a fault's variant; for the network, that of the inner one.
fn kind(fault: &Fault) -> String {
    let value = serde_json::to_value(fault).unwrap_or_default();
    let value = value.pointer("/network/fault").unwrap_or(&value);
    let key = || Some(value.as_object()?.keys().next()?.as_str());
    value.as_str().or_else(key).unwrap_or_default().to_owned()
}

/// Returns the machines that a workload's fault singles out.
fn targets(fault: &Fault) -> &[String] {
    use NetworkFault::{Bridge, Delay, Loss, OneWay, Partition, Rate};
    let Fault::Network { fault, .. } = fault else {
        return fault.machines();
    };
    match fault {
        Partition { groups } => groups.first().map(Vec::as_slice).unwrap_or_default(),
        Bridge { machine }
        | OneWay { from: machine, .. }
        | Delay {
            directions: Directions::Of(machine),
            ..
        }
        | Loss {
            directions: Directions::Of(machine),
            ..
        }
        | Rate {
            directions: Directions::Of(machine),
            ..
        } => slice::from_ref(machine),
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use mvm_lab_core::fault::InjectedFault;

    use super::*;

    /// Returns the feature of the last of some steps, such as `lead a, cut b`.
    fn feature(steps: &str) -> Option<Feature> {
        let (mut state, mut feature) = (AbstractState::default(), None);
        for step in steps.split(", ") {
            let (verb, machine) = step.split_once(' ').unwrap();
            let (machine, mut details) = (machine.to_owned(), EventDetails::default());
            let mut event = Event::Note {
                text: String::new(),
            };
            let begin = |fault| {
                Some(InjectedFault {
                    id: FaultId(1),
                    fault,
                })
            };
            let service = |machine, state| Event::Service {
                machine,
                service: "db".into(),
                state,
            };
            match verb {
                "lead" => {
                    event = Event::Role {
                        machine,
                        role: "leader".into(),
                    }
                }
                "cut" => {
                    details.begins = begin(
                        NetworkFault::Partition {
                            groups: vec![vec![machine]],
                        }
                        .into(),
                    )
                }
                "bridge" => details.begins = begin(NetworkFault::Bridge { machine }.into()),
                "heal" => details.ends.push(FaultId(1)),
                "end" => event = service(machine, ServiceState::Ended(String::new())),
                _ => event = service(machine, ServiceState::Started),
            }
            feature = state.apply(&event, &details);
        }
        feature
    }

    #[test]
    fn states_differ_by_kinds_and_roles_but_not_by_names() {
        for (one, other, are_equal) in [
            ("lead a, cut b", "lead b, cut c", true),
            ("lead a, cut b", "lead a, cut a", false),
            ("lead a, cut b", "lead a, bridge b", false),
            ("lead a, cut b", "lead a, end c, cut b", false),
            ("lead a, cut b", "lead a, end c, start c, cut b", true),
            ("lead a, lead b", "lead a, cut a, lead b", false),
            ("lead a, lead b", "lead a, cut a, heal a, lead b", true),
            (
                "lead a, end a, lead b, start a",
                "lead b, end a, start a",
                false,
            ),
        ] {
            assert_eq!(
                feature(one).unwrap() == feature(other).unwrap(),
                are_equal,
                "{other}"
            );
        }
        assert_eq!(feature("lead a, lead a"), None);
    }
}
