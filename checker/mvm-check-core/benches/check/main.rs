//! Measures the checkers on recorded histories, and on a hundred thousand transactions.
//!
//! Prints one line of JSON per measurement; `cargo xtask bench check` prints them as a table.

// The lines are this program's output, and a measurement that cannot be made ends it.
#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    clippy::unwrap_used,
    missing_docs
)]

use std::{
    fs::File,
    io::{BufReader, Read as _},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use mvm_check_core::{
    checkers::{DataModel, Limits, Settings, Validity, analyze},
    operations::{History, HistoryLimits, Value, read},
};
use serde_json::json;

/// The measured files, relative to the folder of recorded histories.
const SINGLE: [(&str, DataModel); 8] = [
    ("kv/c50-ok.txt", DataModel::Kv),
    ("scale/cas5-1k-p10.jsonl.gz", DataModel::Register),
    ("scale/cas5-10k-p10.jsonl.gz", DataModel::Register),
    (
        "../trials/histories/cas-10k-unknown-outcomes.jsonl.gz",
        DataModel::Register,
    ),
    ("scale/reg-u-1k-p10.jsonl.gz", DataModel::Register),
    ("scale/reg-u-1k-p10-stale.jsonl.gz", DataModel::Register),
    ("scale/reg-u-10k-p10.jsonl.gz", DataModel::Register),
    ("scale/reg-u-10k-p10-stale.jsonl.gz", DataModel::Register),
];
/// For each of these, and for the transactions.
const GOAL_MS: f64 = 2000.0;
const GOAL_MB: f64 = 1000.0;

fn main() {
    // `cargo test --benches` only checks that the bench starts.
    let whole = std::env::args().any(|argument| argument == "--bench");
    let beside = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../shared/histories");
    let folder = std::env::var_os("SHARED_HISTORIES").map_or(beside, PathBuf::from);
    if whole && folder.is_dir() {
        recorded(&folder)
    } else {
        eprintln!("recorded histories are left out; SHARED_HISTORIES names their directory")
    }
    let count = if whole { 100_000 } else { 1000 };
    let text = transactions(count);
    let (history, _) = read(text.as_bytes(), HistoryLimits::default()).unwrap();
    let took = time_check(&history, DataModel::Append, Validity::Valid);
    print(
        &format!("{count} transactions on lists"),
        took,
        Some(GOAL_MS),
    );
}

fn recorded(folder: &Path) {
    let table = std::fs::read_to_string(folder.join("etcd/expected.tsv")).unwrap();
    let logs: Vec<(History, Validity)> = (table.lines().skip(1))
        .map(|line| {
            let (name, expected) = line.split_once('\t').unwrap();
            let expected = match expected {
                "linearizable" => Validity::Valid,
                _ => Validity::Invalid,
            };
            (load(&folder.join("etcd").join(name)), expected)
        })
        .collect();
    let twice = logs.iter().chain(&logs);
    let took = twice
        .map(|(log, expected)| time_check(log, DataModel::Register, *expected))
        .sum();
    print("etcd, 100 histories", took, Some(106.0));
    for (name, model) in SINGLE {
        let expected = if name.contains("stale") {
            Validity::Invalid
        } else {
            Validity::Valid
        };
        let history = load(&folder.join(name));
        print(name, time_check(&history, model, expected), Some(GOAL_MS));
    }
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let peak = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .unwrap();
    let kib: f64 = peak.trim().trim_end_matches(" kB").parse().unwrap();
    let name = "the most memory for any of them";
    println!(
        "{}",
        json!({ "name": name, "unit": "MB", "value": kib * 1024.0 / 1e6, "at_most": GOAL_MB })
    );
}

fn print(name: &str, took: Duration, at_most: Option<f64>) {
    let value = took.as_secs_f64() * 1000.0;
    let line = json!({ "name": name, "unit": "ms", "value": value, "at_most": at_most });
    println!("{line}");
}

fn load(path: &Path) -> History {
    let mut bytes = Vec::new();
    let mut file = BufReader::new(File::open(path).unwrap());
    if path.extension().is_some_and(|extension| extension == "gz") {
        flate2::read::GzDecoder::new(file).read_to_end(&mut bytes)
    } else {
        file.read_to_end(&mut bytes)
    }
    .unwrap();
    read(&bytes[..], HistoryLimits::default()).unwrap().0
}

fn time_check(history: &History, model: DataModel, expected: Validity) -> Duration {
    let mut settings = Settings::new(model);
    settings.initial = matches!(model, DataModel::Register | DataModel::Kv).then_some(Value::Nil);
    let begun = Instant::now();
    let limits = Limits::new(&|| Duration::MAX);
    let verdict = analyze(history, &settings, &limits).unwrap();
    let took = begun.elapsed();
    assert_eq!(verdict.validity(), expected, "{}", verdict.summary());
    took
}

/// Ten clients at once, each transaction with one append and one read, on lists of up to a hundred
/// elements.
fn transactions(count: usize) -> String {
    let (mut lines, mut lists) = (String::new(), vec![Vec::new(); count / 1000 * 10 + 10]);
    for round in 0..count / 10 {
        let mut answers = String::new();
        for process in 0..10 {
            let element = round * 10 + process;
            let first = element / 1000 * 10;
            let (written, shown) = (first + element % 10, first + element * 7 % 10);
            lists[written].push(element);
            let part = format!("[\"append\",{written},{element}],[\"r\",{shown}");
            let begin = format!("{{\"process\":{process},\"f\":\"txn\",\"type\":");
            lines += &format!("{begin}\"invoke\",\"value\":[{part},null]]}}\n");
            answers += &format!("{begin}\"ok\",\"value\":[{part},{:?}]]}}\n", lists[shown]);
        }
        lines += &answers;
    }
    lines
}
