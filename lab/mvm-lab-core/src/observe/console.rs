//! Parses the lines of a console: messages of the kernel, of systemd, and of other processes in the
//! journal.

use mvm_agent::{
    client::ExitStatus,
    fault::{DUMP_BEGINS, DUMP_ENDS},
};

use super::incident::IncidentKind;
use crate::machine::CrashReport;

/// The beginnings of the kernel's messages about a lack of memory.
const OUT_OF_MEMORY: [&str; 3] = [
    "Out of memory",
    "Memory cgroup out of memory",
    "Kernel panic - not syncing: System is deadlocked on memory",
];
/// The beginnings of an oops or a panic. Stalls and hung tasks are not among them, because faults
/// cause those.
const KERNEL_FAILURE: [&str; 8] = [
    "Kernel panic - not syncing",
    "Oops: ",
    "kernel BUG at ",
    "BUG: unable to handle ",
    "BUG: kernel NULL pointer ",
    "general protection fault",
    "invalid opcode: ",
    "divide error: ",
];
/// It also contains the topology's services.
const AGENT_UNIT: &str = "mvm-agent.service";
/// The beginnings of the names of the base image's units. They are not under test, and a hang or a
/// stalled disk makes systemd abort some of them.
const SYSTEM_UNITS: [&str; 16] = [
    "apt-daily",
    "cron.",
    "dbus.",
    "dpkg-db-backup.",
    "e2scrub",
    "fstrim.",
    "getty@",
    "logrotate.",
    "man-db.",
    "modprobe@",
    AGENT_UNIT,
    "mvm-ssh-keys.",
    "serial-getty@",
    "systemd-",
    "user-runtime-dir@",
    "user@",
];

/// The meaning of a console line.
#[derive(Debug)]
pub(super) enum ConsoleLine<'a> {
    KernelTrouble(IncidentKind),
    /// A process of a unit failed. systemd logs this whether or not it restarts the unit.
    UnitExited {
        unit: &'a str,
        status: ExitStatus,
        is_main: bool,
    },
    /// This unit has ended, whether or not systemd has logged the exit.
    UnitStopped(&'a str),
    ProcessCrashed(CrashReport<'a>),
    DumpBegins,
    /// It has the number of the core, if one is saved.
    DumpEnds(Option<u32>),
    /// systemd is about to abort this unit, because it has not responded or has asked for it.
    WatchdogTimeout(&'a str),
    /// The output of this process, such as `etcd[412]`.
    Output(&'a str),
    Other,
}

/// Returns the meaning of a line, and its message without the prefix.
pub(super) fn parse(line: &str) -> (ConsoleLine<'_>, &str) {
    let stamped = || Some(line.strip_prefix('[')?.split_once("] ")?.1);
    let bare = stamped().unwrap_or(line);
    if bare == DUMP_BEGINS {
        return (ConsoleLine::DumpBegins, line);
    } else if let Some(number) = bare.strip_prefix(DUMP_ENDS) {
        return (ConsoleLine::DumpEnds(number.trim().parse().ok()), line);
    } else if let Some(mut report) = CrashReport::parse(bare) {
        report.unit.take_if(|unit| *unit == AGENT_UNIT);
        if !starts_with_any(report.unit.unwrap_or_default(), &SYSTEM_UNITS) {
            return (ConsoleLine::ProcessCrashed(report), line);
        }
    }
    if let Some(message) = line.strip_prefix("kernel: ").or_else(stamped) {
        let meaning = if starts_with_any(message, &OUT_OF_MEMORY) {
            ConsoleLine::KernelTrouble(IncidentKind::OutOfMemory)
        } else if starts_with_any(message, &KERNEL_FAILURE) {
            ConsoleLine::KernelTrouble(IncidentKind::Kernel)
        } else {
            ConsoleLine::Other
        };
        return (meaning, message);
    }
    match line.split_once(": ") {
        Some((process, message)) if process.starts_with("systemd[") => (
            parse_systemd(message).unwrap_or(ConsoleLine::Other),
            message,
        ),
        Some((process, message)) if process.ends_with(']') => {
            (ConsoleLine::Output(process), message)
        }
        _ => (ConsoleLine::Other, line),
    }
}

/// Parses messages such as `a.service: Main process exited, code=killed, status=6/ABRT`.
fn parse_systemd(message: &str) -> Option<ConsoleLine<'_>> {
    let (unit, message) = message.split_once(": ")?;
    if !unit.ends_with(".service") || starts_with_any(unit, &SYSTEM_UNITS) {
        return None;
    }
    if starts_with_any(message, &["Watchdog timeout", "Watchdog request"]) {
        return Some(ConsoleLine::WatchdogTimeout(unit));
    }
    if starts_with_any(
        message,
        &[
            "Deactivated successfully",
            "Failed with result",
            "Scheduled restart job",
        ],
    ) {
        return Some(ConsoleLine::UnitStopped(unit));
    }
    let (process, result) = message.split_once(" process exited, code=")?;
    let (code, status) = result.split_once(", status=")?;
    let number = status.split('/').next()?.parse().ok()?;
    let status = match code {
        "exited" => ExitStatus::Code(number),
        _ => ExitStatus::Signal(number),
    };
    let is_main = process == "Main";
    (!result.ends_with("(success)")).then_some(ConsoleLine::UnitExited {
        unit,
        status,
        is_main,
    })
}

fn starts_with_any(text: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| text.starts_with(prefix))
}
