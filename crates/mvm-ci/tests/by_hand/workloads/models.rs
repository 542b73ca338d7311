//! Workloads with a model or a checker of the user's own.

use super::{TOPOLOGY, Test};

const MODEL: &str = "class Model:
    keys = 2
    def __init__(self): self.value = None
    def draw(self, random, unique): return random.choice([('write', unique), 'read'])
    def write(self, value): self.value = value
    def read(self): return self.value";

/// Checks the operations of one client.
const CHECKER: &str = r#"
import json, sys

values, verdict = {}, {"valid": True}
for event in map(json.loads, open(sys.argv[1])):
    if (event["type"], event["f"]) == ("invoke", "write"):
        values[event["key"]] = event["value"]
    elif (event["type"], event["f"]) == ("ok", "read") and event["value"] != values.get(event["key"]):
        verdict = {"valid": False, "reason": "a write is gone", "indexes": [event["index"]]}
print(json.dumps(verdict))
"#;

/// The trial of the model has at most 300 operations and the final reads.
const LATE_LOSS: &str = "if count > 330: values.clear()";

fn test(keys: &str, bug: &str) -> Test {
    let keys = format!("model = 'model.py'{keys}");
    let topology = TOPOLOGY.replace(r#"kind = "register""#, &keys);
    let test = Test::new(&topology.replace(r#"time = "1s""#, r#"time = "20s""#), bug);
    test.write("model.py", MODEL);
    test.write("check.py", CHECKER);
    test
}

#[test]
fn a_model_finds_a_violation_but_not_in_its_trial() {
    let test = test("", LATE_LOSS);
    let run = test.run_of(&test.expect("test .", 1, "return null: the model returns "));
    assert!(
        test.read(&run, "report.html")
            .contains("did read, and got null")
    );
    test.expect(&format!("check {run}"), 3, "pass --model FILE.py");
    test.expect(&format!("check {run} --model model.py"), 1, "(model.py:6)");
    test.write(
        "model.py",
        &MODEL.replace("return self.value", "return [self.value]"),
    );
    let said = test.expect("test .", 3, "either the model or the system");
    assert!(!said.contains("also, "), "{said}");
    test.expect(
        &format!("replay {run} --recorded"),
        1,
        "the failure recurred",
    );
}

#[test]
fn a_model_works_in_hunts_and_regression_tests() {
    repeat("", "the model returns ");
}

#[test]
fn a_checker_works_in_hunts_and_regression_tests() {
    repeat(", checker = 'python3 check.py'", "a write is gone");
}

fn repeat(keys: &str, finding: &str) {
    let test = test(keys, LATE_LOSS);
    test.expect("test . --for 1m --time 5s --jobs 1", 1, finding);
    let said = test.expect("regress --for 1m", 0, "regression test: ");
    let file = said.split_once("regression test: ").unwrap().1;
    let file = file.lines().next().unwrap();
    test.expect(&format!("test {file} --jobs 1"), 1, finding);
    test.write("client.py", &super::CLIENT.replace("BUG", "pass"));
    test.expect(&format!("test {file} --jobs 1"), 0, "times before, 0 of");
}

#[test]
fn both_replay_exactly_and_shrink_and_a_pack_needs_trust() {
    for keys in ["", ", checker = 'python3 check.py'"] {
        let test = test(keys, "if count > 120: values.clear()");
        let run = test.run_of(&test.expect("test . --deterministic", 1, "process 0 "));
        test.expect("replay", 1, "the replay is exact");
        test.expect("shrink", 0, "the smallest: 0 faults");
        test.expect(&format!("pack {run} --output run.mvmrun"), 0, "");
        test.expect("replay run.mvmrun", 2, "a model on the host");
    }
}

#[test]
#[ignore = "builds a Debian image, which takes minutes"]
fn the_template_finds_a_double_booking_only_at_read_committed() {
    let test = Test::new("", "");
    test.expect("init model seats", 0, "model.py");
    assert!(test.read("seats", "model.py").lines().count() < 30);
    test.expect("test seats", 1, "is not linearizable");
    test.expect("test seats --variant serializable", 0, "passed");
}
