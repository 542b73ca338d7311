//! Properties in workloads, hunts, replays and shrinking.

use serde_json::Value;

use super::{CLIENT, TOPOLOGY, Test};

const SDK: &str = r#"
print('Assertion output will be sent to: "file"\n')
def check(kind, name, condition):
    body = dict(id=name, message=name, assert_type=kind, hit=True, must_hit=True, condition=condition)
    with open(os.environ["ANTITHESIS_SDK_LOCAL_OUTPUT"], "a") as file:
        print(json.dumps({"antithesis_assert": body}), file=file)
"#;

/// Has the client run `statement` before each response.
fn set_client(test: &Test, statement: &str) {
    let client = CLIENT.replace("    BUG", statement);
    test.write("client.py", &format!("{SDK}{client}"));
}

fn with_client(statement: &str) -> Test {
    let test = Test::new(TOPOLOGY, "pass");
    set_client(&test, statement);
    test
}

#[test]
fn a_violation_ends_the_faults_and_only_the_same_one_reproduces_it() {
    let test = with_client("check('always', 'a', count != 20)");
    let said = test.expect("test . --time 1h", 1, "always \"a\": false on client 0");
    let saved = test.saved(&test.run_of(&said));
    assert_eq!([&saved["broken"], &saved["property"]], ["property", "a"]);
    let mut endless = saved.clone();
    endless["time_ms"] = 3_600_000.into();
    test.write(
        &format!("{}/workload.json", test.run_of(&said)),
        &endless.to_string(),
    );
    set_client(
        &test,
        "check('always', 'b', f != 'setup'); check('always', 'a', count != 20)",
    );
    test.expect("replay", 1, "the property \"a\" was violated again");
    set_client(&test, "check('always', 'b', False)");
    test.expect("replay", 1, "\"a\" was not violated, but \"b\" was");
}

#[test]
fn a_violation_ends_the_start() {
    let test = with_client("if f == 'setup': check('always', 'a', False); time.sleep(3600)");
    let said = test.expect("test .", 1, "always \"a\": false on client 1");
    assert_eq!(test.saved(&test.run_of(&said))["property"], "a");
    test.expect("replay", 1, "\"a\" was violated again");
    test.write("test.py", "workload.run()");
    test.expect("test .", 1, "SafetyViolation: property violated");
}

#[test]
fn a_pass_mentions_an_unfinished_message() {
    let test = with_client(
        r#"if count == 1 and 'begun' not in dir(): begun = open(os.environ['ANTITHESIS_SDK_LOCAL_OUTPUT'], 'a').write('{"antithesis_assert":{')"#,
    );
    for command in ["test .", "test . --for 1s"] {
        test.expect(command, 0, "; an SDK message was cut off");
    }
}

#[test]
fn a_hunt_without_properties_has_a_suite_only_for_findings() {
    let test = Test::new(TOPOLOGY, "pass");
    let said = test.expect("test . --for 1s --junit junit.xml", 0, "passed");
    let has_suite = test.read(".", "junit.xml").contains(" hunt\"");
    assert_eq!(has_suite, said.contains("\npassed; "), "{said}");
}

#[test]
fn a_hunt_lists_known_failures_and_needs_all_properties() {
    let test = with_client("check('always', 'a', count != 20); check('sometimes', 'rare', False)");
    let hunt = "test . --for 1s --known-failure a";
    let said = test.expect(
        &format!("{hunt} --json --junit junit.xml"),
        3,
        "--excuse rare",
    );
    assert!(test.read(".", "junit.xml").contains("--excuse rare"));
    let last = said.lines().rfind(|line| line.starts_with('{')).unwrap();
    let last: Value = serde_json::from_str(last).unwrap();
    assert_eq!(last["verdict"], "unknown");
    assert_eq!(last["result"]["exit_code"], 3);
    let run = last["known_failures"]["a"]["first_run"].as_str().unwrap();
    test.expect(&format!("replay {run}"), 0, "\"a\" was violated again");
    test.expect(
        &format!("{hunt} --excuse rare"),
        0,
        "known failure \"a\" in ",
    );
}

#[test]
fn a_known_failure_is_shrunk_although_its_client_exits() {
    let test = with_client(
        "if count == 1 and not os.path.exists(once := os.environ['ANTITHESIS_OUTPUT_DIR'] + '/../once'): open(once, 'w'); check('always', 'a', False); sys.exit(1)",
    );
    let run = test.run_of(&test.expect("test . --known-failure a", 0, "known to fail"));
    test.expect(&format!("shrink {run}"), 0, "it failed in 10 of 10");
}
