//! Models and checkers as real processes.

use std::{fs, path::PathBuf, time::Duration};

use mvm_check_core::{
    checkers::{Analysis, Limits, Validity, analyze, custom::doubt_lenient_checker},
    operations::{FailedCas, History, ReadOptions, read_with},
};

use super::*;
use crate::spec::{Request, tests::spec_in};

const SEATS: &str = include_str!("../../../../../cli/mvm-ci-core/templates/model/model.py");

/// Reads operations such as `ok book [1,7] true`, which follow each other.
fn history(operations: &str) -> History {
    let mut lines = String::new();
    for (process, operation) in operations.split("; ").enumerate() {
        let [kind, f, value, result] = operation.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{operation}");
        };
        for (kind, value) in [("invoke", value), (kind, result)] {
            lines +=
                &format!(r#"{{"process":{process},"type":"{kind}","f":"{f}","value":{value}}}"#);
            lines += "\n";
        }
    }
    read_with(lines.as_bytes(), ReadOptions::default())
        .unwrap()
        .0
}

fn check(history: &History, settings: &Settings) -> Analysis {
    let limits = Limits::new(&|| Duration::MAX);
    let mut analysis = analyze(history, settings, &limits).unwrap();
    doubt_lenient_checker(&mut analysis, history, settings, &limits);
    analysis
}

/// Returns the report, or the error of loading.
fn report(model: impl AsRef<[u8]>, operations: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("my model.py");
    fs::write(&path, model).unwrap();
    let settings = settings_of(path.to_str().unwrap());
    settings.map_or_else(
        |error| error,
        |it| check(&history(operations), &it).to_string(),
    )
}

#[track_caller]
fn expect(said: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| said.contains(part)), "{said}");
    assert!(
        !parts.contains(&"valid: ") || said.starts_with("valid"),
        "{said}"
    );
}

#[test]
fn a_register_in_python_agrees_with_the_built_in_one_on_recorded_histories() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let beside = root.join("../../../shared/histories");
    let folder = std::env::var_os("SHARED_HISTORIES").map_or(beside, PathBuf::from);
    let Ok(table) = fs::read_to_string(folder.join("etcd/expected.tsv")) else {
        println!("skipped: there are no recorded histories; SHARED_HISTORIES names their folder");
        return;
    };
    let own = settings_of(root.join("benches/register.py").to_str().unwrap()).unwrap();
    let mut options = ReadOptions::default();
    options.failed_cas = Some(FailedCas::Mismatch);
    assert!(table.lines().count() > 50);
    for (name, expected) in table.lines().skip(1).filter_map(|row| row.split_once('\t')) {
        let bytes = fs::read(folder.join("etcd").join(name)).unwrap();
        let (history, _) = read_with(&bytes[..], options).unwrap();
        let validities = [&own, &settings_of("register").unwrap()].map(|it| {
            analyze(&history, it, &Limits::new(&|| Duration::MAX))
                .unwrap()
                .validity()
        });
        let expected = match expected {
            "linearizable" => Validity::Valid,
            _ => Validity::Invalid,
        };
        assert_eq!(validities, [expected; 2], "{name}");
    }
}

#[test]
fn results_and_unknown_outcomes_are_checked() {
    let double = "ok book [1,7] true; ok book {\"guest\":8,\"seat\":1} true";
    let finding = [
        "invalid",
        "return true: the model returns false",
        "model.py:16",
        r#"{"1":7}"#,
    ];
    expect(&report(SEATS, double), &finding);
    let utf16 = SEATS.replace('\n', "\r\n");
    let utf16 = "\u{feff}".encode_utf16().chain(utf16.encode_utf16());
    expect(
        &report(Vec::from_iter(utf16.flat_map(u16::to_le_bytes)), double),
        &finding,
    );
    for (operations, expected) in [
        (
            "info book [1,7] null; ok bookings null []; ok bookings null [[1,7]]",
            "valid: ",
        ),
        ("fail book [1,7] null; ok bookings null [[1,7]]", "invalid"),
        ("ok book [1,7] 1", "return 1: the model returns true"),
        ("ok book [1,7] true; ok bookings null [[true,7]]", "invalid"),
        ("ok book [1,7] true; ok bookings null [[1.0,7]]", "valid: "),
        (
            "info book [1,7] null; ok cancel 1 true; ok cancel 1 true",
            "invalid",
        ),
        (
            "ok book [1,7] true; ok move 1 true",
            "no method for \"move\"",
        ),
    ] {
        expect(&report(SEATS, operations), &[expected]);
    }
}

#[test]
fn state_outside_the_model_and_large_numbers_give_no_false_alarm() {
    let model = |add| {
        format!(
            "import random\nclass Model:\n def __init__(self): self.n = 2**63 - 1\n items = []\n def add(self, by=1): {add}\n def get(self): return self.n"
        )
    };
    let operations = "ok add null null; ok get null 9223372036854775808";
    for (add, expected) in [
        ("self.n += by", "valid: "),
        ("self.items.append(by)", "has changed items"),
        (
            "self.n += int(random.random())",
            "has changed the module random",
        ),
    ] {
        expect(&report(model(add), operations), &[expected]);
    }
}

#[test]
fn a_model_that_accepts_any_result_is_unknown() {
    let operations = Vec::from_iter((0..12).map(|number| format!("ok get null {number}")));
    let said = report(
        "class Model:\n def get(self): return ...",
        &operations.join("; "),
    );
    expect(&said, &["unknown", "tests nothing"]);
}

#[test]
fn a_model_may_choose_and_leave_parts_open() {
    let model = "class Model:
    def __init__(self): self.free = {1, 2}
    def take_any(self, choose):
        seat = choose(self.free)
        self.free.remove(seat)
        return {'seat': seat, 'at': ...}
    def free_seats(self): return self.free";
    for (operations, expected) in [
        (
            r#"ok take-any null {"seat":2,"at":9}; ok free-seats null [1]"#,
            "valid: ",
        ),
        (
            "ok free-seats null [2,1]; info take-any null null; ok free-seats null [1]",
            "valid: ",
        ),
        (
            r#"ok take-any null {"seat":2,"at":9}; ok take-any null {"seat":2,"at":9}"#,
            "invalid",
        ),
        ("ok free-seats null [1,1]", "invalid"),
    ] {
        expect(&report(model, operations), &[expected]);
    }
}

#[test]
fn a_broken_model_is_unknown_with_its_file_and_line() {
    let operations = "ok book [1,7] true; ok cancel 1 true; ok bookings null []";
    for (from, to, expected) in [
        (
            "pop(seat, None)",
            "pop(9)",
            "model.py:23: KeyError: 9, in cancel with the value 1",
        ),
        (
            "pop(seat, None)",
            "pop(seat, exit())",
            "model.py:23: SystemExit",
        ),
        (
            "pop(seat, None)",
            "pop(seat, __import__('os').abort())",
            "model.py:23: Python ended",
        ),
        (
            "sorted(self.guests.items())",
            "b''",
            "model.py:25: a result must be like JSON",
        ),
        (
            "\n    def __init__(self) -> None:\n        self.",
            "\n\n    ",
            "has changed guests, which is outside self",
        ),
        ("def cancel", "def cancel(", "model.py:22: SyntaxError"),
        ("class Model", "class Seats", "a class named Model"),
    ] {
        let said = report(SEATS.replace(from, to), operations);
        assert!(!said.contains("valid: "), "{said}");
        expect(&said, &[expected]);
    }
}

#[test]
fn a_model_that_depends_on_the_order_of_a_dict_gives_no_false_alarm() {
    let model = SEATS.replace("sorted(", "list(");
    let booked = "info book [1,7] null; info book [2,8] null; ok book [3,9] true";
    let said = ["[[1,7],[2,8],[3,9]]", "[[2,8],[1,7],[3,9]]"]
        .map(|result| report(&model, &format!("{booked}; ok bookings null {result}")));
    assert!(said.iter().all(|it| !it.starts_with("invalid")), "{said:?}");
    expect(&said.concat(), &["the order of a dict"]);
}

#[test]
fn a_model_that_hangs_is_unknown_with_its_line() {
    let model = SEATS.replace(
        "sorted(self.guests.items())",
        "__import__('time').sleep(99)",
    );
    let expected = [
        "unknown",
        "model.py:26: the model did not return within 10s",
    ];
    expect(&report(model, "ok bookings null []"), &expected);
}

#[test]
fn a_checker_gives_its_verdict_as_json() {
    let lines = (0..12).map(|number| format!("ok count null {number}"));
    let history = history(&Vec::from_iter(lines).join("; "));
    let exact = "import json, sys; print('a log line'); print(json.dumps({'valid': all(e['value'] \
                 == e['process'] for e in map(json.loads, open(sys.argv[1])) if e['type'] == 'ok')}))";
    let rejects =
        r#"print('{"valid": false, "reason": "odd", "indexes": [3]}'); raise SystemExit(1)"#;
    let bound = exact.replace("== e['process']", "< 1000");
    for program in [exact, &bound] {
        let words = ["python3", "-S", "-c", program].map(str::to_owned).into();
        let folder = PathBuf::new();
        let checker = CustomChecker::Program(Arc::new(CheckerCommand { words, folder }));
        assert_eq!(
            check(&history, &checker.settings()).to_string(),
            "valid: 12 operations\n"
        );
    }
    for (program, expected) in [
        (rejects, &["invalid", "did count, and got 1", "odd"][..]),
        (
            "1 / 0",
            &["unknown", "exit code 1", "line 1", "ZeroDivisionError"],
        ),
        (
            r#"print('{"valid": true}'); raise SystemExit(2)"#,
            &["unknown", "exit code 2"],
        ),
        (
            r#"print('{"ok": true}')"#,
            &["unknown", "missing field `valid`"],
        ),
        (
            r#"print('{"valid": null, "reason": "hard"}')"#,
            &["unknown", "hard"],
        ),
        (
            r#"print('{"valid": true}')"#,
            &["valid: ", "warning: no falsification"],
        ),
    ] {
        let words = ["python3", "-S", "-c", program].map(str::to_owned).into();
        let folder = PathBuf::new();
        let checker = CustomChecker::Program(Arc::new(CheckerCommand { words, folder }));
        expect(&check(&history, &checker.settings()).to_string(), expected);
    }
}

fn load(model: &str) -> Result<Arc<Model>, String> {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("model.py"), model).unwrap();
    let text = "[machines.a]\n[workload]\nmodel = 'model.py'\nprogram = 'true'\nport = 1";
    Ok(spec_in(folder.path(), text, Request::default())?.model)
}

#[test]
fn a_model_that_would_leave_something_untested_is_refused() {
    for (from, to, expected) in [
        (
            r#"("cancel", seat), "#,
            "",
            r#"model.py:22: draw never returns "cancel""#,
        ),
        (r#"("cancel","#, r#"("drop","#, "no such method"),
        ("cancel", "open", "a control operation"),
        (r#"("cancel", seat)"#, "7", "draw must return a name"),
        (
            "        return sorted(",
            "        self.guests = {}; return sorted(",
            "no operation only reads",
        ),
        (
            r#"("cancel", seat)"#,
            r#"("cancel", -unique)"#,
            "cancel never changes self",
        ),
        ("keys = 3", "reads = ['list']", "reads has 'list'"),
        ("\"guest\": unique", "\"guest\": 2**63", "make it a string"),
        ("def draw", "def _draw", "needs a method draw"),
    ] {
        expect(&load(&SEATS.replace(from, to)).unwrap_err(), &[expected]);
    }
}

#[test]
fn draws_follow_the_seed_and_the_state_and_finals_read_what_is_there() {
    let model = load(
        "class Model:
    def __init__(self): self.files = {}
    def draw(self, random, unique):
        return ('stat', random.choice(sorted(self.files))) if self.files and random.random() < 0.5 else ('create', unique)
    def create(self, name): self.files[name] = name
    def stat(self, name): return self.files.get(name)",
    );
    let run = |seed| {
        let (mut generator, mut created) =
            (Generator::of(model.clone().unwrap(), seed), Vec::new());
        for _ in 0..20 {
            let call = generator.draw(0).unwrap();
            generator.record_completion(0, &call, Kind::Ok, &Value::Nil);
            assert_eq!(call.is_read(), created.contains(&call.value));
            created.extend((!call.is_read()).then_some(call.value));
        }
        let mut read = Vec::from_iter(generator.final_operations().into_iter().map(|it| it.value));
        read.sort_by_key(Value::as_int);
        assert_eq!(read, created);
        created
    };
    assert!(run(1) == run(1) && run(1) != run(2));
}
