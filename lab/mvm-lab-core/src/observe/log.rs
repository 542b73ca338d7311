//! Keeps the incidents of a run's current phase, and turns them into evidence.

use std::collections::BTreeMap;

use mvm_topology::Container;
use mvm_verdict::{Code, Context, Evidence, Level, Policy, Scope, Verdict, decide};

use super::{
    boot::ENTRIES_MAX,
    incident::{Incident, IncidentKind, remarks},
};

/// The part of a test that is in control of the machines.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    Script,
    /// A workload's set-up. Only trouble of machines counts, as a unit may be restarted until its
    /// peers are up.
    Setup,
    Clients,
    Commands,
    /// The default test of containers, which does nothing but start them.
    Containers,
}

#[derive(Default)]
pub(super) struct IncidentLog {
    pub(super) policy: Policy,
    pub(super) phase: Phase,
    pub(super) incidents: Vec<Incident>,
    /// Whether the test's steps have failed.
    pub(super) has_failed: bool,
    /// A doubt for the crashes on each machine that has refused an allocation.
    pub(super) refusals: BTreeMap<String, Evidence>,
    /// The evidence of earlier phases.
    earlier: Vec<Evidence>,
}

impl IncidentLog {
    /// Begins a phase, which takes over the incidents that `is_kept` selects.
    pub(super) fn enter(&mut self, phase: Phase, is_kept: impl Fn(&Incident) -> bool) {
        let kept = self.incidents.extract_if(.., |it| is_kept(it)).collect();
        self.earlier = self.evidence();
        (self.phase, self.incidents) = (phase, kept);
    }

    pub(super) fn add(&mut self, mut new: Incident) {
        // All that follows trouble may be its consequence.
        if self.trouble().is_some() {
            return;
        }
        new.fails = self.verdict(&new) == Verdict::Failed;
        if new.kind == IncidentKind::Crash {
            // An expected crash must not hide other panics.
            let is_shown = |panic: &String| new.lines.iter().any(|line| line.ends_with(panic));
            self.incidents.retain(|old| {
                let is_replaced = new.fails || old.lines.iter().any(is_shown);
                old.kind != IncidentKind::Panic || old.machine != new.machine || !is_replaced
            });
        }
        // The kernel's messages have process ids and addresses.
        let is_same = |old: &&mut Incident| {
            (&old.machine, &old.service, old.kind) == (&new.machine, &new.service, new.kind)
                && old.fails == new.fails
                && (old.status == new.status || new.kind.remedy().is_some())
        };
        if let Some(old) = self.incidents.iter_mut().find(is_same) {
            old.count += 1;
            return;
        }
        let is_similar = |old: &&Incident| (old.kind, old.fails) == (new.kind, new.fails);
        if self.incidents.iter().filter(is_similar).count() < ENTRIES_MAX {
            self.incidents.push(new);
        }
    }

    /// Returns whether an incident makes the rest of the phase meaningless.
    pub(super) fn is_trouble(&self, incident: &Incident) -> bool {
        incident.kind.remedy().is_some() && self.verdict(incident) == Verdict::Unknown
    }

    pub(super) fn trouble(&self) -> Option<Evidence> {
        let last = self.incidents.last().filter(|last| self.is_trouble(last))?;
        Some(self.describe(last))
    }

    /// Returns the level of the exits of a service, or of a whole machine.
    pub(super) fn exit_level(&self, machine: &str, service: Option<&str>) -> Level {
        self.policy
            .level(&self.locate(Code::Exit, machine, service))
    }

    pub(super) fn evidence(&self) -> Vec<Evidence> {
        let counts = |it: &&Incident| self.phase != Phase::Setup || it.kind.remedy().is_some();
        let current = self
            .incidents
            .iter()
            .filter(counts)
            .map(|it| self.describe(it));
        self.earlier.iter().cloned().chain(current).collect()
    }

    fn verdict(&self, incident: &Incident) -> Verdict {
        decide(&[self.identify(incident)], &self.policy, Scope::Whole).verdict()
    }

    fn describe(&self, incident: &Incident) -> Evidence {
        let mut evidence = self.identify(incident);
        let is_listed = evidence.code != Code::Crash && !incident.fails;
        let listed = remarks(std::slice::from_ref(incident))
            .pop()
            .filter(|_| is_listed);
        evidence.message = match (listed, incident.kind.remedy()) {
            _ if incident.fails => incident.explanation().join("\n"),
            (Some(listed), _) => listed,
            (None, Some(remedy)) => format!("{incident}; {remedy}"),
            (None, None) if incident.count > 1 => {
                format!("{incident}, {} times in all", incident.count)
            }
            (None, None) => incident.to_string(),
        };
        let refusal = self.refusals.get(&incident.machine);
        evidence
            .with_details(incident.lines.iter().filter(|_| !incident.fails).cloned())
            .with_doubts(refusal.filter(|_| self.phase == Phase::Containers).cloned())
    }

    /// Returns the evidence without its words.
    fn identify(&self, incident: &Incident) -> Evidence {
        let subject = incident.subject.as_deref().or(incident.service.as_deref());
        let is_denied = || self.exit_level(&incident.machine, subject) == Level::Deny;
        let code = match incident.kind {
            IncidentKind::Crash if incident.is_excused => Code::ExpectedCrash,
            IncidentKind::Crash => Code::Crash,
            IncidentKind::Exit if incident.is_excused && is_denied() => Code::Note,
            IncidentKind::Exit => Code::Exit,
            IncidentKind::Panic => Code::Panic,
            IncidentKind::ForbiddenLog => Code::ForbiddenLog,
            IncidentKind::OutOfMemory => Code::OutOfMemory,
            IncidentKind::Kernel => Code::KernelCrash,
            // A script may kill QEMU, and handle the error.
            IncidentKind::Machine if self.phase == Phase::Script && !self.has_failed => Code::Note,
            IncidentKind::Machine => Code::MachineLost,
        };
        // The kernel's report of the same shortage names no service.
        let subject = subject.filter(|_| code != Code::OutOfMemory);
        let why = "the lab was tracing file calls there (`aim = false` in [faults] rules that out)";
        let doubt = || Evidence::new(Code::Traced, why);
        self.locate(code, &incident.machine, subject)
            .at(incident.at_ms)
            .with_doubts(incident.is_traced.then(|| doubt().on(&incident.machine)))
    }

    fn locate(&self, code: Code, machine: &str, service: Option<&str>) -> Evidence {
        let mut evidence = Evidence::new(code, "").on(machine);
        // All containers have a service of one name, so the machine is the better name.
        let is_named = self
            .policy
            .rules
            .iter()
            .any(|it| it.code == code && it.name.as_deref() == service);
        evidence.subject = service
            .filter(|name| is_named || *name != Container::SERVICE)
            .map(str::to_owned);
        if self.phase == Phase::Script {
            evidence.context = Context::Script;
        }
        evidence
    }
}
