//! Registers and texts: small histories against every order, planted faults, and recorded histories with known verdicts.

use std::{
    fs::File,
    io::{BufReader, Read as _},
    path::{Path, PathBuf},
};

use super::*;
use crate::operations::{Event, Kind, Operation, Outcome, Value};

/// A small generator of numbers, the same from the same seed.
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % bound as u64) as usize
    }
}

/// What becomes of the value; nothing if the answer does not fit. Written apart from the product's rules on purpose.
fn next(value: &Value, operation: &Operation) -> Option<Value> {
    let Operation { given, answer, .. } = operation;
    let text = |value: &Value| value.as_text().unwrap_or_default().to_owned();
    match operation.function {
        Function::Read => (value == answer).then(|| value.clone()),
        Function::Get => (text(value) == text(answer)).then(|| value.clone()),
        Function::Write | Function::Put => Some(given.clone()),
        Function::Append => Some(Value::text(text(value) + &text(given))),
        Function::Cas => {
            let pair = given.as_list().unwrap();
            match (*value == pair[0], operation.outcome) {
                (true, Outcome::Ok | Outcome::Info) => Some(pair[1].clone()),
                (false, Outcome::Fail) => Some(value.clone()),
                _ => None,
            }
        }
        _ => unreachable!(),
    }
}

/// Tries every order.
fn explains(value: &Value, left: &[&Operation]) -> bool {
    let required = |one: &&&Operation| one.outcome != Outcome::Info;
    let Some(first) = left.iter().filter(required).map(|one| one.returned).min() else {
        return true;
    };
    (0..left.len())
        .filter(|place| left[*place].called < first)
        .any(|place| {
            let mut rest = left.to_vec();
            let operation = rest.remove(place);
            next(value, operation).is_some_and(|value| explains(&value, &rest))
        })
}

/// A few operations with answers that are often possible, and often not.
fn random(random: &mut Random, functions: &[&str], values: usize, unique: bool) -> String {
    let (mut lines, mut open, mut written) = (String::new(), vec![None; 4], 0);
    let mut calls = 4 + random.below(6);
    while calls > 0 || open.iter().any(Option::is_some) {
        let process = random.below(4);
        let Some(called) = open[process].take() else {
            if calls > 0 {
                calls -= 1;
                let function = functions[random.below(functions.len())];
                written += 1;
                let value = match unique {
                    true => written,
                    false => random.below(values),
                };
                let given = match function {
                    "cas" => format!("[{} {value}]", random.below(values)),
                    "read" | "get" => "nil".to_owned(),
                    "put" | "append" => format!("\"{value}\""),
                    _ => value.to_string(),
                };
                lines += &format!("{process} invoke {function} {given}\n");
                open[process] = Some((function, given));
            }
            continue;
        };
        let (function, given) = called;
        let how = match (function, random.below(8)) {
            (_, 0) => "info",
            ("cas", 1..4) => "fail",
            _ => "ok",
        };
        let value = match function {
            "read" if random.below(4) == 0 => "nil".to_owned(),
            "read" => random.below(values).to_string(),
            "get" => {
                let digits = (0..random.below(3)).map(|_| random.below(values).to_string());
                format!("\"{}\"", digits.collect::<String>())
            }
            _ => given,
        };
        lines += &format!("{process} {how} {function} {value}\n");
    }
    lines
}

#[test]
fn small_histories_are_judged_as_by_trying_every_order() {
    for (model, functions, values, unique) in [
        (
            Model::Register,
            &["read", "read", "write", "cas"][..],
            3,
            false,
        ),
        (Model::Register, &["read", "read", "write"], 5, true),
        (Model::Register, &["read", "write", "cas"], 2, false),
        (Model::Kv, &["get", "put", "append"], 2, false),
    ] {
        let mut seen = [0; 2];
        for seed in 0..4000 {
            let lines = random(&mut Random(seed), functions, values, unique);
            let history = history(&lines);
            let effective = |one: &&Operation| match one.outcome {
                Outcome::Ok => true,
                Outcome::Fail => one.function == Function::Cas,
                Outcome::Info => !matches!(one.function, Function::Read | Function::Get),
            };
            let all: Vec<&Operation> = history.operations().iter().filter(effective).collect();
            let expected = match explains(&Value::Nil, &all) {
                true => Validity::Valid,
                false => Validity::Invalid,
            };
            seen[usize::from(expected == Validity::Valid)] += 1;
            let verdict = judged(&lines, Options::new(model));
            assert_eq!(
                verdict.validity(),
                expected,
                "seed {seed}:\n{lines}{verdict:#?}"
            );
            assert_eq!(
                online(&history, model).validity(),
                expected,
                "online, seed {seed}:\n{lines}"
            );
        }
        assert!(
            seen.iter().all(|count| *count > 200),
            "{functions:?}: {seen:?}"
        );
    }
}

fn events(history: &History) -> Vec<Event> {
    let mut events = Vec::new();
    for operation in history.operations() {
        let event = |index: u32, kind, value: &Value| Event {
            index: index.into(),
            time: 0,
            process: operation.process,
            kind,
            function: operation.function,
            key: Some(operation.key.clone()),
            value: value.clone(),
            node: None,
            error: operation.has_error.then(|| Value::text("?")),
        };
        events.push(event(operation.called, Kind::Invoke, &operation.given));
        let kind = match operation.outcome {
            Outcome::Ok => Kind::Ok,
            Outcome::Fail => Kind::Fail,
            Outcome::Info => Kind::Info,
        };
        if operation.returned != u32::MAX {
            events.push(event(operation.returned, kind, &operation.answer));
        }
    }
    events.sort_by_key(|event| event.index);
    events
}

fn online(history: &History, model: Model) -> Verdict {
    let mut judge = Online::new(model, 10_000_000).unwrap();
    for event in events(history) {
        judge.push(event).unwrap();
    }
    judge.finish().unwrap()
}

#[test]
fn a_fault_is_told_while_the_run_goes_on() {
    let lines =
        "0 invoke write 1\n0 ok write 1\n0 invoke read nil\n0 ok read nil\n0 invoke write 2\n";
    let mut judge = Online::new(Model::Register, 1000).unwrap();
    let mut verdicts = Vec::new();
    for event in events(&history(lines)) {
        judge.push(event).unwrap();
        verdicts.push(judge.verdict_so_far().validity());
    }
    use Validity::{Invalid, Valid};
    assert_eq!(verdicts, [Valid, Valid, Valid, Invalid, Invalid]);
}

/// A register that is asked by five clients. `fault` may change what a write leaves, given the value before, or what a read shows.
fn simulated(seed: u64, mut fault: impl FnMut(usize, &mut i64, Option<i64>)) -> String {
    let mut random = Random(seed);
    let (mut value, mut open) = (0, [None; 5]);
    let (mut lines, mut calls) = ("0 invoke write 0\n0 ok write 0\n".to_owned(), 0);
    while calls < 2000 {
        let process = random.below(5);
        if let Some((function, shown)) = open[process].take() {
            lines += &format!("{process} ok {function} {shown}\n");
            continue;
        }
        calls += 1;
        if random.below(2) == 0 {
            let (given, old) = (random.below(5) as i64, value);
            value = given;
            fault(calls, &mut value, Some(old));
            lines += &format!("{process} invoke write {given}\n");
            open[process] = Some(("write", given));
        } else {
            let mut shown = value;
            fault(calls, &mut shown, None);
            lines += &format!("{process} invoke read nil\n");
            open[process] = Some(("read", shown));
        }
    }
    lines
}

#[test]
fn planted_faults_of_a_register_are_found() {
    let register = Options::new(Model::Register);
    for seed in 0..10 {
        let sound = judged(&simulated(seed, |_, _, _| {}), register);
        assert_eq!(sound.validity(), Validity::Valid, "seed {seed}: {sound:#?}");
        // From some time on, one write in ten is lost.
        let lost = simulated(seed, |call, value, old| {
            if let Some(old) = old.filter(|_| call > 500 && call % 10 == 0) {
                *value = old;
            }
        });
        let lost = judged(&lost, register);
        assert_eq!(lost.validity(), Validity::Invalid, "seed {seed}");
        assert!(lost.findings[0].sentences[0].contains("which nothing explains"));
        // Some reads come from a copy that is never brought up to date.
        let stale = simulated(seed, |call, value, old| {
            if old.is_none() && call % 20 == 0 {
                *value = 0;
            }
        });
        let stale = judged(&stale, register);
        assert_eq!(stale.validity(), Validity::Invalid, "seed {seed}");
    }
}

#[test]
fn a_limit_makes_it_unknown_and_says_which() {
    // Nothing tells in which order the writes took effect, until the last read, which none explains.
    let (mut calls, mut answers) = (String::new(), String::new());
    for process in 0..40 {
        calls += &format!("{process} invoke append \"{process}-\"\n");
        answers += &format!("{process} ok append \"{process}-\"\n");
    }
    let lines = calls + &answers + "0 invoke get nil\n0 ok get \"x\"";
    let history = history(&lines);
    let limited = |bytes, time: &dyn Fn() -> Duration| {
        let mut limits = Limits::new(time);
        limits.bytes = bytes;
        check(&history, Options::new(Model::Kv), &limits).unwrap()
    };
    for (verdict, limit) in [
        (limited(1 << 20, &|| Duration::MAX), "memory limit"),
        (limited(1 << 20, &|| Duration::ZERO), "time limit"),
    ] {
        assert_eq!(verdict.validity(), Validity::Unknown);
        let [doubt] = &verdict.doubts[..] else {
            panic!("{verdict:?}");
        };
        assert_eq!(doubt.operations, 41);
        assert!(doubt.reason.contains(limit), "{doubt:?}");
    }
}

/// Where recorded histories are, if they are.
fn recorded() -> Option<PathBuf> {
    let beside = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../shared/histories");
    let folder = std::env::var_os("SHARED_HISTORIES").map_or(beside, PathBuf::from);
    folder.is_dir().then_some(folder)
}

#[test]
fn recorded_histories_get_their_known_verdicts() {
    let Some(folder) = recorded() else {
        println!("skipped: there are no recorded histories; SHARED_HISTORIES names their folder");
        return;
    };
    for (kind, model) in [
        ("etcd", Model::Register),
        ("kv", Model::Kv),
        ("scale", Model::Register),
    ] {
        let folder = folder.join(kind);
        let table = std::fs::read_to_string(folder.join("expected.tsv")).unwrap();
        let mut all = 0;
        for line in table.lines().skip(1) {
            let fields: Vec<&str> = line.split('\t').collect();
            let expected = match fields.contains(&"linearizable") {
                true => Validity::Valid,
                false => Validity::Invalid,
            };
            let file = BufReader::new(File::open(folder.join(fields[0])).unwrap());
            let history = match fields[0].ends_with(".gz") {
                true => {
                    let mut text = Vec::new();
                    flate2::read::GzDecoder::new(file)
                        .read_to_end(&mut text)
                        .unwrap();
                    read(&text[..], HistoryLimits::default())
                }
                false => read(file, HistoryLimits::default()),
            };
            let (history, cut_off) =
                history.unwrap_or_else(|error| panic!("{}: {error}", fields[0]));
            assert_eq!(cut_off, None);
            let limits = Limits::new(&|| Duration::MAX);
            let verdict = check(&history, Options::new(model), &limits).unwrap();
            assert_eq!(verdict.validity(), expected, "{}: {verdict:#?}", fields[0]);
            all += 1;
        }
        assert!(all >= 6, "{kind} has {all} histories");
    }
}

#[test]
fn an_answer_that_nothing_explains_comes_with_the_writes_that_show_it() {
    let done = |operation: &str| format!("0 invoke {operation}\n0 ok {operation}\n");
    let lines = ["write 1", "write 2", "cas [2 3]"].map(done).concat();
    let verdict = judged(
        &(lines + "1 invoke read nil\n1 ok read 2"),
        Options::new(Model::Register),
    );
    let expected = [
        "process 1 was answered 2 by read (events 6 to 7), which nothing explains",
        "before that answer, the register could only be 3",
        "earlier, process 0 did write 2 (events 2 to 3)",
        "earlier, process 0 did cas [2,3] (events 4 to 5)",
    ];
    assert_eq!(verdict.findings[0].sentences, expected);
}
