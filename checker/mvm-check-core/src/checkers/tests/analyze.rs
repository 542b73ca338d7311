//! What happens around the checker of a model: detection, skipped operations, ambiguous keys, times, and the forms of the result.

use std::fmt::Write as _;

use expect_test::expect;
use serde_json::json;

use super::*;
use crate::operations::Keys;

/// EDN from operations such as `0 write 3 ok 3`, one after the other, with `|` between them.
pub(super) fn edn(operations: &str) -> String {
    let mut text = String::new();
    for operation in operations.split('|') {
        let mut outcomes = ["ok", "fail", "info"].into_iter();
        let (outcome, (call, result)) = outcomes
            .find_map(|outcome| Some((outcome, operation.split_once(&format!(" {outcome} "))?)))
            .unwrap();
        let [process, function, given] = call.trim().splitn(3, ' ').collect::<Vec<_>>()[..] else {
            panic!("{call}");
        };
        for (kind, value) in [("invoke", given), (outcome, result)] {
            writeln!(
                text,
                "{{:process {process} :type :{kind} :f :{function} :value {value}}}"
            )
            .unwrap();
        }
    }
    text
}

fn of_file(text: &str, settings: &Settings) -> Result<Analysis, AnalysisError> {
    let (history, _) = read_with(text.as_bytes(), ReadOptions::default()).unwrap();
    analyze(&history, settings, &Limits::new(&|| Duration::MAX))
}

fn register(operations: &str) -> Analysis {
    of_file(&edn(operations), &Settings::new(DataModel::Register)).unwrap()
}

#[test]
fn the_model_is_detected_if_only_one_fits() {
    for (operations, expected) in [
        ("0 write 1 ok 1 | 0 read nil ok 1", "register"),
        ("0 init nil ok nil | 0 cas [1 2] fail [1 2]", "register"),
        ("0 put \"a\" ok \"a\"", "kv"),
        ("0 add 1 ok 1 | 0 read nil ok [1]", "set"),
        (
            "0 add [:k 1] ok [:k 1] | 0 read [:k nil] ok [:k 1]",
            "counter",
        ),
        ("0 add 1 ok 1 | 0 read nil ok 1", "counter"),
        ("0 broadcast 1 ok 1 | 0 read nil ok [1]", "set, eventual"),
        (
            "0 transfer {:from 0 :to 1 :amount 1} ok nil | 0 read nil ok {0 1}",
            "bank",
        ),
        ("0 txn [[:append 1 1]] ok [[:append 1 1]]", "append"),
        (
            "0 write [[:w 1 1]] ok [[:w 1 1]] | 0 read [[:r 1 nil]] ok [[:r 1 1]]",
            "rw-register",
        ),
        ("0 generate nil ok 7", "unique-ids"),
        (
            "0 add 1 ok 1",
            "several models fit the history: set, counter; choose one with --model",
        ),
        (
            "0 enqueue 1 ok 1",
            "several models fit the history: queue, fifo-queue; choose one with --model",
        ),
        (
            "0 acquire nil ok nil",
            "several models fit the history: lock, mutex; choose one with --model",
        ),
        (
            "0 jump nil ok nil",
            "no model fits the history; choose one with --model",
        ),
    ] {
        let (history, _) = read_with(edn(operations).as_bytes(), ReadOptions::default()).unwrap();
        let found = match Settings::detect(&history) {
            Ok(Settings {
                model,
                level: Level::Linearizable,
                ..
            }) => model.to_string(),
            Ok(Settings { model, level, .. }) => format!("{model}, {level}"),
            Err(error) => error.to_string(),
        };
        assert_eq!(found, expected, "{operations}");
    }
}

#[test]
fn the_name_of_another_checker_brings_its_guarantees() {
    let stale = edn("0 add 1 ok 1 | 1 read nil ok [] | 1 read nil ok [1]");
    let twice = edn("0 enqueue 1 ok 1 | 1 dequeue nil ok 1 | 1 drain nil ok [1]");
    for (text, name, expected) in [
        (&stale, "set", Validity::Invalid),
        (&stale, "g-set", Validity::Valid),
        (&twice, "queue", Validity::Invalid),
        (&twice, "total-queue", Validity::Valid),
    ] {
        let analysis = of_file(text, &Settings::named(name).unwrap()).unwrap();
        assert_eq!(analysis.validity(), expected, "{name}: {analysis}");
    }
    let strict = of_file(&stale, &Settings::new(DataModel::Set)).unwrap();
    assert_eq!(
        strict.notes,
        [
            "no anomaly is found with --consistency eventual, which allows stale reads and checks less"
        ]
    );
}

#[test]
fn total_queue_is_valid_only_if_jepsen_accepts_it() {
    use Validity::{Invalid, Unknown, Valid};
    let mut own = Settings::new(DataModel::Queue);
    own.at_least_once = true;
    let both = [own, Settings::named("total-queue").unwrap()];
    for (middle, drained, expected) in [
        ("dequeue nil info nil", "ok []", [Valid, Unknown]),
        ("dequeue nil info nil", "ok [1]", [Valid, Valid]),
        ("dequeue nil info nil", "fail nil", [Unknown, Unknown]),
        ("dequeue nil fail nil", "ok []", [Invalid, Invalid]),
        ("dequeue nil ok nil", "ok [1]", [Valid, Unknown]),
        ("drain nil info nil", "ok []", [Unknown, Unknown]),
        ("enqueue 1 ok 1", "ok [1]", [Valid, Invalid]),
        ("enqueue 1 ok 1", "ok [1 1]", [Valid, Valid]),
        ("enqueue 1 info 1", "ok [1]", [Valid, Valid]),
    ] {
        let text = edn(&format!(
            "0 enqueue 1 ok 1 | 1 {middle} | 2 drain nil {drained}"
        ));
        for (settings, expected) in both.iter().zip(expected) {
            let analysis = of_file(&text, settings).unwrap();
            assert_eq!(analysis.validity(), expected, "{text}");
        }
    }
}

#[test]
fn other_operations_are_skipped_unless_they_may_change_the_state() {
    for (operations, expected) in [
        (
            "0 init nil ok nil | 0 write 1 ok 1 | 0 read nil ok 1",
            Validity::Valid,
        ),
        (
            "0 write 1 ok 1 | 0 init nil ok nil | 0 read nil ok nil",
            Validity::Unknown,
        ),
        (
            "0 write 1 ok 1 | 0 debug-status nil ok 7 | 0 read nil ok nil",
            Validity::Invalid,
        ),
        (
            "0 write 1 ok 1 | 0 delete nil fail nil | 0 read nil ok nil",
            Validity::Invalid,
        ),
        (
            "0 write 1 ok 1 | 0 delete nil info nil | 0 read nil ok nil",
            Validity::Unknown,
        ),
        (
            "0 write 1 ok 1 | 0 delete nil ok nil | 0 read nil ok 1",
            Validity::Unknown,
        ),
        (
            "0 write 1 ok 1 | 0 get-and-set 2 ok 1 | 0 read nil ok 2",
            Validity::Unknown,
        ),
        ("0 ping nil ok nil | 0 read nil fail nil", Validity::Unknown),
        (
            "0 write 1 ok 1 | 0 flush-all nil ok nil | 0 read nil ok nil",
            Validity::Unknown,
        ),
        (
            "0 init nil info nil | 1 write 1 ok 1 | 1 read nil ok nil",
            Validity::Unknown,
        ),
        ("0 init 7 ok 7 | 0 read nil ok nil", Validity::Unknown),
        ("0 write 1 ok 1 | 0 get nil ok 99", Validity::Unknown),
        // Its value names two keys.
        (
            "0 write [1 5] ok [1 5] | 0 move [2 1] ok [2 1] | 0 read [1 nil] ok [1 6]",
            Validity::Unknown,
        ),
    ] {
        assert_eq!(register(operations).validity(), expected, "{operations}");
    }
    let text = edn("0 init nil ok nil | 0 write 1 ok 1 | 0 rotate nil ok nil | 0 read nil ok 1");
    let mut settings = Settings::new(DataModel::Register);
    let doubted = of_file(&text, &settings).unwrap();
    settings.skipped = vec!["rotate".to_owned()];
    expect![[r#"
        unknown: 4 operations (register, linearizable)

        unknown: the register model does not know "rotate" (first at lines 5-6), which may change the state; if it does not, pass --skip "rotate"
        note: skipped 1 operation named "init"

        valid: 4 operations (register, linearizable)

        note: skipped 1 operation named "init"
        note: skipped 1 operation named "rotate"
    "#]].assert_eq(&format!(
        "{doubted}\n{}",
        of_file(&text, &settings).unwrap()
    ));
}

#[test]
fn a_lost_write_is_invalid_and_names_the_flag_for_knossoss_reading() {
    let lost = register("0 write 1 ok 1 | 0 read nil ok nil | 0 read nil ok 1");
    assert_eq!(lost.validity(), Validity::Invalid);
    assert!(lost.notes[0].contains("--ignore-null-reads"), "{lost}");
    let stale = register("0 read nil ok nil | 0 write 1 ok 1 | 0 write 2 ok 2 | 0 read nil ok 1");
    assert_eq!(stale.notes, [""; 0]);
}

#[test]
fn operations_that_touch_in_time_are_concurrent() {
    let text = edn(
        "1 write 2 ok 2 | 0 write 1 ok 1 | 0 read nil ok 1 | 0 read nil ok 1 | 2 read nil ok nil",
    );
    let timed = text.lines().zip([3, 5, 0, 1, 2, 5, 5, 6, 0, 1]);
    let timed: String = timed
        .map(|(line, time)| line.replace('}', &format!(" :time {time}}}\n")))
        .collect();
    assert_eq!(
        of_file(&timed, &Settings::new(DataModel::Register))
            .unwrap()
            .validity(),
        Validity::Unknown
    );
}

#[test]
fn errors_name_the_cause_and_the_line() {
    let sequential = Settings {
        level: Level::Sequential,
        ..Settings::new(DataModel::Queue)
    };
    let errors = [
        ("0 enqueue 1 ok 1", sequential),
        (
            "0 read nil ok nil | 0 write 1 ok 1",
            Settings::new(DataModel::Set),
        ),
        ("0 write 1 ok 1", Settings::new(DataModel::Queue)),
        (
            "0 write 1 ok 1 | 0 cas 2 ok 2",
            Settings::new(DataModel::Register),
        ),
    ];
    let errors = errors.map(|(operations, settings)| {
        format!("{}\n", of_file(&edn(operations), &settings).unwrap_err())
    });
    expect![[r#"
        the queue model cannot be checked for sequential; it supports linearizable
        the set model has no operation "write" (lines 3-4); models that fit: register
        the queue model has no operation "write" (lines 1-2); models that fit: register
        lines 3-4: the register model cannot use this value of cas: 2
    "#]]
    .assert_eq(&errors.concat());
}

#[test]
fn pairs_that_may_be_keys_decide_only_if_both_readings_agree() {
    let text = edn("0 write [1 5] ok [1 5] | 0 write [2 6] ok [2 6] | 1 read nil ok [1 5]");
    let settings = Settings::new(DataModel::Register);
    let guessed = of_file(&text, &settings).unwrap();
    assert_eq!(guessed.validity(), Validity::Unknown);
    assert!(
        guessed
            .summary()
            .contains("valid with --keys independent, and invalid with --keys single"),
        "{guessed}"
    );
    for (keys, expected) in [
        (Keys::Independent, Validity::Valid),
        (Keys::Single, Validity::Invalid),
    ] {
        let options = ReadOptions {
            keys: Some(keys),
            ..ReadOptions::default()
        };
        let (history, _) = read_with(text.as_bytes(), options).unwrap();
        let analysis = analyze(&history, &settings, &Limits::new(&|| Duration::MAX));
        assert_eq!(analysis.unwrap().validity(), expected);
    }
    assert_eq!(
        register("0 write [1 5] ok [1 5] | 1 read nil ok [1 5]").validity(),
        Validity::Valid
    );
    let stale = register("0 write [1 5] ok [1 5] | 0 write [1 6] ok [1 6] | 1 read nil ok [1 5]");
    assert_eq!(stale.validity(), Validity::Invalid);
}

#[test]
fn times_that_run_backwards_are_no_anomaly() {
    let text = edn("0 write 1 ok 1 | 0 write 2 ok 2 | 1 read nil ok 1");
    for (times, expected, warns) in [
        ([10, 20, 50, 60, 70, 80], Validity::Invalid, false),
        ([10, 20, 50, 60, 30, 40], Validity::Unknown, true),
        // A coarse clock cannot order the read and the write.
        ([10, 20, 30, 30, 30, 29], Validity::Unknown, true),
        // The read is stale by the times too.
        ([10, 20, 30, 60, 70, 69], Validity::Invalid, true),
    ] {
        let timed = text
            .lines()
            .zip(times)
            .map(|(line, time)| line.replace('}', &format!(" :time {time}}}\n")));
        let analysis = of_file(
            &timed.collect::<String>(),
            &Settings::new(DataModel::Register),
        )
        .unwrap();
        assert_eq!(
            (analysis.validity(), !analysis.warnings.is_empty()),
            (expected, warns),
            "{times:?}: {analysis}"
        );
    }
}

#[test]
fn a_finding_names_its_operations_as_the_file_does() {
    let text = r#"{"index":7,"process":"nemesis","type":"info","f":"cut"}
{"index":8,"time":41200000000,"process":"c4","type":"invoke","f":"write","key":"k93","value":9463,"node":"redis1"}
{"index":9,"time":41210000000,"process":5,"type":"invoke","f":"read","key":"k93"}
{"index":10,"time":41220000000,"process":"c4","type":"ok","f":"write","key":"k93","value":9463}
{"index":11,"time":41230000000,"process":5,"type":"fail","f":"read","key":"k93"}
{"index":12,"time":41310000000,"process":18,"type":"invoke","f":"read","key":"k93","node":"redis2"}
{"index":13,"time":41320000000,"process":18,"type":"ok","f":"read","key":"k93","value":null}
"#;
    let analysis = of_file(text, &Settings::new(DataModel::Register)).unwrap();
    expect![[r#"
        invalid: 3 operations (register, linearizable)

        key "k93" is not linearizable:
          process c4 wrote 9463      index 8-10   client of redis1  41.20 s
          process 18 then read null  index 12-13  client of redis2  41.31 s
        no order of the operations lets this read return null: an acknowledged write was lost
    "#]]
    .assert_eq(&analysis.to_string());
    let summary = analysis.summary();
    assert!(
        summary.starts_with("key \"k93\" is not linearizable at index 12-13: no order"),
        "{summary}"
    );
    assert_eq!(Vec::from_iter(analysis.events()), [0, 2, 4, 5]);
    let finding = &analysis.to_json()["findings"][0];
    assert_eq!(
        [
            &finding["key_value"],
            &finding["culprit"],
            &finding["context"][0]["process"]
        ],
        [&json!("k93"), &json!(1), &json!(5)]
    );
    assert!(finding["kind"].is_string(), "{finding}");
    expect![[r#"
        {
          "completion": {
            "index": 10,
            "line": 4,
            "order": 2,
            "time": 41220000000
          },
          "error": null,
          "f": "write",
          "invocation": {
            "index": 8,
            "line": 2,
            "order": 0,
            "time": 41200000000
          },
          "key": "k93",
          "label": null,
          "node": "redis1",
          "node_uncertain": true,
          "outcome": "ok",
          "process": "c4",
          "reference": "index 8-10",
          "result": 9463,
          "steps": [],
          "text": "wrote 9463",
          "value": 9463
        }"#]]
    .assert_eq(&format!("{:#}", finding["operations"][0]));
}

#[test]
fn anomalies_that_are_not_shown_are_counted() {
    let adds: String = (0..1312)
        .map(|element| format!("0 add {element} ok {element} | "))
        .collect();
    let analysis = of_file(
        &edn(&(adds + "0 read nil ok []")),
        &Settings::new(DataModel::Set),
    )
    .unwrap();
    assert!(
        analysis
            .to_string()
            .contains("\n20 of 1,312 lost elements are shown\n"),
        "{analysis}"
    );
    let totals =
        json!([{ "name": "lost element", "plural": "lost elements", "shown": 20, "found": 1312 }]);
    assert_eq!(analysis.to_json()["totals"], totals);
}

#[test]
fn a_read_without_a_value_is_a_read_of_nil() {
    for (operations, expected) in [
        ("0 txn [[:r :y]] ok [[:r :y]]", Validity::Valid),
        ("0 txn [1 [[:r :y]]] ok [1 [[:r :y]]]", Validity::Valid),
        (
            "0 txn [[:w :y 1] [:r :y nil]] ok [[:w :y 1] [:r :y]]",
            Validity::Invalid,
        ),
    ] {
        let analysis = of_file(&edn(operations), &Settings::new(DataModel::RwRegister));
        assert_eq!(analysis.unwrap().validity(), expected, "{operations}");
    }
}

#[test]
fn a_finding_has_the_error_and_the_node_of_a_completion() {
    let long = format!("1 :error \"{}\"", "x".repeat(1000));
    for (completion, expected) in [
        (
            "1 :exception {:via []} :error :timeout",
            "write 1 (error: timeout)",
        ),
        ("1 :error [:net 7]", "write 1 (error: [:net 7])"),
        ("1 :error \"a\\nb\"", "write 1 (error: a\\nb)"),
        (&long, "xx...)"),
        ("1", "write 1  lines 1-2  client of n1"),
        ("1 :error nil :node :n2", "write 1  lines 1-2  n2"),
    ] {
        let operations = format!("0 write 1 :node :n1 fail {completion} | 0 read nil ok 1");
        let report = register(&operations).to_string();
        assert!(report.contains(expected), "{report}");
    }
    let log = "0 invoke write 1\n0 fail write 1\t:timeout\n0 invoke read nil\n0 ok read 1";
    let json = analyzed(log, &Settings::new(DataModel::Register)).to_json();
    assert_eq!(json["findings"][0]["operations"][0]["error"], ":timeout");
}
