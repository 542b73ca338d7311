//! Deterministic hunts, and the changes in a run's path.

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

use serde_json::{Value, json};

use super::{EXACT, Ran, Test};

const COMMANDS: &str = r#"
faults = { kinds = ["hang"] }
[machines.one]
services.web.command = ["httpd", "-f"]
[workload]
kind = "commands"
time = "1s"
servers = ["one"]
command = [
  { name = "first_a", machine = "one", run = "echo a >/tmp/first" },
  { name = "first_b", machine = "one", run = "echo b >/tmp/first" },
  { name = "serial_driver_wait", machine = "one", run = "sleep 1" },
]
"#;

/// Logs each execution on the host, and fails in the second and from the fifth on.
const COUNTING: &str = r#"
workload.run()
drawn = one.succeed("cat /tmp/first /proc/sys/kernel/random/uuid").split()
with open("LOG", "a") as log:
    print(*drawn, file=log)
assert len(open("LOG").readlines()) in (1, 3, 4), "planted"
"#;

fn read(folder: &Path, file: &str) -> Value {
    serde_json::from_slice(&fs::read(folder.join(file)).unwrap()).unwrap()
}

/// Repeats a run with another path. It must pass, and differ from the original.
#[track_caller]
fn branch(test: &Test, ran: &Ran, path: Value) -> Ran {
    with_path(test, ran, path).expect(3, "the test passed, but in another run")
}

fn with_path(test: &Test, ran: &Ran, path: Value) -> Ran {
    let mut record = ran.record();
    record["path"] = path;
    fs::write(ran.folder().join("simulation.json"), record.to_string()).unwrap();
    test.run(&format!("replay {}", ran.name()))
}

#[test]
fn episodes_branch_and_only_a_failure_that_replays_counts() {
    let test = Test::new(&[("topology.toml", COMMANDS)]);
    let log = test.path().join("log");
    test.write("test.py", &COUNTING.replace("LOG", log.to_str().unwrap()));
    let hunt = "test . --deterministic --for 5m --jobs 1 --seed 1 --junit junit.xml";
    let ran = test
        .expect(hunt, 1, "episode 2 took another course")
        .expect(1, "episode 4 failed again, and the replay is exact")
        .expect(1, "2 of 4 episodes passed")
        .expect(1, "resumed 2 runs");

    let log = fs::read_to_string(log).unwrap();
    let draws = Vec::from_iter(log.lines().map(|line| line.split_once(' ').unwrap()));
    assert!(draws[1] == draws[2] && draws[4] == draws[5], "{log}");
    assert_ne!(draws[0].0, draws[1].0, "first_ commands take turns");
    assert_eq!(
        BTreeSet::from_iter(draws.iter().map(|draw| draw.1)).len(),
        4
    );

    let (mut verdicts, mut faults) = (Vec::new(), 0);
    for entry in fs::read_dir(ran.folder().parent().unwrap()).unwrap() {
        let folder = entry.unwrap().path();
        if !folder.join("events.jsonl").exists() {
            continue;
        }
        verdicts.push(read(&folder, "verdict.json")["exit_code"].as_u64().unwrap());
        faults += read(&folder, "workload.json")["faults"]
            .as_array()
            .unwrap()
            .len();
    }
    verdicts.sort_unstable();
    assert_eq!(verdicts, [0, 0, 1, 3]);
    assert_eq!(
        ran.after("\nhang").trim(),
        faults.to_string(),
        "replays add no coverage"
    );
    let junit = fs::read_to_string(test.path().join("junit.xml")).unwrap();
    let mut suites = junit.split("<testsuite ");
    let second = suites.find(|suite| suite.contains("episode 2")).unwrap();
    assert!(
        second.contains("<error") && !second.contains("<failure"),
        "{junit}"
    );
    test.expect("replay", 1, EXACT).expect(1, &ran.name());
}

#[test]
fn edits_during_a_hunt_confirm_a_failure_only_if_the_replay_runs() {
    for (edit, code, words) in [
        ("# comment", 1, "episode 2 failed again with the same steps"),
        ("]", 1, "episode 2 failed again, and the replay is exact"),
        (
            "[",
            3,
            "episode 2 failed from a saved state, and was not replayed",
        ),
    ] {
        let test = Test::new(&[("topology.toml", COMMANDS)]);
        let script = format!(
            r#"
import os
workload.run()
os.chdir({:?})
if os.path.exists("passed"):
    with open("topology.toml", "a") as topology:
        print({edit:?}, file=topology)
    if {code} == 3:  # Its inputs cannot be kept.
        os.mkdir(os.environ["out"] + "/inputs.json.part")
    assert False, "planted"
open("passed", "w").close()
"#,
            test.path()
        );
        test.write("test.py", &script);
        let hunt = "test . --deterministic --for 5m --jobs 1 --seed 1 --junit junit.xml";
        let ran = test.expect(hunt, 1, words);
        let line = ran.after("\nepisode 2   ");
        let second = Path::new(&line[line.find('/').unwrap()..]);
        let file = read(second, "verdict.json");
        assert_eq!(file["exit_code"], code);
        let events = fs::read_to_string(second.join("events.jsonl")).unwrap();
        let last: Value = events.lines().last().unwrap().parse().unwrap();
        for key in ["verdict", "message", "evidence"] {
            assert_eq!(last[key], file[key]);
        }
        // After an unknown one, the third episode fails from a new root. The hunt has a suite too.
        let junit = fs::read_to_string(test.path().join("junit.xml")).unwrap();
        assert_eq!(junit.matches("<failure").count(), 2, "{junit}");
    }
}

#[test]
fn paths_replace_and_redraw_the_faults_that_have_not_begun() {
    let test = Test::new(&[("topology.toml", COMMANDS)]);
    let line = "test . --deterministic --seed 1 --faults hang,stop,pause --time 20s";
    let ran = test.expect(line, 0, "passed");
    let faults = |ran: &Ran| read(&ran.folder(), "workload.json")["faults"].take();
    let original = faults(&ran);
    let after_first = |change| json!([{ "at": { "point": "fault 1" }, "faults": change }]);

    let mut late = original[0].clone();
    late["at_ms"] = 40_000.into();
    let replace = |fault: &Value| json!({ "replace": { "faults": [fault], "time_ms": 0 } });
    let replaced = branch(&test, &ran, after_first(replace(&late)));
    assert_eq!(faults(&replaced), json!([original[0], late]));

    // It comes during the long wait for the late fault.
    let redraw = json!({ "redraw": { "seed": 1, "time": Duration::from_secs(1) } });
    let redraw = json!({ "at": { "time": Duration::from_secs(20) }, "faults": redraw });
    let redrawn = branch(&test, &ran, json!([after_first(replace(&late))[0], redraw]));
    let drawn = faults(&redrawn);
    let starts = drawn.as_array().unwrap()[1..].iter();
    let last_ms = starts.map(|fault| fault["at_ms"].as_u64().unwrap()).max();
    assert!((10_000..40_000).contains(&last_ms.unwrap()), "{drawn}");
    test.expect(&format!("replay {}", redrawn.name()), 0, EXACT);

    late["machines"] = json!(["none"]);
    with_path(&test, &ran, after_first(replace(&late))).expect(3, "no such machine");
    with_path(&test, &ran, after_first(json!("flood"))).expect(3, "could not read the run's path");
}

#[test]
fn paths_reseed_running_and_paused_guests() {
    let test = Test::script(
        r#"
import time
start_all()
n2.pause()
time.sleep(600)
n2.resume()
for machine in (n1, n2):
    print(machine.name, "drew", machine.succeed("md5sum /run/mvm/sdk/random"))
"#,
    );
    let ran = test.expect("test . --deterministic --seed 1", 0, "passed");
    let path = |seed| json!([{ "at": { "time": Duration::from_secs(9) }, "seed": seed }]);
    let runs = [1, 1, 2].map(|seed| branch(&test, &ran, path(seed)));
    for words in ["n1 drew", "n2 drew"] {
        assert_eq!(runs[0].after(words), runs[1].after(words));
        assert_ne!(runs[0].after(words), runs[2].after(words));
    }
}
