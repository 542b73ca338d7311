//! The assertions of a node, as the Antithesis SDK writes them to a file.

use std::{fs, process::Command};

use serde_json::{Value, json};

use crate::served::Served;

const OUTPUT: &str = "ANTITHESIS_SDK_LOCAL_OUTPUT";

#[test]
fn only_a_node_reports_properties() {
    let folder = tempfile::tempdir().unwrap();
    let [of_node, of_worker, data] =
        ["node.jsonl", "worker.jsonl", "worker"].map(|name| folder.path().join(name));
    let node = Served::start_with(folder, &[(OUTPUT, &of_node)]);
    // `Served` kills it on a panic too.
    let _worker = Served {
        process: Command::new(env!("CARGO_BIN_EXE_mvm-ci"))
            .args(["worker", "--label", "remote", "--data-dir"])
            .arg(data)
            .env("MVM_CI_SERVER", format!("http://127.0.0.1:{}", node.port))
            .env(OUTPUT, &of_worker)
            .spawn()
            .unwrap(),
        port: node.port,
        folder: None,
    };
    for label in ["linux", "remote"] {
        let job = json!({
            "kind": "process", "labels": [label], "timeout_ms": 50, "payload": {"script": "sleep 9"},
        });
        node.wait_for(&node.submit(&job), "failed");
    }
    assert!(!of_worker.exists());

    let lines = fs::read_to_string(of_node).unwrap();
    let count = |fields: Value| {
        let messages = lines.lines().flat_map(serde_json::from_str::<Value>);
        let fields = fields.as_object().unwrap();
        let fits = |message: &Value| {
            fields
                .iter()
                .all(|(key, value)| message["antithesis_assert"][key] == *value)
        };
        messages.filter(fits).count()
    };
    assert!(count(json!({"assert_type": "sometimes", "hit": false})) >= 20);
    assert_eq!(
        count(json!({"id": "worker: a job times out", "condition": true})),
        1
    );
    let violated = json!({"assert_type": "always", "hit": true, "condition": false});
    assert_eq!(count(violated), 0, "{lines}");
}
