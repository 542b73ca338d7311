//! What a verdict says beyond itself: likely mistakes in the test, and violated levels.

use super::{TOPOLOGY, Test};

#[test]
fn a_loss_after_a_restart_says_if_nothing_is_on_a_disk() {
    for (folder, expected) in [("/tmp", true), ("/data", false)] {
        let server = format!(r#""sh", "-c", "touch {folder}/store; exec httpd -f""#);
        let topology = TOPOLOGY.replace(r#""httpd", "-f""#, &server) + "data_disk = true";
        let test = Test::new(&topology, "values.clear()");
        let empty_reads = "hint: no read ever returned a value";
        let said = test.expect(
            "test . --faults crash --keep-going --seed 1",
            1,
            empty_reads,
        );
        assert_eq!(
            said.contains("on no disk: one restarted"),
            expected,
            "{said}"
        );
    }
}

#[test]
fn a_loss_after_a_restart_counts_closed_files_in_the_directory_of_a_unit() {
    let head = TOPOLOGY.split_once("[machines.one]").unwrap().0;
    for (name, expected) in [("other", true), ("web", false)] {
        let unit = format!(
            r#"[machines.one]
image = "debian"
[machines.one.units."web.service"]
Install.WantedBy = "multi-user.target"
Service.ExecStartPre = "/usr/bin/install -D /dev/null /var/lib/{name}/store"
Service.ExecStart = "/usr/bin/systemd-socket-activate -a -l 80 /bin/true"
"#
        );
        let test = Test::new(&format!("{head}{unit}"), "values.clear()");
        let arguments = "test . --faults crash --keep-going --seed 1";
        let said = test.expect(arguments, 1, "hint: no read ever returned a value");
        let has_hint = said.contains("on no disk: one restarted");
        assert_eq!(has_hint, expected, "{said}");
    }
}

#[test]
fn a_pass_names_the_weakest_violated_level() {
    let topology = TOPOLOGY.replace("clients = 1", "clients = 2, consistency = 'sequential'");
    // The client that only reads never sees the registers of the other.
    let remark = "the history satisfies sequential, but violates linearizable";
    Test::new(&topology, "pass").expect("test .", 0, remark);
}

#[test]
fn a_weak_level_lets_writes_be_late_but_not_lost() {
    // Reads do not see `k1`, until `LATE` of them have followed the last change.
    let client = r#"
import json, sys
lists, misses = {}, 0
for line in sys.stdin:
    call = json.loads(line)
    parts = call["value"] if call["f"] == "txn" else []
    changes = any(f == "append" for f, _, _ in parts)
    if changes and len(parts) > 1:
        print('{"type": "fail"}')
        continue
    misses = 0 if changes else misses + (parts == [["r", "k1", None]])
    for part in parts:
        f, key, value = part
        if f == "append":
            lists.setdefault(key, []).append(value)
        else:
            part[2] = [] if key == "k1" and misses <= LATE else lists.get(key, [])
    print(json.dumps({"type": "ok", "value": parts or None}))
"#;
    let kind = "'append', consistency = 'read-committed'";
    let topology = TOPOLOGY.replace("\"register\"", kind).replace("2m", "3s");
    for (late, code, words) in [("1", 0, "passed"), ("1e9", 1, "was written to key \"k1\"")] {
        let test = Test::new(&topology, "pass");
        test.write("client.py", &client.replace("LATE", late));
        test.expect("test . --seed 1 --time 3s", code, words);
    }
}

#[test]
fn an_episode_that_suspects_a_loss_ends_early_and_is_replayed_with_its_mix() {
    let client = r#"
import json, sys
sets = {}
for line in sys.stdin:
    call = json.loads(line)
    elements = sets.setdefault(call["key"], [])
    if call["f"] == "add" and call["value"] != 9:
        elements.append(call["value"])
    print(json.dumps({"type": "ok", "value": elements if call["f"] == "read" else None}))
"#;
    let kind = "'set', consistency = 'eventual'";
    let topology = TOPOLOGY.replace("\"register\"", kind).replace("2m", "3s");
    let test = Test::new(&topology, "pass");
    test.write("client.py", client);
    test.expect("test . --for 3m --time 3m --jobs 1", 1, "[lost-data]");
    let run = "mvm-ci-runs/latest/failure";
    let mut saved = test.saved(run);
    assert!(saved["time_ms"].as_u64().unwrap() < 180_000, "{saved}");
    saved["mix"]["keys"] = 6.into();
    test.write(&format!("{run}/workload.json"), &saved.to_string());
    test.expect("replay", 1, "the mix of this run: normal load, 6 keys");
}

/// A queue or streams in a file. With `LOSSY`, the queue drops every tenth element.
const COLLECTIONS: &str = r#"
import fcntl, json, os, sys
for line in sys.stdin:
    call, answer = json.loads(line), {"type": "ok"}
    f, value = call["f"], call["value"]
    with open("lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        data = json.load(open("data")) if os.path.exists("data") else {}
        items = data.setdefault(str(call["key"]), [])
        if f in ("enqueue", "send") and not (LOSSY and value % 10 == 0):
            answer["value"] = len(items)
            items.append(value)
        elif f == "dequeue" and items:
            data["dequeues"] = count = data.get("dequeues", 0) + 1
            answer["value"] = items.pop(0)
            if count % 3 == 0:
                answer = {"type": "info", "error": "timeout"}
        elif f in ("drain", "setup"):
            answer["value"] = items[:]
            data.clear()
        elif f == "poll":
            start = max(value["from"], min(3, len(items)))
            gap = [{"gap": start}] * (start > value["from"])
            answer["value"] = gap + list(enumerate(items))[start:]
        with open("next", "w") as file:
            json.dump(data, file)
        os.replace("next", "data")
    print(json.dumps(answer), flush=True)
"#;

#[test]
fn a_queue_whose_dequeues_time_out_is_decided() {
    for (lossy, code, words) in [("False", 0, "passed"), ("True", 1, "[lost-data]")] {
        let test = Test::new(&TOPOLOGY.replace("register", "queue"), "pass");
        test.write("client.py", &COLLECTIONS.replace("LOSSY", lossy));
        let run = test.run_of(&test.expect("test . --time 3s", code, words));
        assert_eq!(test.saved(&run)["dequeues"], "until-unknown");
        test.expect("test . --for 1s --time 3s --jobs 1", code, words);
    }
}

#[test]
fn a_second_delivery_names_the_key_that_allows_it() {
    let test = Test::new(&TOPOLOGY.replace("register", "queue"), "pass");
    let repeating = COLLECTIONS.replace("= items[:]", "= items * 2");
    test.write("client.py", &repeating.replace("LOSSY", "False"));
    test.expect("test . --seed 1", 1, "valid with at_least_once = true");
}

#[test]
fn a_gap_over_acknowledged_events_needs_a_declared_retention() {
    for (rule, code) in [("", 1), ("verdict.allow.stream-gap = true", 0)] {
        let topology = TOPOLOGY.replace("register", "stream");
        let test = Test::new(&format!("{rule}{topology}"), "pass");
        test.write("client.py", &COLLECTIONS.replace("LOSSY", "False"));
        test.expect("test .", code, "[stream-gap]");
    }
}
