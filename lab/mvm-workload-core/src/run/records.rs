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
};
use mvm_text::{counted, duration::show, listed};
use mvm_topology::Reads;
use mvm_verdict::{Code, Evidence};

use super::status::{round, with_logged_status, with_wait_status};
use crate::{
    dataset::{self, Dataset, Mismatch},
    pool::{ClientFailure, ClientLauncher, ClientPool, Comparison, ServerRecords},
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
    stored.map_err(|failure| failed_to("store", failure, Code::NotReady))?;
    confirm_preload(run, spec, launcher).await?;
    try_join_all(
        run.machines()
            .map(|machine| flush(machine, spec.section.setup)),
    )
    .await
    .map_err(|error| Evidence::trouble(&error))?;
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
        &servers.map_err(|failure| failed_to("fetch", failure, Code::NotReady))?,
    )
}

fn check_first_sample(spec: &ClientSpec, servers: &[ServerRecords]) -> Outcome {
    // A delay does not explain that no server has any record.
    let has_any = servers
        .iter()
        .any(|server| server.wrong.len() < server.compared);
    let mut compared = servers.iter().filter(|server| server.compared > 0);
    match compared.find(|server| !has_any || has_violation(spec, server)) {
        Some(server) => Err(Evidence::new(
            Code::TestError,
            format!(
                "before any fault, {}; check that the client's fetch returns the string that store \
             wrote, and that its setup deletes nothing",
                describe(server)
            ),
        )),
        None if has_any => Ok(()),
        None => Err(Evidence::new(
            Code::TestError,
            "the client does not support fetch, which preload and value_bytes need",
        )),
    }
}

/// Compares the records at each member that is not `excused`, as a step.
#[boxed]
pub(super) async fn compare(
    run: &Run,
    spec: &ClientSpec,
    pool: &ClientPool<'_>,
    allowed: Duration,
    excused: Vec<String>,
) -> Outcome {
    let Some(dataset) = pool.state().dataset.clone() else {
        return Ok(());
    };
    let mut except = excused.clone();
    except.extend(pool.state().absent.clone());
    let comparison = Comparison {
        dataset: &dataset,
        sample: dataset.sample(FINAL_SAMPLE),
        except,
        error_timeout: allowed,
        lag_timeout: allowed,
    };
    let step = async {
        let what = || "each server to have the latest records".to_owned();
        let compared = pool.launcher().compare(&comparison);
        let since = run.observer().mark_load();
        let results = with_wait_status(run, allowed, what, compared).await;
        let doubts = run.observer().load_since(since, |_| true).doubts();
        let servers = Vec::from_iter(results.iter().flatten());
        report_records(run, spec, &dataset, &servers);
        // A server that was not compared may be the only one that is not delayed.
        let is_complete = servers.len() == results.len() && excused.is_empty();
        decide(spec, &servers, is_complete, doubts.first())?;
        let is_untested = !servers.is_empty() && servers.iter().all(|server| server.compared == 0);
        match results.into_iter().find_map(Result::err) {
            Some(failure) => Err(failed_to("fetch", failure, Code::Unchecked)),
            None if is_untested => Err(Evidence::new(
                Code::Unchecked,
                "could not compare any record: the client no longer supports fetch",
            )),
            None => Ok(()),
        }
    };
    run.step("compare the records", step).await
}

fn report_records(run: &Run, spec: &ClientSpec, dataset: &Dataset, servers: &[&ServerRecords]) {
    match dataset.acknowledged_rewrites() {
        0 => run
            .report(Evidence::new(Code::PartialCoverage, "no record was rewritten").about("store")),
        count => run.note(format!(
            "{} succeeded",
            counted(count, "rewrite of a record", "rewrites of records")
        )),
    }
    if servers.iter().all(|server| server.compared == 0) {
        return run
            .report(Evidence::new(Code::PartialCoverage, "no record was compared").about("fetch"));
    }
    let counts = servers
        .iter()
        .map(|server| format!("{} on {}", server.compared, server.machine));
    run.note(format!("records compared: {}", listed(counts)));
    for server in servers {
        if server.may_lag() && !has_violation(spec, server) {
            let text = format!("the workload allows stale reads, and {}", describe(server));
            // An older version may have won, but then on all members.
            let is_behind = server
                .wrong
                .iter()
                .any(|(mismatch, _)| *mismatch == Mismatch::Missing)
                || servers
                    .iter()
                    .any(|other| other.wrong.is_empty() && other.compared >= server.compared);
            let evidence = if is_behind {
                let remedy = "if it is only slow or delayed, raise recovery in [faults]";
                Evidence::new(Code::Unchecked, format!("{text}; {remedy}"))
            } else {
                Evidence::new(Code::Note, text)
            };
            run.report(evidence.on(&server.machine).about("records"));
        }
    }
}

/// Fails if a record is wrong. `doubt` is a reason why a server may only be late.
/// `is_complete` says that `servers` has all members.
fn decide(
    spec: &ClientSpec,
    servers: &[&ServerRecords],
    is_complete: bool,
    doubt: Option<&Evidence>,
) -> Outcome {
    let is_lost = is_complete && is_any_lost_everywhere(spec, servers);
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
    let evidence = match doubt {
        _ if !wrong.iter().all(|server| server.may_lag()) => Evidence::new(Code::Anomaly, why),
        Some(doubt) if !is_lost => Evidence::new(Code::Unchecked, format!("{why}; but {doubt}")),
        _ => Evidence::new(Code::LostData, why),
    };
    Err(evidence.on(&wrong[0].machine).about("records"))
}

fn is_any_lost_everywhere(spec: &ClientSpec, servers: &[&ServerRecords]) -> bool {
    let missing = servers.iter().map(|server| {
        let wrong = server.wrong.iter();
        BTreeSet::from_iter(
            wrong.filter(|(mismatch, _)| *mismatch == Mismatch::Missing || has_real_time(spec)),
        )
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
        Mismatch::Stale { .. } => may_be_delayed || !has_real_time(spec),
        Mismatch::Missing => may_be_delayed,
        Mismatch::Corrupt(_) => false,
    }
}

fn has_real_time(spec: &ClientSpec) -> bool {
    matches!(
        spec.level,
        Level::Linearizable | Level::StrongSnapshotIsolation
    )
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

/// `refused` is the code if the system, and not the client, is the cause.
fn failed_to(verb: &str, failure: ClientFailure, refused: Code) -> Evidence {
    let code = match failure {
        ClientFailure::Refused(_) | ClientFailure::Silent(_) => refused,
        ClientFailure::Died(_) | ClientFailure::Broken(_) => Code::TestError,
    };
    Evidence::new(
        code,
        format!("could not {verb} the records: {}", failure.into_message()),
    )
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
                let doubt = doubt.map(|why| Evidence::new(Code::HostStarved, why));
                let error = decide(&spec, &[&server], false, doubt.as_ref()).err();
                error.map(|error| error.conclusion().verdict())
            });
            assert_eq!(verdicts, expected, "{key} {doubt:?}");
        }
    }
}
