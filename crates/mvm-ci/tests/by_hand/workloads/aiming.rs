//! Aimed faults find a window between two file calls, and a replay finds it again.

use super::{TOPOLOGY, Test};

/// On request, the server rewrites a file in place. It needs the content at each start.
const SERVER: &str = r#"['sh', '-c', '''
test -e /data/meta && ! test -s /data/meta && echo TORN
test -p /tmp/ask || mkfifo /tmp/ask
httpd -f &
while :; do read -r line </tmp/ask && echo new >/data/meta; done''']
data_disk = true"#;

/// This one rewrites the file at each start.
const RESTARTING: &str = r"['sh', '-c', '''
if test -e /data/meta && ! test -s /data/meta; then echo TORN; else echo new >/data/meta; fi
exec httpd -f''']
data_disk = true";
const UPDATE: &str = "kinds = ['kill', 'update'], operations.update.begin = 'echo >/tmp/ask'";

fn topology(server: &str, faults: &str) -> String {
    TOPOLOGY
        .replace(r#"["httpd", "-f"]"#, server)
        .replace("port = 80", "port = 80, forbidden_logs = ['^TORN']")
        .replace("kinds = []", faults)
}

#[test]
fn a_kill_within_an_operation_is_named_and_replayed() {
    let topology = topology(SERVER, UPDATE);
    let test = Test::new(&topology, "pass");
    let hit = "killed before write /data/meta, during update";
    let run = test.run_of(&test.expect("test . --time 15s --seed 1", 1, hit));
    for file in ["verdict.json", "report.html"] {
        assert!(test.read(&run, file).contains(hit), "{file}");
    }
    let said = test.expect(&format!("replay {run}"), 1, hit);
    assert!(said.contains("(aimed at write /data/meta)"), "{said}");

    let fixed = topology.replace(">/data/meta", ">>/data/log");
    let replay = format!("replay {run} --test .");
    test.write("topology.toml", &topology.replace("/meta", "/moved"));
    test.expect(&format!("{replay} --repeat 1"), 1, "TORN");
    test.write("topology.toml", &fixed);
    test.expect(&replay, 0, "missed its point: write /data/meta");
    test.write(
        "topology.toml",
        &fixed.replace("kinds =", "only.web = ['-stop'], kinds ="),
    );
    test.expect(&replay, 0, "does not allow tracing");
}

#[test]
fn a_regression_test_follows_its_window_and_needs_its_operation() {
    let topology = topology(SERVER, UPDATE);
    let test = Test::new(&topology, "pass");
    test.expect("test . --time 15s --seed 1", 1, "during update");
    let said = test.expect("regress --for 1m", 0, "regression test: ");
    let mut lines = said.lines();
    let file = lines.find_map(|it| it.strip_prefix("regression test: "));
    let run = format!("test {}", file.unwrap());
    let fixed = topology.replace(">/data/meta", ">>/data/log");
    for (topology, code, words) in [
        (&topology.replace("/meta", "/moved"), 1, "TORN"),
        (&fixed.replace("/tmp/ask'", "/tmp/ask; false'"), 3, "update"),
        (&fixed, 0, "times before, 0 of"),
    ] {
        test.write("topology.toml", topology);
        let said = test.expect(&run, code, words);
        assert!(!said.contains("no fault was aimed"), "{said}");
    }
}

#[test]
fn a_kill_within_a_recovery_is_replayed_exactly_and_shrunk() {
    let test = Test::new(&topology(RESTARTING, "kinds = ['kill']"), "pass");
    let hit = "killed before write /data/meta, during recovery";
    test.expect("test . --deterministic --time 20s --seed 1", 1, hit);
    test.expect("replay", 1, "the replay is exact");
    test.expect("shrink", 0, "1 fault");
}

#[test]
fn a_power_loss_is_aimed_unless_stop_is_ruled_out() {
    // A call that always fails is no point.
    let step = "rmdir /data/absent 2>/dev/null; echo >>/data/log";
    let appends = format!("['sh', '-c', 'httpd -f & while sleep 0.1; do {step}; done']");
    let server = format!("{appends}\ndata_disk = true");
    let test = Test::new(&topology(&server, "kinds = ['power'], aim = true"), "pass");
    let hit = "/data/log, during normal work";
    let said = test.expect("test . --for 20s --time 5s --seed 1", 0, "power hit");
    let runs = std::fs::read_dir(test.0.path().join("mvm-ci-runs")).unwrap();
    let events = String::from_iter(
        runs.flat_map(|it| std::fs::read_to_string(it.unwrap().path().join("events.jsonl"))),
    );
    assert!(events.contains(hit), "{said}");
    assert!(!(events + &said).contains("/data/absent"), "{said}");
    let said = test.expect("test . --time 5s --faults power,stop,-stop", 0, "passed");
    assert!(!said.contains("file point"), "{said}");
}
