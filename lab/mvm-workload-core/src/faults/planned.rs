//! One fault of a schedule, as the planner draws it and as `workload.json` keeps it.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use super::{Action, Aim, FaultLayer, Target};
use crate::load::Load;

/// One fault of a schedule.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PlannedFault {
    /// The start, on the schedule's clock.
    pub at_ms: u64,
    /// The duration.
    pub lasts_ms: u64,
    /// The effect on its machines.
    #[serde(flatten)]
    pub action: Action,
    /// The rule by which the machines were chosen.
    pub target: Target,
    /// The machines that it hits.
    pub machines: Vec<String>,
    /// The service that it hits instead of their main server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// The other side of a cut, unless that is all other machines.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub from: Vec<String>,
    /// The machine that leads when the fault begins. If another one does, the two change places in
    /// `machines`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Whether the schedule's clock stops until other machines have taken over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub until_failover: bool,
    /// The limit of that wait. Without one, it follows the failovers that were seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover_limit_ms: Option<u64>,
    /// Whether the schedule's clock stops at its end until its servers are back, so that other
    /// faults last through their recovery.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub until_restarted: bool,
    /// Whether its burst waits for the running test commands, and none starts until it is over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub between_commands: bool,
    /// Stops the schedule's clock for this share of the time that its first steps took last time,
    /// or until they are done. At 1, it waits for that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_progress: Option<f64>,
    /// Whether a member's server is stopped before its removal.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub while_down: bool,
    /// Repeats the fault during the recovery from it, each time after this share of the time from
    /// the start of the server's process until it listens.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub again: Vec<f64>,
    /// Whether a power loss comes at once, and drops all unflushed writes, if a change is
    /// acknowledged while the disks stall.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub on_acknowledgement: bool,
    /// The load from shortly before its burst to the end of that.
    #[serde(default, skip_serializing_if = "is_normal")]
    pub load: Load,
    /// The file call that it waits for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aim: Option<Aim>,
}

fn is_normal(load: &Load) -> bool {
    *load == Load::Normal
}

/// Converts a duration to the unit of schedules.
pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Removes from a schedule what only clients can do or show. Each wait for a failover becomes
/// `hold` on the schedule's clock.
pub(crate) fn without_clients(schedule: &mut [PlannedFault], hold: Duration) {
    let waiting = schedule.iter().filter(|fault| fault.until_failover);
    let waits_ms = Vec::from_iter(waiting.map(|fault| fault.at_ms));
    let later = |ms: u64| ms + millis(hold) * waits_ms.iter().filter(|at| **at < ms).count() as u64;
    for fault in schedule {
        let end_ms = later(fault.end_ms().max(fault.at_ms + 1));
        fault.at_ms = later(fault.at_ms);
        fault.lasts_ms = end_ms - fault.at_ms;
        (fault.until_failover, fault.on_acknowledgement) = (false, false);
        fault.load = Load::Normal;
    }
}

impl PlannedFault {
    /// Returns a fault that begins and ends at 0, and waits for nothing.
    pub const fn new(action: Action, target: Target, machines: Vec<String>) -> PlannedFault {
        PlannedFault {
            at_ms: 0,
            lasts_ms: 0,
            action,
            target,
            machines,
            service: None,
            from: Vec::new(),
            leader: None,
            until_failover: false,
            failover_limit_ms: None,
            until_restarted: false,
            between_commands: false,
            until_progress: None,
            while_down: false,
            again: Vec::new(),
            on_acknowledgement: false,
            load: Load::Normal,
            aim: None,
        }
    }

    pub(crate) fn hits_leader(&self) -> bool {
        self.leader
            .as_ref()
            .is_some_and(|leader| self.machines.contains(leader))
    }

    /// Returns the end, on the schedule's clock.
    pub const fn end_ms(&self) -> u64 {
        self.at_ms.saturating_add(self.lasts_ms)
    }

    /// Leaves out machines that it did not hit, in a role with `count` machines, so that it
    /// counts as what it was.
    pub(crate) fn narrow(&mut self, missed: &[String], count: usize) {
        let hit = Vec::from_iter(
            self.machines
                .iter()
                .filter(|name| !missed.contains(name))
                .cloned(),
        );
        self.target = match hit.len() {
            // Only some disks or links of a machine were missed.
            0 => return,
            size if size == self.machines.len() => return,
            1 if hit.first() == self.leader.as_ref() => Target::Leader,
            1 => Target::One,
            size if 2 * size > count => Target::Majority,
            _ => Target::Minority,
        };
        self.machines = hit;
    }

    /// Returns whether this fault cannot be injected while `active` is in force.
    pub(crate) fn collides_with(&self, active: &PlannedFault) -> bool {
        let shares_machine = || {
            self.machines
                .iter()
                .any(|name| active.machines.contains(name))
        };
        match active.action.layer() {
            FaultLayer::Cut => self.action.layer() == FaultLayer::Cut,
            FaultLayer::Degradation => false,
            // The guest of a stopped process still works.
            FaultLayer::Outage if active.action == Action::Stop => {
                (self.action.layer() == FaultLayer::Outage || self.action.has_steps())
                    && shares_machine()
            }
            FaultLayer::Outage => self.action.needs_guest() && shares_machine(),
        }
    }
}

/// `n1 (leader): partition until failover, and then for 2.0 s`
impl fmt::Display for PlannedFault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |name: &String| {
            if self.leader.as_ref() == Some(name) {
                format!("{name} (leader)")
            } else {
                name.clone()
            }
        };
        let names = Vec::from_iter(self.machines.iter().map(name)).join(", ");
        write!(out, "{names}: {}", self.action)?;
        if let Some(service) = &self.service {
            write!(out, " {service}")?;
        }
        if !self.from.is_empty() {
            write!(out, " towards {}", self.from.join(", "))?;
        }
        if self.while_down {
            write!(out, " while it is down")?;
        }
        if self.on_acknowledgement {
            write!(out, " or at an acknowledgement")?;
        }
        match self.load {
            Load::Idle => write!(out, " on an idle system")?,
            Load::Saturated => write!(out, " under saturation")?,
            Load::Normal => {}
        }
        if self.until_failover {
            write!(out, " until failover, and then")?;
        }
        write!(out, " for {:.1} s", self.lasts_ms as f64 / 1000.0)?;
        if let Some(hit) = self.aimed_hit() {
            write!(out, " ({hit})")?;
        }
        if self.again.is_empty() {
            Ok(())
        } else {
            write!(out, ", and again during recovery")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_clients_a_fault_is_held_instead_of_awaiting_a_failover() {
        let faults = [(0, 50, false), (10, 20, true), (60, 5, false)];
        let mut schedule = faults.map(|(at_ms, lasts_ms, until_failover)| PlannedFault {
            at_ms,
            lasts_ms,
            until_failover,
            ..PlannedFault::new(Action::Partition, Target::One, Vec::new())
        });
        without_clients(&mut schedule, Duration::from_millis(100));
        assert_eq!(
            schedule.map(|fault| (fault.at_ms, fault.lasts_ms, fault.until_failover)),
            [(0, 150, false), (10, 120, false), (160, 5, false)]
        );
    }
}
