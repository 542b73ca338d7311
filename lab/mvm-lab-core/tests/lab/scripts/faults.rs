//! Faults and captures in scripts, and the events that they leave.

use std::path::Path;

use mvm_lab_core::event::Event;
use mvm_script::ScriptTest;
use mvm_verdict::Verdict;
use serde_json::{Value, json};

use super::{folder, run, run_captured};

#[test]
fn what_is_wrong_with_a_machine_is_told_and_put_back() {
    let result = run(ScriptTest::load(&folder().join("faults.toml")).unwrap());
    let report = &result.report;
    assert_eq!(report.verdict(), Verdict::Passed, "{}", report.conclusion);
    let bands = bands(&report.folder);
    let jump = json!({"clock_jump": {"machine": "one", "seconds": -300.0}});
    assert_eq!(bands[0].fault, jump);
    assert!(bands[0].from < bands[1].from && bands[1].to < bands[0].to);
    let open = bands.iter().filter(|band| band.to.is_none());
    let open: Vec<&Value> = open.map(|band| &band.fault).collect();
    assert_eq!(open, [&json!({"hang": {"machine": "one"}})]);
}

#[test]
fn reverting_a_fault_leaves_the_others() {
    let result = run(ScriptTest::load(&folder().join("reverting.toml")).unwrap());
    let report = &result.report;
    assert_eq!(report.verdict(), Verdict::Passed, "{}", report.conclusion);
    let is_warning = |event: &&Event| matches!(event, Event::Warning { .. });
    assert_eq!(result.events.iter().find(is_warning), None);
    let bands = bands(&report.folder);
    assert!(bands.iter().all(|band| band.to.is_some()));
    let first = |name: &str| bands.iter().find(|band| !band.fault[name].is_null());
    let (pressure, restart) = (first("memory_pressure"), first("restart_service"));
    let (pressure, restart) = (pressure.unwrap(), restart.unwrap());
    assert_eq!(restart.to, Some(restart.from));
    assert!(pressure.from < restart.from && restart.to < pressure.to);
    // The report's list of faults has each band that the events have.
    let page = std::fs::read_to_string(report.folder.join("report.html")).unwrap();
    let listed = page.split(r#""bands":"#).nth(1).unwrap();
    let mut listed = serde_json::Deserializer::from_str(listed).into_iter::<Vec<Value>>();
    assert_eq!(listed.next().unwrap().unwrap().len(), bands.len());
}

#[test]
fn processes_stop_and_files_are_damaged() {
    let result = run(ScriptTest::load(&folder().join("processes_and_files.toml")).unwrap());
    let report = &result.report;
    assert_eq!(report.verdict(), Verdict::Passed, "{}", report.conclusion);
    let bands = bands(&report.folder);
    let open = bands.iter().filter(|band| band.to.is_none());
    assert_eq!(open.count(), 1, "the last crash");
    let warns = |event: &Event| matches!(event, Event::Warning { text } if text.starts_with("this fault never happened"));
    assert!(result.events.iter().any(warns));
}

#[test]
fn a_script_does_not_write_over_the_capture_of_its_run() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("captured.toml");
    std::fs::write(&file, "[machines.one]\n").unwrap();
    let script = "network.capture()\nnetwork.stop_capture()\n";
    std::fs::write(file.with_extension("py"), script).unwrap();
    let result = run_captured(ScriptTest::load(&file).unwrap(), true);
    let report = &result.report;
    assert_eq!(report.verdict(), Verdict::Passed, "{}", report.conclusion);
    let is_begun =
        |event: &&Event| matches!(event, Event::Note { text } if text.contains("capture of "));
    assert_eq!(result.events.iter().filter(is_begun).count(), 1);
}

/// A fault, and the lines of `events.jsonl` that begin and end it.
struct Band {
    key: (Value, Value),
    fault: Value,
    from: usize,
    to: Option<usize>,
}

fn bands(folder: &Path) -> Vec<Band> {
    let mut bands = Vec::new();
    let events = std::fs::read_to_string(folder.join("events.jsonl")).unwrap();
    for (number, line) in events.lines().enumerate() {
        let event: Value = serde_json::from_str(line).unwrap();
        if !event["id"].is_null() {
            bands.push(Band {
                key: (event["id"].clone(), event["machine"].clone()),
                fault: event["fault"].clone(),
                from: number,
                to: None,
            });
        }
        for id in event["ends"].as_array().into_iter().flatten() {
            let key = (id.clone(), event["machine"].clone());
            let mut open = bands.iter_mut().filter(|band| band.to.is_none());
            open.find(|band| band.key == key).expect(line).to = Some(number);
        }
    }
    bands
}
