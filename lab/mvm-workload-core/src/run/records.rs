//! The steps of a run with `preload`: loading the records, and deciding what a wrong one means.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use async_recursion::async_recursion as boxed;
use futures_util::future::try_join_all;
use mvm_check_core::checkers::Level;
use mvm_clock::Instant;
use mvm_lab_core::{
    machine::{Machine, MachineError},
    scenario::{Outcome, Run},
    starvation::LoadMeter,
};
use mvm_text::{counted, duration::show, listed};
use mvm_topology::Reads;

use super::{
    phases::RunPhases,
    recovery::{FailedRecovery, PhaseError, overload, round},
    status::{with_logged_status, with_wait_status},
    unknown,
};
use crate::{
    dataset::{self, Dataset, Mismatch},
    pool::{ClientFailure, ClientLauncher, Comparison, ServerRecords},
    record::ViolationKind,
    spec::ClientSpec,
};

/// The number of records that each server must return before the faults.
const FIRST_SAMPLE: usize = 4;
/// The most records that are compared at each server after the faults.
const FINAL_SAMPLE: usize = 5000;
/// The wait for the first sample where a replica may be delayed on purpose.
const DELAYED_REPLICA_WAIT: Duration = Duration::from_secs(5);

/// Stores the records, and waits until they are replicated and on disk. They stand for old data,
/// which even a system that flushes in the background must keep.
#[boxed]
pub(super) async fn preload(
    run: &Run,
    spec: &ClientSpec,
    launcher: &ClientLauncher<'_>,
) -> Outcome {
    let Some(size) = spec.client.preload else {
        return Ok(());
    };
    let (began, begun) = (Instant::now(), AtomicU32::new(0));
    let text = || {
        let record = begun.load(Ordering::Relaxed).min(size.records);
        format!("storing record {record} of {}", size.records)
    };
    let stored = with_logged_status(run, text, launcher.preload(size, &begun)).await;
    stored.map_err(|failure| {
        unknown(format!(
            "could not store the records: {}",
            failure.into_message()
        ))
    })?;
    confirm_preload(run, spec, launcher).await?;
    try_join_all(
        run.machines()
            .map(|machine| flush(machine, spec.section.setup)),
    )
    .await?;
    let records = counted(size.records, "record", "records");
    run.note(format!(
        "stored {records} of {} bytes in {}",
        size.value_bytes,
        show(round(began.elapsed()))
    ));
    Ok(())
}

async fn flush(machine: &Machine, allowed: Duration) -> Result<(), MachineError> {
    if machine.container().is_some() {
        machine.flush_first_start().await?;
    } else if machine.is_on().await {
        machine.execute_within("sync", allowed).await?;
    }
    Ok(())
}

/// Fetches a few records before any fault, so that a mistake of the client is not taken for a loss.
#[boxed]
pub(super) async fn confirm_preload(
    run: &Run,
    spec: &ClientSpec,
    launcher: &ClientLauncher<'_>,
) -> Outcome {
    let Some(size) = spec.client.preload else {
        return Ok(());
    };
    let (dataset, allowed) = (Dataset::new(size, 0), spec.section.setup);
    let comparison = Comparison {
        dataset: &dataset,
        sample: dataset.sample(FIRST_SAMPLE),
        except: Vec::new(),
        error_timeout: allowed,
        lag_timeout: if is_allowed(spec, &Mismatch::Missing) {
            DELAYED_REPLICA_WAIT
        } else {
            allowed
        },
    };
    let what = || "each server to return the stored records".to_owned();
    let results = with_wait_status(run, allowed, what, launcher.compare(&comparison)).await;
    let servers: Result<Vec<_>, _> = results.into_iter().collect();
    check_first_sample(
        spec,
        &servers.map_err(|failure| unknown(not_fetched(failure)))?,
    )
}

fn check_first_sample(spec: &ClientSpec, servers: &[ServerRecords]) -> Outcome {
    // A delay does not explain that no server has any record.
    let has_any = servers
        .iter()
        .any(|server| server.wrong.len() < server.compared);
    let mut compared = servers.iter().filter(|server| server.compared > 0);
    match compared.find(|server| !has_any || has_violation(spec, server)) {
        Some(server) => Err(unknown(format!(
            "before any fault, {}; check that the client's fetch returns the string that store \
             wrote, and that its setup deletes nothing",
            describe(server)
        ))),
        None if has_any => Ok(()),
        None => Err(unknown(
            "the client does not support fetch, which preload and value_bytes need",
        )),
    }
}

impl RunPhases<'_> {
    /// Compares the records at each member whose data was not damaged.
    #[boxed]
    pub(super) async fn compare_records(&self) -> Result<(), PhaseError> {
        let Some(dataset) = self.pool.state().dataset.clone() else {
            return Ok(());
        };
        PhaseError::step(self.run, "compare the records", self.compare_with(&dataset)).await
    }

    async fn compare_with(&self, dataset: &Dataset) -> Result<(), PhaseError> {
        let (allowed, mut except) = (
            self.faults.recovery.allowed,
            self.faults.recovery.machines.damaged(),
        );
        except.extend(self.pool.state().absent.clone());
        let comparison = Comparison {
            dataset,
            sample: dataset.sample(FINAL_SAMPLE),
            except,
            error_timeout: allowed,
            lag_timeout: allowed,
        };
        let what = || "each server to have the latest records".to_owned();
        let compared = self.pool.launcher().compare(&comparison);
        let mut meter = LoadMeter::start(&self.run.lab).await;
        let results = tokio::select! {
            biased;
            never = meter.watch() => match never {},
            results = with_wait_status(self.run, allowed, what, compared) => results,
        };
        let doubt = overload(&meter.load(|_| true).await);
        let servers = Vec::from_iter(results.iter().flatten());
        self.report_records(dataset, &servers);
        // A server that was not compared may be the only one that is not delayed.
        let is_complete =
            servers.len() == results.len() && self.faults.recovery.machines.damaged().is_empty();
        decide(self.spec, &servers, is_complete, doubt)?;
        let is_untested = !servers.is_empty() && servers.iter().all(|server| server.compared == 0);
        match results.into_iter().find_map(Result::err) {
            Some(failure) => Err(PhaseError::Unconfirmed(not_fetched(failure))),
            None if is_untested => Err(PhaseError::Unconfirmed(
                "could not compare any record: the client no longer supports fetch".to_owned(),
            )),
            None => Ok(()),
        }
    }

    fn report_records(&self, dataset: &Dataset, servers: &[&ServerRecords]) {
        match dataset.acknowledged_rewrites() {
            0 => self.run.remark("no record was rewritten"),
            count => self.run.note(format!(
                "{} succeeded",
                counted(count, "rewrite of a record", "rewrites of records")
            )),
        }
        if servers.iter().all(|server| server.compared == 0) {
            return self.run.remark("no record was compared");
        }
        let counts = servers
            .iter()
            .map(|server| format!("{} on {}", server.compared, server.machine));
        self.run
            .note(format!("records compared: {}", listed(counts)));
        for server in servers {
            if server.may_lag() && !has_violation(self.spec, server) {
                self.run.remark(format!(
                    "the workload allows stale reads, and {}",
                    describe(server)
                ));
            }
        }
    }
}

/// Fails if a record is wrong. `doubt` is a reason why a server may only be late.
/// `is_complete` says that `servers` has all members.
fn decide(
    spec: &ClientSpec,
    servers: &[&ServerRecords],
    is_complete: bool,
    doubt: Option<String>,
) -> Result<(), PhaseError> {
    let is_lost = is_complete && is_any_missing_everywhere(servers);
    let wrong = Vec::from_iter(
        servers
            .iter()
            .copied()
            .filter(|server| is_lost || has_violation(spec, server)),
    );
    if wrong.is_empty() {
        return Ok(());
    }
    let details = Vec::from_iter(wrong.iter().copied().map(describe)).join("; ");
    let why = format!("after the recovery, {details}");
    Err(
        match doubt.filter(|_| wrong.iter().all(|server| server.may_lag())) {
            Some(doubt) => PhaseError::Unconfirmed(format!("{why}; but {doubt}")),
            None => PhaseError::NotRecovered(FailedRecovery {
                kind: ViolationKind::Safety,
                why,
            }),
        },
    )
}

fn is_any_missing_everywhere(servers: &[&ServerRecords]) -> bool {
    let missing = servers.iter().map(|server| {
        let wrong = server.wrong.iter();
        BTreeSet::from_iter(wrong.filter(|(mismatch, _)| *mismatch == Mismatch::Missing))
    });
    missing
        .reduce(|left, right| &left & &right)
        .is_some_and(|common| !common.is_empty())
}

fn has_violation(spec: &ClientSpec, server: &ServerRecords) -> bool {
    server.worst().is_some_and(|worst| !is_allowed(spec, worst))
}

/// As for registers: a replica that clients read may be delayed on purpose, and a level without
/// real time may order an earlier write last.
fn is_allowed(spec: &ClientSpec, mismatch: &Mismatch) -> bool {
    let may_be_delayed = spec.client.reads == Reads::Local;
    match mismatch {
        Mismatch::Stale { .. } => {
            may_be_delayed
                || !matches!(
                    spec.level,
                    Level::Linearizable | Level::StrongSnapshotIsolation
                )
        }
        Mismatch::Missing => may_be_delayed,
        Mismatch::Corrupt(_) => false,
    }
}

/// `n2 has 3 wrong records of 300 compared: d17 is missing`
fn describe(server: &ServerRecords) -> String {
    let count = counted(server.wrong.len(), "wrong record", "wrong records");
    let example = server
        .wrong
        .iter()
        .max()
        .map(|(mismatch, record)| format!(": {} {mismatch}", dataset::key(*record)));
    format!(
        "{} has {count} of {} compared{}",
        server.machine,
        server.compared,
        example.unwrap_or_default()
    )
}

fn not_fetched(failure: ClientFailure) -> String {
    format!("could not fetch the records: {}", failure.into_message())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use mvm_verdict::Verdict::{Failed, Unknown};

    use super::*;
    use crate::spec::{Request, tests::spec_in};

    #[test]
    fn local_reads_still_need_one_server_that_returns_records() {
        let text = "[machines.a]\n[workload]\nkind = 'register'\nclient = 'etcd'\nreads = 'local'";
        let spec = spec_in(Path::new(""), text, Request::default()).unwrap();
        let server = |missing: usize| ServerRecords {
            compared: 1,
            wrong: vec![(Mismatch::Missing, 1); missing],
            ..ServerRecords::default()
        };
        check_first_sample(&spec, &[1, 0].map(server)).unwrap();
        check_first_sample(&spec, &[1, 1].map(server)).unwrap_err();
        assert!(decide(&spec, &[&server(1), &server(0)], true, None).is_ok());
        assert!(decide(&spec, &[&server(1), &server(1)], true, None).is_err());
    }

    #[test]
    fn only_a_delay_is_excused_by_the_workload_or_a_starved_host() {
        let stale = Mismatch::Stale {
            found: 0,
            acknowledged: 1,
        };
        let mismatches = [stale, Mismatch::Missing, Mismatch::Corrupt(String::new())];
        for (key, doubt, expected) in [
            ("", None, [Some(Failed); 3]),
            (
                "",
                Some("starved"),
                [Some(Unknown), Some(Unknown), Some(Failed)],
            ),
            (
                "consistency = 'sequential'",
                None,
                [None, Some(Failed), Some(Failed)],
            ),
            ("reads = 'local'", None, [None, None, Some(Failed)]),
        ] {
            let text =
                format!("[machines.a]\n[workload]\nkind = 'register'\nclient = 'etcd'\n{key}");
            let spec = spec_in(Path::new(""), &text, Request::default()).unwrap();
            let verdicts = mismatches.clone().map(|mismatch| {
                let server = ServerRecords {
                    wrong: vec![(mismatch, 1)],
                    ..ServerRecords::default()
                };
                let error = decide(&spec, &[&server], false, doubt.map(str::to_owned)).err();
                error.map(|error| error.failure().verdict)
            });
            assert_eq!(verdicts, expected, "{key} {doubt:?}");
        }
    }
}
