//! A table for each rule of banks and counters.

use super::*;
use crate::operations::Dialect;

const BANK: Settings = Settings::new(DataModel::Bank);
const COUNTER: Settings = Settings::new(DataModel::Counter);

#[track_caller]
fn check(settings: &Settings, lines: &str, expected: &str) {
    let analysis = analyzed(lines, settings);
    assert_eq!(outcome(&analysis), expected, "\n{lines}{analysis}");
}

#[test]
fn transfers_count() {
    let (before, after, moved) = (read("{0 5 1 5}"), read("{0 2 1 8}"), |kind| {
        transfer(kind, 0, 1, "3")
    });
    let wrong = "wrong balance";
    for (lines, linearizable, stale) in [
        (moved("ok") + &after, "valid", "valid"),
        (moved("ok") + &before, wrong, "valid"),
        (moved("fail") + &after, wrong, wrong),
        (moved("info") + &before + &after, "valid", "valid"),
        (moved("info") + &after + &before, wrong, "valid"),
        (
            moved("info") + &read("{0 4 1 6}"),
            "not linearizable",
            wrong,
        ),
        (after.clone() + &moved("ok") + &after, wrong, "valid"),
        (
            moved("ok") + &read("{\"1\" 8 \"0\" 2}") + &read("[2 8]"),
            "valid",
            "valid",
        ),
        (
            transfer("ok", 0, 1, "5") + &read("{1 10}"),
            "valid",
            "valid",
        ),
        (
            done(1, "ok", "transfer", "[0 1 3]", "nil") + &after,
            "unknown",
            "valid",
        ),
        (transfer("ok", 1, 2, "3") + &after, "unknown", "valid"),
    ] {
        let lines = before.clone() + &lines;
        check(&BANK, &lines, linearizable);
        check(&at(Level::Serializable, DataModel::Bank), &lines, stale);
        check(
            &at(Level::SnapshotIsolation, DataModel::Bank),
            &lines,
            stale,
        );
    }
    let lines = moved("ok") + &before;
    check(&BANK, &lines, "valid");
    check(&from("{\"0\" 8 \"1\" 2}", &BANK), &lines, "valid");
    check(&from("[5 5]", &BANK), &lines, wrong);
    check(&from("{:a 5 :b 5}", &BANK), &lines, "unknown");
}

#[test]
fn totals_and_accounts() {
    let wrong = "wrong total";
    for (reads, linearizable, stale) in [
        (&["{1 10 2 0}", "{1 3 2 8}"][..], wrong, wrong),
        (&["{1 11 2 -1}"], "negative balance", "negative balance"),
        (&["{1 5 2 nil}"], "null balance", "null balance"),
        // An account is lost with its money, or the read is old.
        (&["{1 3 2 7}", "{1 3}"], wrong, "unknown"),
        (&["{1 3 2 7}", "{}"], wrong, "valid"),
        // Accounts are opened between the first reads.
        (&["{1 10}", "{1 10 2 10}"], "unknown", "unknown"),
        (&["{1 10}", "{1 10 2 10}", "{1 10 2 9}"], wrong, wrong),
        (&["nil", "{}", "{1 10 2 10}"], "valid", "valid"),
        (&["nil", "{}"], "unknown", "unknown"),
        (
            &["[9223372036854775807 9223372036854775807]"],
            "valid",
            "valid",
        ),
    ] {
        let lines: String = reads.iter().map(|answer| read(answer)).collect();
        check(&BANK, &lines, linearizable);
        check(
            &at(Level::SnapshotIsolation, DataModel::Bank),
            &lines,
            stale,
        );
    }
    check(
        &Settings {
            may_be_negative: true,
            ..BANK
        },
        &read("{1 11 2 -1}"),
        "valid",
    );
    let total = |total| Settings {
        total: Some(Value::Int(total)),
        ..BANK
    };
    check(&total(10), &(read("{}") + &read("{1 3 2 7}")), "valid");
    check(&total(11), &read("{1 3 2 7}"), wrong);
    check(&total(10), &(read("{1 3}") + &read("{1 3 2 7}")), "unknown");
}

#[test]
fn cents_add_up_exactly() {
    let moved = read("[0.3 0.1]") + &transfer("ok", 0, 1, "0.2");
    for (balances, expected) in [
        ("[0.1 0.3]", "valid"),
        ("[\"0.10\" \"0.30\"]", "valid"),
        ("[0.09999999999999998 0.30000000000000004]", "valid"),
        ("[0.1 0.31]", "wrong total"),
        ("[0.11 0.29]", "wrong balance"),
        ("[0.1333333333333 0.2666666666667]", "unknown"),
        ("[1e300 0]", "unknown"),
    ] {
        check(&BANK, &(moved.clone() + &read(balances)), expected);
    }
}

#[test]
fn counters() {
    let wrong = "wrong count";
    for (lines, expected) in [
        (
            read("nil") + &add("ok", 3) + &add("ok", -5) + &read("-2"),
            "valid",
        ),
        (add("ok", 3) + &read("0"), wrong),
        (add("fail", 3) + &add("ok", 1) + &read("4"), wrong),
        (add("info", 3) + &read("0") + &read("3"), "valid"),
        (add("info", 3) + &read("3") + &read("0"), wrong),
        (add("info", 3) + &read("2"), "not linearizable"),
        (read("7") + &add("ok", 1) + &read("8"), "unknown"),
        (read("7") + &add("ok", 1) + &read("7"), wrong),
    ] {
        check(&COUNTER, &lines, expected);
    }
    let lines = read("7") + &add("ok", 1) + &read("8");
    assert!(
        analyzed(&lines, &COUNTER).doubts[0]
            .reason
            .contains("--initial 7")
    );
    check(&from("7", &COUNTER), &lines, "valid");
    check(&from("0", &COUNTER), &lines, wrong);
}

#[test]
fn only_final_reads_count_if_a_counter_is_eventual() {
    let wrong = "wrong final count";
    // The adds begin at 5 s. Each read has its process, its time in milliseconds, and its result.
    for (reads, timed, untimed) in [
        (&[(2, 5001, 0), (2, 15_000, 5)][..], "valid", "valid"),
        (&[(2, 5001, 0), (3, 15_000, 2)], "valid", "unknown"),
        (&[(2, 15_000, 0), (3, 15_001, 2)], wrong, "unknown"),
        (&[(2, 15_000, 2), (3, 15_001, 4)], wrong, wrong),
        (&[(2, 5001, 0)], "unknown", wrong),
        (&[], "unknown", "unknown"),
    ] {
        let mut lines = read("0") + &add("ok", 2) + &add("info", 3);
        for (process, _, value) in reads {
            lines += &done(*process, "ok", "read", "nil", &value.to_string());
        }
        let (mut history, settings) = (history(&lines), at(Level::Eventual, DataModel::Counter));
        assert_eq!(outcome(&checked(&history, &settings)), untimed, "{reads:?}");
        let times = [0, 5000, 5000]
            .into_iter()
            .chain(reads.iter().map(|read| read.1));
        for (operation, time) in history.operations.iter_mut().zip(times) {
            operation.time = time * 1_000_000;
        }
        assert_eq!(outcome(&checked(&history, &settings)), timed, "{reads:?}");
    }
}

#[test]
fn unread_changes_are_not_valid() {
    for (settings, change, before, after) in [
        (
            BANK,
            transfer("ok", 0, 1, "3"),
            read("[5 5]"),
            read("[2 8]"),
        ),
        (COUNTER, add("ok", 3), read("0"), read("3")),
    ] {
        let (invocation, completion) = change.split_once('\n').unwrap();
        for (lines, own, jepsen, notes) in [
            (
                change.clone() + &done(0, "info", "read", "nil", "nil"),
                "unknown",
                "unknown",
                0,
            ),
            (before.clone() + &change, "unknown", "unknown", 0),
            (change.clone() + &after + &change, "unknown", "valid", 1),
            (
                format!("{invocation}\n{before}{completion}"),
                "valid",
                "valid",
                0,
            ),
        ] {
            let mut history = history(&lines);
            history.dialect = Dialect::Own;
            assert_eq!(outcome(&checked(&history, &settings)), own, "{lines}");
            let goes_on = Settings {
                has_ended: false,
                ..settings.clone()
            };
            assert_eq!(outcome(&checked(&history, &goes_on)), "valid", "{lines}");
            history.dialect = Dialect::Jepsen;
            let analysis = checked(&history, &settings);
            assert_eq!(
                (&*outcome(&analysis), analysis.notes.len()),
                (jepsen, notes),
                "{lines}"
            );
        }
    }
}

#[test]
fn a_limit_is_never_valid() {
    let history = history(&(add("ok", 3) + &read("3")));
    for level in [Level::Linearizable, Level::Eventual] {
        let analysis = dispatch::run(
            &history,
            &at(level, DataModel::Counter),
            &Limits::new(&|| Duration::ZERO),
        );
        assert_eq!(outcome(&analysis.unwrap()), "unknown");
    }
}
