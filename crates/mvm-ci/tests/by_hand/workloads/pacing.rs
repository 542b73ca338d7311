//! The faults of an episode end with their hunt.

use serde_json::Value;

use super::{TOPOLOGY, Test};

/// Each kill costs half of an episode's 30 s in waits, and hardly any instructions.
#[test]
fn waits_use_up_a_hunt_except_in_virtual_time() {
    let topology = TOPOLOGY
        .replace(r#""httpd", "-f""#, "'sh', '-c', 'sleep 15; exec httpd -f'")
        .replace(r#", time = "1s""#, "")
        .replace(r#"[], every = "1s""#, "['kill'], aim = false, every = '5s'");
    let test = Test::new(&topology, "pass");
    let [normal, deterministic] = ["", " --deterministic"].map(|flag| {
        let hunt = format!("test . --for 1s --jobs 1 --seed 1{flag}");
        let said = test.expect(&hunt, 0, "1 of 1 episode passed");
        let run = said
            .split_whitespace()
            .find(|it| it.contains("mvm-ci-runs/"));
        let record = test.read(run.unwrap(), "workload.json");
        let record: Value = serde_json::from_str(&record).unwrap();
        record["faults"].as_array().unwrap().len()
    });
    assert!(
        normal <= 2 && deterministic >= 4,
        "{normal}, {deterministic}"
    );
}
