//! Verdicts, hints and remarks for small histories.

use mvm_check_core::checkers::DataModel;

use super::*;

pub(crate) fn event(time: u64, process: u64, kind: Kind) -> Event {
    Event {
        index: 0,
        time,
        process,
        kind,
        function: Function::Read,
        key: None,
        value: Value::Nil,
        node: None,
        error: None,
    }
}

/// Returns the strongest settings of a model. Registers are nil at first, as in a run.
pub(crate) fn settings(model: DataModel) -> Settings {
    let mut settings = Settings::new(model);
    settings.initial = (model == DataModel::Register).then_some(Value::Nil);
    settings
}

#[test]
fn a_client_that_answers_texts_convicts_nobody() {
    let text = || Value::text("7");
    let part = |value| Value::list([Value::text("r"), Value::text("k1"), value]);
    for (model, function, value, is_known) in [
        (DataModel::Register, Function::Read, Value::Int(7), true),
        (DataModel::Register, Function::Read, Value::Nil, true),
        (DataModel::Register, Function::Read, text(), false),
        (DataModel::Set, Function::Read, Value::list([text()]), false),
        (DataModel::Queue, Function::Dequeue, text(), false),
        (DataModel::FifoQueue, Function::Dequeue, text(), false),
        (DataModel::Kv, Function::Get, text(), true),
        (DataModel::Kv, Function::Get, Value::Int(7), false),
        (DataModel::IncreasingIds, Function::Read, text(), false),
        (DataModel::UniqueIds, Function::Read, text(), true),
        (
            DataModel::UniqueIds,
            Function::Read,
            Value::real(1e19),
            false,
        ),
        (
            DataModel::Append,
            Function::Txn,
            Value::list([part(Value::list([Value::Int(7)]))]),
            true,
        ),
        (
            DataModel::Append,
            Function::Txn,
            Value::list([part(Value::list([text()]))]),
            false,
        ),
    ] {
        let mut checker = HistoryChecker::new(settings(model));
        let asked = Event {
            function,
            ..event(1, 1, Kind::Invoke)
        };
        checker.push(asked.clone()).unwrap();
        let answered = Event {
            kind: Kind::Ok,
            value,
            ..asked
        };
        let pushed = checker.push(answered.clone());
        assert_eq!(pushed.is_ok(), is_known, "{answered}: {pushed:?}");
    }
}

#[test]
fn a_history_of_long_lists_is_full_before_it_is_too_large() {
    assert!(BYTES_MAX < HistoryLimits::default().bytes);
    let mut checker = HistoryChecker::new(settings(DataModel::Set));
    checker.bytes = BYTES_MAX - 1000;
    for (length, expected) in [(1, false), (1000, true)] {
        let read = Event {
            value: Value::list((0..length).map(Value::Int)),
            ..event(1, 1, Kind::Ok)
        };
        checker.push(read).unwrap();
        assert_eq!(checker.is_full(), expected, "{length}");
    }
}

#[test]
fn a_conviction_stands_if_the_whole_history_cannot_be_read() {
    let violation = HistoryVerdict {
        validity: Validity::Invalid,
        ..HistoryVerdict::unknown("an element was lost".to_owned())
    };
    for (known, expected) in [
        (Some(violation), Validity::Invalid),
        (None, Validity::Unknown),
    ] {
        let snapshot = HistorySnapshot {
            model: Model::of(DataModel::Set),
            settings: Settings::new(DataModel::Set),
            // A completion without an invocation.
            events: vec![Arc::new(vec![(event(1, 1, Kind::Ok), "add")])],
            violation: known,
        };
        assert_eq!(snapshot.verdict(Duration::MAX).validity, expected);
    }
}

#[test]
fn a_violation_names_its_events_whatever_its_sentences_contain() {
    let key = Value::text("(event 77)");
    for (model, write, answer) in [
        (DataModel::Register, Function::Write, Value::Int(8)),
        (DataModel::Set, Function::Add, Value::list([])),
    ] {
        let mut checker = HistoryChecker::new(settings(model));
        for (kind, function, value) in [
            (Kind::Invoke, write, Value::Int(7)),
            (Kind::Ok, write, Value::Int(7)),
            (Kind::Invoke, Function::Read, Value::Nil),
            (Kind::Ok, Function::Read, answer),
        ] {
            let key = Some(key.clone());
            let event = Event {
                function,
                key,
                value,
                ..event(1, 1, kind)
            };
            checker.push(event).unwrap();
        }
        let early = checker.violation.clone();
        assert_eq!(early.is_some(), model == DataModel::Register);
        for verdict in early
            .into_iter()
            .chain([checker.final_snapshot().verdict(Duration::MAX)])
        {
            assert!(verdict.operations.ends_with(&[2, 3]), "{verdict:?}");
            assert!(
                verdict.explanation[0].contains("key \"(event 77)\""),
                "{verdict:?}"
            );
        }
    }
}

/// One process writes 1 and 2, the latter with this outcome. Another does the final read.
fn conclude(level: Level, second: Kind, read: Value) -> CheckResult {
    conclude_with(0, level, second, read)
}

fn conclude_with(writer: u64, level: Level, second: Kind, read: Value) -> CheckResult {
    let mut settings = settings(DataModel::Register);
    settings.level = level;
    let mut checker = HistoryChecker::new(settings);
    for (process, function, value, end) in [
        (0, Function::Write, Value::Int(1), Kind::Ok),
        (writer, Function::Write, Value::Int(2), second),
        (1, Function::Read, read, Kind::Ok),
    ] {
        for kind in [Kind::Invoke, end] {
            let error = (kind == Kind::Fail).then(|| Value::text("timed out"));
            let event = Event {
                function,
                value: value.clone(),
                error,
                ..event(1, process, kind)
            };
            checker.push(event).unwrap();
        }
    }
    checker.final_snapshot().conclude(Duration::MAX, 4)
}

#[test]
fn a_pass_says_what_its_level_allowed() {
    let checked = |read| conclude(Level::Sequential, Kind::Ok, read);
    assert!(checked(Value::Int(2)).remarks.is_empty());
    let remarks = conclude_with(2, Level::Sequential, Kind::Ok, Value::Int(1)).remarks;
    assert_eq!(
        Vec::from_iter(remarks.iter().map(|remark| remark.message.as_str())),
        [
            "the history satisfies sequential, but violates linearizable",
            "the final reads miss 1 acknowledged write, which sequential allows"
        ]
    );
    // No order puts the second write of a session first.
    assert_eq!(checked(Value::Int(1)).durability.absent, 1);
    assert_eq!(checked(Value::Nil).verdict.validity, Validity::Unknown);
}

#[test]
fn a_violation_names_the_likely_mistake_of_a_client() {
    let hints = |second, read| conclude(Level::Linearizable, second, read).hints.concat();
    assert_eq!(hints(Kind::Ok, Value::Int(1)), "");
    assert!(hints(Kind::Ok, Value::Nil).starts_with("no read ever returned a value"));
    assert!(hints(Kind::Fail, Value::Int(2)).contains("\"timed out\""));
}

#[test]
fn a_transaction_must_return_its_own_parts() {
    for (result, expected) in [
        ("[[:w :a 1] [:r :b 5]]", true),
        ("[[:r :b 5] [:w :a 1]]", true),
        ("[[:w :a 1] [:r :a 5]]", false),
        ("[[:w :a 1] [:r :b]]", false),
        ("[[:w :a 1]]", false),
    ] {
        let mut checker = HistoryChecker::new(settings(DataModel::RwRegister));
        let txn = |kind, value| Event {
            function: Function::Txn,
            value: Value::parse(value).unwrap(),
            ..event(1, 1, kind)
        };
        checker
            .push(txn(Kind::Invoke, "[[:w :a 1] [:r :b nil]]"))
            .unwrap();
        assert_eq!(
            checker.push(txn(Kind::Ok, result)).is_ok(),
            expected,
            "{result}"
        );
    }
}

#[test]
fn increasing_ids_are_checked_exactly_during_the_run() {
    for &level in DataModel::IncreasingIds.levels() {
        let mut settings = settings(DataModel::IncreasingIds);
        settings.level = level;
        let mut checker = HistoryChecker::new(settings);
        for (id, expected) in [
            (u64::MAX - 2, Validity::Valid),
            (u64::MAX, Validity::Valid),
            (u64::MAX - 1, Validity::Invalid),
        ] {
            let completion = Event {
                value: crate::protocol::value_of(&serde_json::json!(id)),
                ..event(1, 1, Kind::Ok)
            };
            checker.push(event(1, 1, Kind::Invoke)).unwrap();
            checker.push(completion).unwrap();
            // The search for suspects must not cancel a round.
            checker.snapshot(false);
            let verdict = checker.round_snapshot().unwrap().verdict(Duration::MAX);
            assert_eq!(verdict.validity, expected, "{level}: {}", verdict.reason);
        }
    }
}
