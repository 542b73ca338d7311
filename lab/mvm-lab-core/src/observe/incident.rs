//! Incidents: services and machines that end by themselves, and forbidden log lines.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use mvm_text::{counted, listed};
use serde::{Deserialize, Serialize};

use crate::event::milliseconds;

/// Something that happened in a machine, and that no fault explains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// The machine.
    pub machine: String,
    /// The service or unit, unless it concerns the whole machine.
    pub service: Option<String>,
    /// When the host first learned of it, on the run's clock.
    pub at_ms: u64,
    /// The kind.
    pub kind: IncidentKind,
    /// The exit status, the forbidden pattern, or the message of the kernel or QEMU.
    pub status: String,
    /// Whether the policy makes it a failure.
    pub fails: bool,
    /// The number of times that it happened.
    pub count: u64,
    /// The last lines before it first happened.
    pub lines: Vec<String>,
    /// The name by which rules select it, if that is not `service`.
    #[serde(skip)]
    pub(super) subject: Option<String>,
    /// Whether the test expects it, whatever the rules for its kind say.
    #[serde(skip)]
    pub(super) is_excused: bool,
    /// Whether it is a crash only if its service does not start later.
    #[serde(skip)]
    pub(super) is_provisional: bool,
    /// Whether a tracer may have caused it.
    #[serde(skip)]
    pub(super) is_traced: bool,
}

/// The kind of an [`Incident`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum IncidentKind {
    /// A service ended by a crash signal or a panic.
    Crash,
    /// A service ended with another error, or a guest powered off.
    Exit,
    /// A service logged a panic, as of one thread or child, and did not crash.
    Panic,
    /// A line matched a pattern of `forbidden_logs`.
    ForbiddenLog,
    /// A process or the guest ran out of memory.
    OutOfMemory,
    /// The guest's kernel had an oops or a panic.
    Kernel,
    /// QEMU died, or stopped the guest.
    Machine,
}

impl IncidentKind {
    /// Returns the remedy for trouble of the machine, and `None` for the others.
    pub(crate) const fn remedy(self) -> Option<&'static str> {
        match self {
            Self::Crash | Self::Exit | Self::Panic | Self::ForbiddenLog => None,
            Self::OutOfMemory => Some(
                "raise memory_mib of this machine (or use --memory-mib), or adjust the memory limits of its servers",
            ),
            Self::Kernel => Some(
                "its console log has the details; if it happens again, use another guest kernel",
            ),
            Self::Machine => {
                Some("check the host's memory and kernel log; if KVM fails, use --accelerator tcg")
            }
        }
    }
}

impl Incident {
    /// Creates an incident of a whole machine.
    pub(super) fn new(at: Duration, machine: &str, kind: IncidentKind, status: &str) -> Incident {
        Incident {
            machine: machine.to_owned(),
            service: None,
            at_ms: milliseconds(at),
            kind,
            status: status.to_owned(),
            fails: false,
            count: 1,
            lines: Vec::new(),
            subject: None,
            is_excused: false,
            is_provisional: false,
            is_traced: false,
        }
    }

    /// Returns the description with the last lines, and the remedy if there is one.
    pub fn explanation(&self) -> Vec<String> {
        let program = self
            .service
            .as_deref()
            .and_then(|it| it.strip_prefix("process "));
        let ending = match self.kind {
            _ if self.lines.is_empty() => "",
            IncidentKind::ForbiddenLog => ":",
            _ if program.is_some_and(|it| !self.lines[0].starts_with(it)) => {
                "; the last lines of a service there, which may be unrelated:"
            }
            _ => "; its last lines:",
        };
        let mut lines = vec![format!("{self}{ending}")];
        lines.extend(self.lines.iter().map(|line| format!("  {line}")));
        lines.extend(self.kind.remedy().map(str::to_owned));
        lines
    }
}

impl fmt::Display for Incident {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(service) = &self.service {
            write!(out, "{service} on ")?;
        }
        let what = match self.kind {
            IncidentKind::Crash => "crashed",
            IncidentKind::Exit => "exited by itself",
            IncidentKind::ForbiddenLog => "logged a line that matches forbidden_logs",
            IncidentKind::Panic => "logged a panic",
            IncidentKind::OutOfMemory => "ran out of memory",
            IncidentKind::Kernel => "had an oops or a panic of its kernel",
            IncidentKind::Machine => "was lost",
        };
        let seconds = self.at_ms as f64 / 1000.0;
        write!(
            out,
            "{} {what} at {seconds:.1} s ({})",
            self.machine, self.status
        )
    }
}

/// Describes the exits, crashes and panics that fail no run, in one remark for each service.
pub fn remarks(incidents: &[Incident]) -> Vec<String> {
    let mut by_service = BTreeMap::<_, Vec<_>>::new();
    for exit in incidents {
        let is_panic = exit.kind == IncidentKind::Panic;
        if is_panic || matches!(exit.kind, IncidentKind::Exit | IncidentKind::Crash) && !exit.fails
        {
            by_service
                .entry((&exit.service, is_panic))
                .or_default()
                .push(exit);
        }
    }
    let remarks = by_service.into_iter().map(|((service, is_panic), exits)| {
        let service = service.as_deref().unwrap_or("the guest");
        let machines = listed(BTreeSet::from_iter(exits.iter().map(|exit| &exit.machine)));
        let statuses = listed(BTreeSet::from_iter(exits.iter().map(|exit| &exit.status)));
        let count = exits
            .iter()
            .map(|exit| exit.count)
            .fold(0, u64::saturating_add);
        let times = counted(count, "time", "times");
        if is_panic {
            return format!("{service} on {machines} logged a panic {times} (forbidden_logs makes that a failure)");
        }
        format!("{service} on {machines} exited by itself {times} ({statuses})")
    });
    remarks.collect()
}
