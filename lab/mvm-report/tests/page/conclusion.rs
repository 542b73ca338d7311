//! The evidence for a verdict, on the pages of runs and hunts.

use mvm_report::{Inputs, render, render_hunt};
use mvm_verdict::{Code, Evidence, Policy, Scope, decide};
use serde_json::{Value, json};

fn pages(file: &Value) -> [String; 2] {
    let inputs = Inputs {
        verdict: Some(file.to_string()),
        ..Inputs::default()
    };
    [render(&inputs), render_hunt(&json!({"tests": [file]}))]
}

#[test]
fn both_pages_show_all_evidence_as_text() {
    let crash = Evidence::new(Code::Crash, "<x> crashed")
        .on("n<x>")
        .at(2500);
    let evidence = [
        crash.with_details(["<x> logged".to_owned()]),
        Evidence::new(Code::OutOfMemory, "no memory").at(2000),
        Evidence::new(Code::Exit, "db exited"),
    ];
    let conclusion = decide(&evidence, &Policy::default(), Scope::Whole);
    for page in pages(&json!({"verdict": "unknown", "evidence": conclusion})) {
        assert!(!page.contains("<x>"));
        for part in [
            "unknown: <b>crash</b> · n&lt;x&gt; · 2.500 s",
            "&lt;x&gt; logged",
            "doubt: <b>out-of-memory</b>",
            "allow.crash = [",
            Code::Crash.cause(),
            "Raise <code>memory_mib</code>",
            "docs/verdicts.md#exit",
            "db exited",
        ] {
            assert!(page.contains(part), "{part}");
        }
    }
}

#[test]
fn files_of_other_versions_keep_their_message_and_remarks() {
    for evidence in [Value::Null, json!([{"code": "newer"}])] {
        let mut file = json!({"verdict": "failed", "message": "it broke", "remarks": ["a hint"]});
        file["evidence"] = evidence;
        for page in pages(&file) {
            assert!(page.contains("it broke") && page.contains("a hint"));
        }
    }
}

#[test]
fn a_repeated_episode_has_no_verdict() {
    let episodes = json!([{"verdict": "unknown", "repeated": true}]);
    let [_, page] = pages(&json!({"verdict": "passed", "episodes": episodes}));
    assert!(page.contains("repeated</p>") && !page.contains("unknown</p>"));
}
