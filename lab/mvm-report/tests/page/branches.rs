//! The results of `mvm-ci explain`, as text and on the time line.

use std::fs;

use serde_json::json;

use crate::{
    browser::{check_drawn, shown},
    documents::HOSTILE,
    text::between,
};

fn run() -> tempfile::TempDir {
    let run = tempfile::tempdir().unwrap();
    let events = [(1000, "early"), (4500, "inside"), (9000, "late")]
        .map(|(at_ms, text)| json!({"at_ms": at_ms, "event": "note", "text": text}).to_string());
    fs::write(run.path().join("events.jsonl"), events.join("\n")).unwrap();
    run
}

fn page(explanation: &str) -> String {
    let run = run();
    fs::write(run.path().join("explain.json"), explanation).unwrap();
    fs::read_to_string(mvm_report::write(run.path()).unwrap()).unwrap()
}

#[test]
fn the_plot_has_the_counts_of_branches_with_a_verdict() {
    let samples = [(2000, 0, 0), (4000, 1, 2), (5000, 12, 0)].map(|(at_ms, same, rest)| {
        json!({"at_ms": at_ms, "same": same, "other": rest, "passed": rest, "unknown": 3})
    });
    let findings = json!([{"text": HOSTILE, "events": [HOSTILE]}]);
    let file = json!({"ending": "interrupted", "samples": samples, "findings": findings});
    let html = page(&file.to_string());
    assert!(html.contains("The search ended early") && !html.contains("<img"));
    assert!(!page("{").contains("id=\"branches\""));
    let script = "<body><output></output><script>
        const counts = new Set();
        CanvasRenderingContext2D.prototype.fillText = text => {
            if (text.includes('/')) counts.add(text);
            document.querySelector('output').textContent = [...counts].join(' ');
        };
    </script>";
    if let Some(page) = shown(&html.replace("<body>", script)) {
        check_drawn(&page);
        assert_eq!(between(&page, "<output>", "</output>"), "12/12 1/5");
    }
}

#[test]
fn an_interval_has_its_faults_and_events() {
    let run = run();
    let faults = ["n1", "n2", "n3"].map(|name| json!({"fault": "kill", "machines": [name]}));
    let record = json!({"faults": faults, "spans_ms": [[0, 3999], [2000, 6000], [5001, 7000]]});
    fs::write(run.path().join("workload.json"), record.to_string()).unwrap();
    assert_eq!(
        mvm_report::describe_interval(run.path(), 4000, 5000),
        [
            "fault from 2.000 s to 6.000 s: n2: killed, and down until the lab starts it",
            "4.500 s: inside"
        ]
    );
}
