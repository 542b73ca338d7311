//! Tracks which services of a machine are still starting.
//!
//! Many programs end with an exception or a panic if they start before a service that they need,
//! and rely on being restarted. That is an ordinary exit.

use std::{collections::BTreeMap, time::Duration};

use super::{
    boot::{ENTRIES_MAX, Stage, stem},
    incident::Incident,
    output::is_panic,
};

/// A service without a port counts as starting for the first time, and as connecting for the
/// second. An emulated JVM may need a minute to make its first connection.
const PORTLESS_TIMES: [Duration; 2] = [Duration::from_secs(15), Duration::from_secs(120)];
/// A service may listen before it connects to others. The second time is for a unit, whose end
/// may reach the journal when its successor listens already.
const CONNECTING_TIMES: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(30)];
/// Words for a peer that does not serve yet, in lower case.
const ABSENT_PEER: [&str; 20] = [
    "connect",
    "econn",
    "refused",
    "dial ",
    "timed out",
    "timedout",
    "timeout",
    "deadline",
    "no such host",
    "lookup",
    "resolve",
    "no route",
    "reach",
    "unavailable",
    "not available",
    "not ready",
    "starting up",
    "is loading",
    "no leader",
    "broken pipe",
];
/// Words for a bug or for bad data, which no peer explains.
const DEFECT: [&str; 9] = [
    "runtime error",
    "assertion",
    "out of bounds",
    "out of range",
    "overflow",
    "unreachable code",
    "panic: unreachable",
    "corrupt",
    "checksum",
];

#[derive(Default)]
pub(super) struct Startups {
    /// When the machine last started during the workload.
    booted: Option<Duration>,
    services: BTreeMap<String, Startup>,
}

#[derive(Default)]
struct Startup {
    port: Option<u16>,
    restarted: Option<Duration>,
    listening: Option<Duration>,
    /// The time from a restart to its latest end with an error.
    failed_life: Option<Duration>,
    /// The crash that its ends amount to if it never listens again.
    crash: Option<Incident>,
}

impl Startups {
    pub(super) fn set_port(&mut self, service: &str, port: Option<u16>) {
        if let Some(startup) = self.entry(service) {
            startup.port = port;
        }
    }

    pub(super) fn note_boot(&mut self, now: Duration) {
        self.booted = Some(now);
        for startup in self.services.values_mut() {
            (startup.restarted, startup.listening) = (Some(now), None);
        }
    }

    pub(super) fn note_restart(&mut self, now: Duration, service: &str) {
        if let Some(startup) = self.entry(service) {
            (startup.restarted, startup.listening) = (Some(now), None);
        }
    }

    pub(super) fn note_failure(&mut self, now: Duration, service: &str) {
        if let Some(startup) = self.entry(service) {
            startup.failed_life = startup.restarted.map(|at| now.saturating_sub(at));
        }
    }

    pub(super) fn failed_life(&self, service: &str) -> Option<Duration> {
        self.services.get(stem(service))?.failed_life
    }

    pub(super) fn restarted(&self, service: &str) -> Option<Duration> {
        let own = self.services.get(stem(service));
        own.map_or(self.booted, |own| own.restarted)
    }

    pub(super) fn awaits_port(&self) -> bool {
        let mut all = self.services.values();
        all.any(|it| it.port.is_some() && it.restarted.is_some() && it.listening.is_none())
    }

    /// Takes the ports that were open at some time after `asked`.
    pub(super) fn note_ports(&mut self, asked: Duration, open: &[u16]) {
        for startup in self.services.values_mut() {
            if startup.restarted < Some(asked) && startup.port.is_some_and(|it| open.contains(&it))
            {
                startup.listening.get_or_insert(asked);
                startup.crash = None;
            }
        }
    }

    pub(super) fn stage(&self, now: Duration, service: &str) -> Stage {
        let own = self.services.get(stem(service));
        let Some(restarted) = self.restarted(service) else {
            return Stage::Running;
        };
        let connecting = CONNECTING_TIMES[usize::from(service != stem(service))];
        match own.and_then(|own| own.port.map(|_| own.listening)) {
            Some(None) => Stage::Starting,
            Some(Some(since)) if now < since + connecting => Stage::Connecting,
            None if now < restarted + PORTLESS_TIMES[0] => Stage::Starting,
            None if now < restarted + PORTLESS_TIMES[1] => Stage::Connecting,
            _ => Stage::Running,
        }
    }

    /// Keeps a crash until its service listens.
    pub(super) fn hold(&mut self, service: &str, crash: Incident) {
        let own = self
            .entry(service)
            .filter(|it| it.port.is_some() && it.listening.is_none());
        if let Some(own) = own {
            let first = own.crash.get_or_insert(Incident { count: 0, ..crash });
            first.count += 1;
            first.is_traced &= crash.is_traced;
        }
    }

    /// Counts all services as up, and returns the crashes of those that ended at every start.
    pub(super) fn reset(&mut self) -> Vec<Incident> {
        self.booted = None;
        let crashes = self.services.values_mut().filter_map(|startup| {
            (startup.restarted, startup.failed_life) = (None, None);
            startup.crash.take().filter(|crash| crash.count > 1)
        });
        crashes.collect()
    }

    fn entry(&mut self, service: &str) -> Option<&mut Startup> {
        if self.services.len() < ENTRIES_MAX {
            let new = Startup {
                restarted: self.booted,
                ..Startup::default()
            };
            self.services.entry(stem(service).to_owned()).or_insert(new);
        }
        self.services.get_mut(stem(service))
    }
}

/// Returns whether a panic or an exception is about a peer that does not serve.
pub(super) fn blames_peer(lines: &[String]) -> bool {
    mentions(lines, &ABSENT_PEER) && !shows_defect(lines)
}

pub(super) fn shows_defect(lines: &[String]) -> bool {
    mentions(lines, &DEFECT)
}

/// Searches the message of a panic, or else all lines.
fn mentions(lines: &[String], words: &[&str]) -> bool {
    // The journal's lines have a prefix.
    let panic = lines
        .iter()
        .position(|line| is_panic(line) || line.contains("]: panic: "));
    let message = lines
        .iter()
        .skip(panic.unwrap_or(0))
        .take(panic.map_or(usize::MAX, |_| 2));
    // Rust's first line has only the location.
    let message = message.filter(|line| !(line.contains("panicked at ") && line.ends_with(':')));
    message
        .map(|line| line.to_lowercase())
        .any(|line| words.iter().any(|word| line.contains(word)))
}
