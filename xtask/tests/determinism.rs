//! Keeps the host's clock and tokio's random choices out of code that runs in a deterministic run. `mvm-clock` has the rules.

// Helpers of tests may unwrap as tests do.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::{Path, PathBuf};

const SIMULATED: [&str; 5] = [
    "lab/mvm-agent/src/client",
    "lab/mvm-lab-core/src",
    "lab/mvm-script/src",
    "lab/mvm-share/src",
    "lab/mvm-workload-core/src",
];

/// Files and folders of those that are exempt, with the reason.
const ON_HOST: [(&str, &str); 17] = [
    (
        "lab/mvm-lab-core/src/inputs/run.rs",
        "it compares the times of the host's files",
    ),
    (
        "lab/mvm-lab-core/src/postmortem/mod.rs",
        "it follows the deterministic part",
    ),
    (
        "lab/mvm-lab-core/src/checkpoint",
        "a deterministic run has no checkpoints",
    ),
    ("lab/mvm-lab-core/src/cluster_cache", "the same"),
    ("lab/mvm-lab-core/src/runner/preparation.rs", "the same"),
    ("lab/mvm-script/src/preparation", "the same"),
    (
        "lab/mvm-lab-core/src/cluster_test.rs",
        "Rust tests run on host time",
    ),
    (
        "lab/mvm-lab-core/src/control",
        "it serves people, after the deterministic part",
    ),
    (
        "lab/mvm-lab-core/src/connectivity.rs",
        "it measures the host",
    ),
    (
        "lab/mvm-lab-core/src/runner/mod.rs",
        "the real date of a run's start is recorded",
    ),
    (
        "lab/mvm-lab-core/src/container/images.rs",
        "images are imported before the run",
    ),
    (
        "lab/mvm-lab-core/src/machine/container/start.rs",
        "packing is awaited within `on_host`",
    ),
    (
        "lab/mvm-workload-core/src/clients",
        "they run in the clients' machine",
    ),
    (
        "lab/mvm-workload-core/src/connections.rs",
        "it watches only clients on the host",
    ),
    (
        "lab/mvm-workload-core/src/preflight.rs",
        "it precedes the run",
    ),
    (
        "lab/mvm-workload-core/src/checker.rs",
        "it runs within `blocking`",
    ),
    ("lab/mvm-workload-core/src/pool/solo/check.rs", "the same"),
];

/// Returns the rules that a source breaks, outside its tests.
fn breaches(source: &str) -> Vec<&'static str> {
    let source = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let lines = source.lines().filter(|line| !line.trim().starts_with("//"));
    let code: String = lines.flat_map(str::split_whitespace).collect();
    let code = code.replace("runtime::", "");
    let imports = |owner: &str, name: &str| {
        let start = format!("use{owner}::");
        let mut imports = code.split(&start).skip(1);
        imports.any(|import| import.split(';').next().unwrap().contains(name))
    };
    let reads_host_clock = code.contains("SystemTime::now")
        || code.contains("time::Instant::now")
        || imports("std", "Instant") && code.contains("Instant::now");
    let is_biased = |select: &str| select.starts_with("biased;");
    let rules = [
        (
            reads_host_clock,
            "use `mvm_clock::Instant` or `mvm_clock::unix_time`",
        ),
        (
            code.contains("tokio::time") || imports("tokio", "time::"),
            "use the timers of `mvm_clock`",
        ),
        (code.contains("spawn_blocking"), "use `mvm_clock::blocking`"),
        (
            code.contains("tokio::fs") && !code.contains("on_host("),
            "await files within `mvm_clock::on_host`",
        ),
        (
            !code.split("select!{").skip(1).all(is_biased),
            "begin each `select!` with `biased;`",
        ),
    ];
    rules
        .into_iter()
        .filter_map(|(is_broken, rule)| is_broken.then_some(rule))
        .collect()
}

fn sources(path: PathBuf) -> Vec<PathBuf> {
    match fs::read_dir(&path) {
        _ if path.file_stem().unwrap() == "tests" => Vec::new(),
        Ok(entries) => entries
            .flat_map(|entry| sources(entry.unwrap().path()))
            .collect(),
        Err(_) => Vec::from_iter(Some(path).filter(|path| path.extension() == Some("rs".as_ref()))),
    }
}

#[test]
fn simulated_code_waits_only_through_the_clock_of_the_lab() {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let exempt = ON_HOST.map(|(path, _)| crates.join(path));
    assert!(exempt.iter().all(|path| path.exists()));
    let mut complaints = Vec::new();
    for path in SIMULATED
        .iter()
        .flat_map(|folder| sources(crates.join(folder)))
    {
        if !exempt.iter().any(|exempt| path.starts_with(exempt)) {
            let rules = breaches(&fs::read_to_string(&path).unwrap());
            complaints.extend(
                rules
                    .iter()
                    .map(|rule| format!("{}: {rule}", path.display())),
            );
        }
    }
    assert!(complaints.is_empty(), "{}", complaints.join("\n"));
}

#[test]
fn each_rule_catches_its_breach() {
    for source in [
        "use std::{io, time::{Duration, Instant}};\nfn f() { Instant::now(); }",
        "use tokio::{sync::Mutex,\n time::sleep};",
        "tokio::task::spawn_blocking(work)",
        "tokio::fs::read(path).await",
        "tokio::select! {\n a = b => c }",
    ] {
        assert_eq!(breaches(source).len(), 1, "{source}");
    }
    let allowed = "use mvm_clock::Instant;\nInstant::now(); select! {\n // Why.\n biased; }";
    assert_eq!(breaches(allowed), [""; 0]);
}
