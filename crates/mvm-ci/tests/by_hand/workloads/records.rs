//! `preload` and `value_bytes`, on real machines. The records are files in the test's folder, which
//! no checkpoint holds.

use super::{TOPOLOGY, Test, two_machines};

const BRANCHES: &str = r#"if f == "open":
        node = value["node"]
    elif f == "store":
        with open(key, "a") as file:
            print(value, file=file)
    elif f == "fetch":
        versions = open(key).read().split()
        answer["value"] = FETCHED
    elif f == "leader":"#;

fn with_records(topology: &str, keys: &str, fetched: &str) -> Test {
    let topology = topology.replace(r#"time = "1s""#, &format!("time = '3s', {keys}"));
    let test = Test::new(&topology, "pass");
    let branches = BRANCHES.replace("FETCHED", fetched);
    let client = test.read(".", "client.py");
    test.write(
        "client.py",
        &client.replace(r#"if f == "leader":"#, &branches),
    );
    test
}

#[test]
fn records_are_stored_rewritten_and_fetched_until_a_replica_has_caught_up() {
    let late = "versions[-1 if key in values else 0]; values[key] = 1";
    let test = with_records(TOPOLOGY, "value_bytes = 100", late);
    let said = test.expect("test . --cold", 0, "records compared: 20 on one");
    assert!(!said.contains("no record was rewritten"), "{said}");
    assert_eq!(test.read(".", "d20").find('\n'), Some(100));
}

#[test]
fn a_wrong_record_at_a_server_without_clients_fails_the_run() {
    let torn = "versions[-1][:-1] if node == 'two' and versions[1:] else versions[-1]";
    let test = with_records(&two_machines(), "preload = 1", torn);
    let said = test.expect(
        "test . --cold",
        1,
        "two has 1 wrong record of 1 compared: d1 has a value",
    );
    assert_eq!(test.saved(&test.run_of(&said))["broken"], "safety");
}

#[test]
fn a_client_that_mangles_records_or_has_none_is_no_violation() {
    let test = with_records(TOPOLOGY, "preload = 1", "repr(versions[-1])");
    test.expect(
        "test . --cold",
        3,
        "before any fault, one has 1 wrong record",
    );
    let client = test.read(".", "client.py");
    let refusal = "answer = {'type': 'fail', 'error': 'unsupported'}";
    test.write(
        "client.py",
        &client.replace("print(value, file=file)", refusal),
    );
    test.expect("test . --cold", 3, "the client does not support store");
}
