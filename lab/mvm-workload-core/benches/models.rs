//! Measures a register that is written as a user's model, beside the built-in one.
//!
//! Prints one line of JSON per measurement; `cargo xtask bench check` prints them as a table.

// The lines are this program's output, and a measurement that cannot be made ends it.
#![allow(clippy::print_stdout, clippy::unwrap_used, missing_docs)]

use std::{
    fs::File,
    io::BufReader,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use flate2::read::GzDecoder;
use mvm_check_core::{
    checkers::{Limits, analyze},
    operations::{HistoryLimits, read},
};
use mvm_workload_core::models::settings_of;
use serde_json::json;

const HISTORIES: [&str; 3] = ["cas5-10k-p10", "reg-u-10k-p10", "reg-u-10k-p10-stale"];

fn main() {
    // `cargo test --benches` only checks that the bench starts.
    if !std::env::args().any(|argument| argument == "--bench") {
        return;
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let beside = root.join("../../../shared/histories");
    let folder = std::env::var_os("SHARED_HISTORIES").map_or(beside, PathBuf::from);
    let own = root.join("benches/register.py");
    for name in HISTORIES {
        let file = File::open(folder.join(format!("scale/{name}.jsonl.gz"))).unwrap();
        let input = BufReader::new(GzDecoder::new(file));
        let (history, _) = read(input, HistoryLimits::default()).unwrap();
        let [built_in, python] = ["register", own.to_str().unwrap()].map(|model| {
            let begun = Instant::now();
            let limits = Limits::new(&|| Duration::MAX);
            let analysis = analyze(&history, &settings_of(model).unwrap(), &limits).unwrap();
            (begun.elapsed().as_secs_f64() * 1000.0, analysis.validity())
        });
        assert_eq!(built_in.1, python.1);
        let goal = (10.0 * built_in.0).max(5000.0);
        for (model, ms, at_most) in [
            ("built in", built_in.0, None),
            ("in Python", python.0, Some(goal)),
        ] {
            let name = format!("{name}, {model}");
            println!(
                "{}",
                json!({ "name": name, "unit": "ms", "value": ms, "at_most": at_most })
            );
        }
    }
}
