//! Separates entrypoints that still work after the recovery from hung ones. Their results cannot,
//! because SDKs report only the first pass of an assertion.

use std::{collections::BTreeMap, time::Duration};

use async_recursion::async_recursion as boxed;
use futures_util::future::join_all;
use mvm_clock::{Instant, sleep};
use mvm_lab_core::{machine::Machine, scenario::Run};

use super::harness::serves;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Prints data packets (no retransmissions or TCP probes), connections, bytes that the container's
/// processes wrote, and its processor time. The container's cgroup does not hold this command.
const COUNTERS: &str = r#"PATH=/.mvm/tools:$PATH
own=$([ -d /.mvm/tools ] && cd /sys/fs/cgroup && [ -e cgroup.type ] &&
    echo $PWD/cpu.stat && sed 's|.*|/proc/&/io|' cgroup.procs || true)
cat /proc/net/snmp /proc/net/netstat $own | awk '
    NF == 2 { sum[$1] += $2 }
    { for (i = 2; i <= NF; i++) { sum[above[i]] += $i; above[i] = $i } }
    END { printf "%.0f %.0f %.0f %.0f", sum["TCPOrigDataSent"] + sum["OutDatagrams"],
        sum["CurrEstab"], sum["wchar:"], sum["usage_usec"] }'"#;

#[derive(Clone, Copy, Default)]
struct Sample {
    packets: u64,
    connections: u64,
    written_bytes: u64,
    cpu_us: u64,
    log_bytes: u64,
    last_check: Option<Duration>,
}

impl Sample {
    async fn take(run: &Run, machine: &Machine) -> Option<Sample> {
        let text = String::from_utf8(machine.execute(COUNTERS).await.ok()?.stdout).ok()?;
        let mut numbers = text.split(' ').flat_map(str::parse);
        let services = machine.member().config.services.iter();
        let logs = services.flat_map(|it| machine.service_log(&it.name).metadata());
        Some(Sample {
            packets: numbers.next()?,
            connections: numbers.next()?,
            written_bytes: numbers.next()?,
            // Beside other machines, a program that only computes may be spinning.
            cpu_us: numbers.next()? * u64::from(run.machines().count() == 1),
            log_bytes: logs.map(|log| log.len()).sum(),
            last_check: run.properties().last_check(machine.name()),
        })
    }

    /// An idle runtime may ping each connection every 10 s, and wake its own threads.
    fn shows_work(&self, old: &Sample, seconds: u64) -> bool {
        let pings = self.connections.max(old.connections) * (1 + seconds / 10);
        self.packets > old.packets + pings
            || self.written_bytes > old.written_bytes + 100 * (pings + seconds)
            || self.cpu_us > old.cpu_us + 200_000 * seconds
            || self.log_bytes > old.log_bytes
            || self.last_check > old.last_check
    }
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    Idle,
    Working,
    Finished,
}

/// The state of each machine, and whether it is a server.
#[derive(Default)]
pub(super) struct Activity(BTreeMap<String, (State, bool)>);

impl Activity {
    /// Watches for `least`, and up to `most` while a checker is idle.
    #[boxed]
    pub(super) async fn watch(run: &Run, least: Duration, most: Duration) -> Activity {
        let machines = Vec::from_iter(run.machines());
        // Health checks would count as work.
        let suspensions = Vec::from_iter(machines.iter().map(|it| it.suspend_health_checks()));
        let _suspensions = join_all(suspensions).await;
        let (began, mut activity, mut first) = (Instant::now(), Activity::default(), Vec::new());
        for machine in machines {
            let is_server = serves(machine).await.unwrap_or_default();
            first.push((machine, is_server, Sample::take(run, machine).await));
        }
        sleep(least).await;
        loop {
            let mut rest = Vec::new();
            for (machine, is_server, old) in first {
                let services = &machine.member().config.services;
                let mut is_finished = !services.is_empty();
                for service in services {
                    is_finished &= machine.has_service_succeeded(&service.name).await;
                }
                let new = Sample::take(run, machine).await;
                let seconds = began.elapsed().as_secs() + 1;
                let state = match new.zip(old) {
                    _ if is_finished => State::Finished,
                    Some((new, old)) if new.shows_work(&old, seconds) => State::Working,
                    _ => State::Idle,
                };
                rest.extend((state == State::Idle).then_some((machine, is_server, old.or(new))));
                activity.0.insert(machine.name().into(), (state, is_server));
            }
            let asserting = run.properties().snapshot().asserting;
            if began.elapsed() >= most || activity.idle_checkers(&asserting).is_empty() {
                return activity;
            }
            first = rest;
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The checkers are the machines with assertions that are no servers, or else the servers. Each
    /// that has checked something after the set-up must work or have finished. If none works, the
    /// others must have finished too.
    pub(super) fn idle_checkers<'a>(&self, asserting: &'a BTreeMap<String, bool>) -> Vec<&'a str> {
        let [mut clients, mut servers] = [Vec::new(), Vec::new()];
        for (name, &has_checked) in asserting {
            match self.0.get(name) {
                // It may only have set the system up.
                Some((State::Finished, _)) if !has_checked => {}
                Some(&(state, true)) if state != State::Finished => {
                    servers.push((name, state, has_checked));
                }
                Some(&(state, _)) => clients.push((name, state, has_checked)),
                None => {}
            }
        }
        let mut checkers = if clients.is_empty() { servers } else { clients };
        let has_work = checkers.iter().any(|it| it.1 == State::Working);
        checkers
            .retain(|&(_, state, has_checked)| state == State::Idle && (has_checked || !has_work));
        Vec::from_iter(checkers.into_iter().map(|(name, ..)| name.as_str()))
    }

    /// Returns whether a checker has exited, and no other client with assertions still works.
    pub(super) fn has_quit(&self, asserting: &BTreeMap<String, bool>) -> bool {
        let states = asserting.iter();
        let mut all = states.filter_map(|(name, &has)| Some((*self.0.get(name)?, has)));
        all.clone()
            .all(|((state, is_server), _)| is_server || state != State::Working)
            && all.any(|((state, _), has_checked)| state == State::Finished && has_checked)
    }
}

#[cfg(test)]
mod tests {
    use super::{State::*, *};

    #[test]
    fn keep_alives_and_timers_are_no_work() {
        let samples = [(9, 900, 1), (30, 0, 0), (0, 9000, 0), (0, 0, 15)];
        let seen = samples.map(|(packets, written_bytes, cpu_seconds)| {
            let mut new = Sample::default();
            (new.packets, new.written_bytes) = (packets, written_bytes);
            (new.connections, new.cpu_us) = (3, cpu_seconds * 1_000_000);
            new.shows_work(&Sample::default(), 30)
        });
        assert_eq!(seen, [false, true, true, true]);
    }

    #[test]
    fn no_other_machine_stands_in_for_an_idle_checker() {
        // The state, whether it is a server, and whether it has checked after the set-up.
        for (a, b, idle) in [
            ((Idle, false, false), (Working, true, true), "a"),
            ((Idle, false, true), (Working, false, true), "a"),
            ((Idle, true, true), (Working, true, true), "a"),
            ((Idle, false, false), (Finished, false, false), "a"),
            ((Idle, false, false), (Finished, false, true), "a"),
            ((Idle, false, false), (Working, false, false), ""),
            ((Idle, true, true), (Finished, true, true), ""),
        ] {
            let both = || [("a".to_owned(), a), ("b".to_owned(), b)];
            let activity = Activity(both().map(|(name, it)| (name, (it.0, it.1))).into());
            let asserting = both().map(|(name, it)| (name, it.2)).into();
            assert_eq!(activity.idle_checkers(&asserting).concat(), idle);
        }
    }
}
