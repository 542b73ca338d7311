//! Tests of the rules of regression tests.

use std::{fs, path::Path};

use mvm_lab_core::runner::Report;
use mvm_topology::Selection;
use mvm_verdict::{
    Code, Evidence, Policy, Scope,
    Verdict::{self, Failed, Passed, Unknown},
    decide,
};
use mvm_workload_core::{
    faults::{Action, Target},
    record::{RECORD_FILE, Record},
    shrink::Tally,
};
use serde_json::json;

use super::*;

/// Returns a failure with a partition of the leader at each of these seconds.
fn record(seconds: &[u64]) -> Record {
    let faults = Vec::from_iter(seconds.iter().map(|at| {
        json!({"at_ms": at * 1000, "lasts_ms": 1000, "fault": "partition", "target": "leader",
            "machines": ["a"], "leader": "a"})
    }));
    let spans = Vec::from_iter(seconds.iter().map(|at| [at * 1000; 2]));
    let record = json!({"version": 2, "test": "t", "seed": 1, "kind": "set", "clients": 2,
        "time_ms": 9000, "faults": faults, "spans_ms": spans, "broken": "safety"});
    serde_json::from_value(record).unwrap()
}

const fn tally(failed: u32, runs: u32) -> Tally {
    Tally { runs, failed }
}

fn write(folder: &Path, name: &str, content: &impl serde::Serialize) {
    fs::write(folder.join(name), serde_json::to_vec(content).unwrap()).unwrap();
}

#[test]
fn the_number_of_runs_follows_a_lower_bound_of_the_rate() {
    let measured = [(20, 20), (10, 20), (3, 3), (2, 20), (1, 1), (0, 0)];
    let needed = measured.map(|(failed, runs)| runs_needed(tally(failed, runs)));
    assert_eq!(needed, [Some(3), Some(12), Some(7), None, None, None]);
}

#[test]
fn only_enough_passes_with_their_faults_confirm_a_fix() {
    let (folder, planned) = (tempfile::tempdir().unwrap(), record(&[1]));
    let sound = Record {
        broken: None,
        ..planned.clone()
    };
    let (mut unaimed, mut calm) = (sound.clone(), sound.clone());
    unaimed.faults[0].target = Target::One;
    calm.faults.clear();
    for (failed, run, code, verdict, text) in [
        (10, &sound, None, Passed, "10 of 20 times before, 0 of 12"),
        (10, &sound, Some(Code::UnreachedProperty), Passed, "0 of 12"),
        (10, &sound, Some(Code::MissingOperation), Unknown, "0 of 12"),
        (10, &planned, Some(Code::Anomaly), Failed, "1 of 1 now"),
        (10, &sound, Some(Code::Assertion), Failed, "0 of 1 now"),
        (10, &sound, Some(Code::Unchecked), Unknown, "0 of 1 now"),
        (10, &sound, Some(Code::LabError), Unknown, "0 of 0 now"),
        (10, &unaimed, None, Unknown, "could not happen"),
        (10, &calm, None, Unknown, "could not happen"),
        (1, &sound, None, Unknown, "too low to tell"),
        (20, &sound, None, Unknown, "measure the rate again"),
        (20, &planned, Some(Code::Anomaly), Failed, "1 of 1 now"),
    ] {
        write(folder.path(), RECORD_FILE, run);
        let mut series =
            Series::confirming(&planned, tally(failed, 20), (failed == 20).then_some("it"));
        while series.remaining() > 0 {
            let evidence = code.map(|code| Evidence::new(code, ""));
            series.add(Report {
                conclusion: decide(evidence.as_slice(), &Policy::default(), Scope::Part),
                folder: folder.path().to_owned(),
                ..Report::default()
            });
        }
        let conclusion = series.conclude(&Policy::default()).conclusion;
        assert_eq!(conclusion.verdict(), verdict, "{conclusion}");
        assert!(conclusion.to_string().contains(text), "{conclusion}");
    }
    let mut damage = planned.clone();
    for run in [&mut damage, &mut unaimed] {
        run.faults[0].action = Action::DiskLie { lie_ms: 1 };
    }
    assert_eq!(unaimed.missed_fault(&damage), None);
    let stopped = Series::new(&planned, 1).conclude(&Policy::default());
    assert_eq!(stopped.verdict(), Verdict::Interrupted);
}

#[test]
fn candidates_begin_at_the_likely_cause_and_include_the_unshrunk_run() {
    let folder = tempfile::tempdir().unwrap();
    write(
        folder.path(),
        "verdict.json",
        &json!({"likely_cause": {"fault": {"at_ms": 4000.2}}}),
    );
    write(
        folder.path(),
        UNSHRUNK_FILE,
        &Record {
            clients: 5,
            ..record(&[3])
        },
    );
    let all = candidates(&record(&[1, 4, 5, 8]), folder.path(), |faults, _| {
        faults.to_vec()
    });
    let seconds = |it: &Record| Vec::from_iter(it.faults.iter().map(|it| it.at_ms / 1000));
    assert_eq!(
        Vec::from_iter(all.iter().map(seconds)),
        [&[4, 5][..], &[1], &[1, 4, 5, 8], &[3]]
    );
    assert!(all.iter().all(|it| it.clients == 5));
}

#[test]
fn a_race_moves_on_from_a_miss_and_ends_with_a_reliable_candidate() {
    let race = Race(vec![tally(0, 1), tally(1, 3), tally(0, 0)]);
    assert_eq!(
        (race.favourite(), race.winner(false), race.winner(true)),
        (2, None, Some(1))
    );
    assert_eq!(Race(vec![tally(1, 2), tally(3, 3)]).winner(false), Some(1));
}

#[test]
fn a_file_has_nothing_of_the_host_and_is_found_even_if_damaged() {
    let folder = tempfile::tempdir().unwrap();
    let [own, other] = ["a.toml", "b.toml"].map(|name| folder.path().join(name));
    fs::write(&own, "").unwrap();
    let flags = Selection {
        env_files: vec!["/home/me/env".into()],
        password: Some("secret".to_owned()),
        ..Selection::default()
    };
    let record = Record {
        test: own.display().to_string(),
        selection: flags.clone(),
        spans_ms: Vec::new(),
        consistency: Some("sequential".to_owned()),
        ..record(&[1, 3])
    };
    let saved = Regression {
        record,
        before: tally(10, 20),
        is_cold: true,
        servers: Some(3),
        changed: None,
    };
    let path = saved.write().unwrap();
    let text = fs::read_to_string(&path).unwrap();
    assert!(!text.contains('/') && !text.contains("secret"), "{text}");

    let units = [0xfeff].into_iter().chain(text.encode_utf16());
    fs::write(&path, Vec::from_iter(units.flat_map(u16::to_le_bytes))).unwrap();
    let mut read = Regression::read(&path).unwrap();
    assert_eq!(read.clone().apply(&Selection::default()), Err("--env-file"));
    read.apply(&flags).unwrap();
    assert_eq!(
        (read.record, read.before, read.is_cold, read.servers),
        (saved.record, saved.before, true, Some(3))
    );
    assert_eq!(
        [&own, &other].map(|test| Regression::find(test).len()),
        [1, 0]
    );

    for (key, value, is_changed) in [
        ("runs", json!(30), false),
        ("faults", json!([]), true),
        ("time_ms", json!(9001), true),
        ("consistency", json!("eventual"), true),
        ("checksum", json!(null), true),
    ] {
        let mut all: serde_json::Value = serde_json::from_str(&text).unwrap();
        all[key] = value;
        fs::write(&path, all.to_string()).unwrap();
        let changed = Regression::read(&path).unwrap().changed;
        assert_eq!(changed.is_some(), is_changed, "{key}");
    }
    for damaged in [
        &*text.replace("cold", "clod"),
        &text[..40],
        &text.replace("\"runs\": 20", "\"runs\": 2"),
    ] {
        fs::write(&path, damaged).unwrap();
        let error = Regression::read(&Regression::find(&own)[0]).unwrap_err();
        assert!(error.to_string().contains("safety-000000.regression.json"));
    }
}
