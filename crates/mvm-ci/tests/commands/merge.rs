//! `test --shard` and `merge` without machines. Real shards end as unfit for lack of a kernel, and
//! the tests then give them results.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::{Value, json};
use tempfile::TempDir;

const TOPOLOGY: &str = r#"
workload = { kind = "register", client = "etcd" }
[machines.one]
services.web.command = ["httpd", "-f"]
"#;

/// A directory with `a` and `b`, two checkouts of one test.
struct Project(TempDir);

impl Project {
    fn new() -> Project {
        let project = Project(tempfile::tempdir().unwrap());
        for name in ["a", "b"] {
            fs::create_dir(project.path(name)).unwrap();
            fs::write(project.path(name).join("topology.toml"), TOPOLOGY).unwrap();
        }
        project
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// Runs a command, whose words with `=` are its variables, and returns all that it printed.
    #[track_caller]
    fn expect(&self, line: &str, code: i32, words: &str) -> String {
        let output = Command::new(env!("CARGO_BIN_EXE_mvm-ci"))
            .args(line.split(' ').filter(|word| !word.contains('=')))
            .env_clear()
            .env("HOME", self.0.path())
            .envs(line.split(' ').filter_map(|word| word.split_once('=')))
            .current_dir(self.0.path())
            .output()
            .unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {said}");
        assert!(said.contains(words), "{line}: no {words:?} in {said}");
        said
    }

    /// Returns the directory of a new shard of pipeline 7, whose first test has this verdict.
    fn shard(&self, flags: &str, verdict: &str) -> PathBuf {
        let line = format!("CI_PIPELINE_ID=7 test --for 1s --kernel none --runs runs {flags}");
        let said = self.expect(&line, 4, "only `mvm-ci merge` checks");
        let directory = PathBuf::from(said.lines().next().unwrap().split_once(": ").unwrap().1);
        set(
            &directory,
            "/tests/0/result/episodes/0/verdict",
            json!(verdict),
        );
        set(
            &directory,
            "/tests/0/result/episodes/0/message",
            json!("<why>"),
        );
        directory
    }
}

fn set(shard: &Path, pointer: &str, value: Value) {
    let file = shard.join("shard.json");
    let mut record: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    *record.pointer_mut(pointer).unwrap() = value;
    fs::write(file, record.to_string()).unwrap();
}

#[test]
fn each_shard_is_needed_once() {
    let project = Project::new();
    project.expect("merge runs --junit junit.xml", 3, "found no shard");
    assert!(project.read("junit.xml").contains("<error"));
    assert!(!project.path("runs").exists());
    project.expect("merge runs --output out", 3, "report: out/report.html");
    project.shard("a --shard 1/2", "passed");
    project.expect("merge runs", 3, "unknown: shard 2/2 is missing");
    project.shard(
        "b --jobs 3 --shard auto CI_NODE_INDEX=2 CI_NODE_TOTAL=2",
        "passed",
    );
    project.expect("merge runs ./runs .", 0, "2 of 2 episodes passed");
    project.expect("merge runs typo", 3, "could not read \"typo\"");
    project.expect("merge runs --hunt-id 8", 3, "hunt ID is \"7\", not \"8\"");
    project.shard("a --shard 1/2", "passed");
    project.expect("merge runs", 3, "shard 1/2 is repeated");
}

#[test]
fn the_variables_of_our_own_jobs_select_the_shard_and_the_hunt() {
    let project = Project::new();
    let test = "MVM_CI_PUSH_ID=p MVM_CI_TAG= test a --for 1s --kernel none --runs runs --shard";
    let auto = format!("{test} auto MVM_CI_SHARD_INDEX=2 MVM_CI_SHARD_COUNT=3");
    let said = project.expect(&auto, 4, "shard-2-of-3-");
    assert!(!said.contains("environment variable"), "{said}");
    project.expect(&format!("{test} 1/3"), 4, "shard-1-of-3-");
    project.expect("merge runs --hunt-id p", 3, "shard 3/3 is missing");
    project.expect(&format!("{test} auto MVM_CI_SHARD_INDEX="), 2, "`shards`");
}

#[test]
fn a_shard_without_its_record_is_named() {
    let project = Project::new();
    let partial = project.shard("a --shard 1/1", "failed");
    fs::remove_file(partial.join("shard.json")).unwrap();
    project.shard("a --shard 1/1", "passed");
    let name = partial.file_name().unwrap().to_str().unwrap();
    project.expect("merge runs", 3, name);
    fs::remove_dir_all(partial).unwrap();
    fs::rename(project.path("runs"), project.path("shard-1-of-1-artifact")).unwrap();
    project.expect("merge .", 0, "1 of 1 episode passed");
}

#[test]
fn all_files_of_a_compose_project_are_compared() {
    let project = Project::new();
    let compose = "services:
  db: { image: 'archive:db.tar', env_file: settings, command: 'db $WORD $COMPOSE_PROJECT_NAME' }
  web: { extends: { file: base.yaml, service: web } }
x-mvm-ci: { workload: { kind: set, client: redis, port: 6379 } }";
    let files = [
        ("compose.yaml", compose),
        ("base.yaml", "services: { web: { image: 'oci:.' } }"),
        ("index.json", "{}"),
        ("db.tar", ""),
        (".env", "WORD=one"),
        ("settings", "SIZE=1"),
    ];
    for checkout in ["a", "b"].map(|name| project.path(name)) {
        fs::remove_file(checkout.join("topology.toml")).unwrap();
        for (name, text) in files {
            fs::write(checkout.join(name), text).unwrap();
        }
    }
    project.shard("a --shard 1/2", "passed");
    let same = project.shard("b --shard 2/2", "passed");
    project.expect("merge runs", 0, "2 of 2 episodes passed");
    fs::remove_dir_all(same).unwrap();
    for (name, text) in files {
        fs::write(project.path("b").join(name), format!("{text}\n")).unwrap();
    }
    project.shard("b --shard 2/2", "passed");
    let names = "differs in .env, base.yaml, compose.yaml, db.tar, index.json, settings";
    project.expect("merge runs", 3, names);
}

#[test]
fn all_outputs_show_the_same_conclusion() {
    let project = Project::new();
    let shard = project.shard("a --shard 1/1", "passed");
    let record = fs::read(shard.join("shard.json")).unwrap();
    let mut result = serde_json::from_slice::<Value>(&record).unwrap()["tests"][0]["result"].take();
    result["missing_of_roles"] = json!(["kill of db"]);
    result["repeated"] = json!([{"number": 1, "verdict": "unknown", "message": "QEMU died",
        "duration_ms": 1, "directory": "gone"}]);
    let exit = json!({"code": "exit", "effect": "remark", "message": "db exited"});
    let crash = json!({"code": "crash", "effect": "failed", "message": "db crashed",
        "details": ["its last line"]});
    for (verdict, code, evidence, words) in [
        ("passed", 0, json!([exit]), "kill of db"),
        ("failed", 1, json!([exit, crash]), "allow.crash = true"),
        ("failed", 1, json!([exit, crash]), "its last line"),
    ] {
        result["episodes"][0]["verdict"] = json!(verdict);
        result["episodes"][0]["evidence"] = evidence;
        set(&shard, "/tests/0/result", result.clone());
        let terminal = project.expect("merge runs --junit junit.xml", code, "of 1 episode passed");
        let said = project.expect("merge runs --json", code, "hunt_ended");
        let event: Value = serde_json::from_str(said.lines().next().unwrap()).unwrap();
        let file: Value = serde_json::from_str(&project.read("runs/verdict.json")).unwrap();
        for key in ["verdict", "message", "remarks", "evidence"] {
            assert_eq!([&file[key], &file["tests"][0][key]], [&event[key]; 2]);
        }
        let [junit, page] = ["junit.xml", "runs/report.html"].map(|name| project.read(name));
        assert!(!junit.contains("<error"), "{junit}");
        for output in [terminal, event.to_string(), junit, page] {
            for words in [words, "db exited", "episode-repeated", "QEMU died"] {
                assert!(output.contains(words), "no {words:?} in {output}");
            }
        }
    }
}

#[test]
fn a_shard_of_an_earlier_release_keeps_its_remarks() {
    let project = Project::new();
    let shard = project.shard("a --shard 1/1", "passed");
    let exit = json!({"machine": "one", "service": "web", "kind": "exit", "at_ms": 1,
        "status": "exit code 1", "fails": false, "count": 2, "lines": []});
    set(&shard, "/tests/0/result/policy", Value::Null);
    set(&shard, "/tests/0/result/exits", json!([exit]));
    set(&shard, "/tests/0/result/remarks", json!({"it is odd": 1}));
    for words in ["exited by itself 2 times", "it is odd"] {
        project.expect("merge runs --junit junit.xml", 0, words);
        assert!(project.read("junit.xml").contains(words));
    }
}

#[test]
fn coverage_adds_up() {
    let project = Project::new();
    let shards = ["a --shard 1/2", "a --shard 2/2"].map(|flags| project.shard(flags, "passed"));
    let hit = |shard: &Path, hit: &str, missed: &str| {
        let faults = json!([{"kind": hit, "targets": {"one": 1}}, {"kind": missed, "targets": {}}]);
        set(shard, "/tests/0/result/coverage/faults", faults);
    };
    hit(&shards[0], "kill", "power");
    project.expect("merge runs", 3, "these faults never happened: power");
    hit(&shards[1], "power", "kill");
    project.expect("merge runs", 0, "\npassed\n");
}

#[test]
fn a_foreign_shard_is_named_and_its_failure_does_not_count() {
    let project = Project::new();
    let own = ["a --shard 1/2", "a --shard 2/2"].map(|flags| project.shard(flags, "passed"));
    fs::write(project.path("b/module.py"), "").unwrap();
    for (flags, why) in [
        ("a --shard 1/3", "number of shards is 3, not 2"),
        ("a --shard 1/2 MVM_CI_SEED=5", "seed is 5"),
        (
            "a --shard 1/2 --time 5s",
            "flags are \"--for 1s --time 5s\"",
        ),
        ("a --shard 1/2 --hunt-id 6", "hunt ID is \"6\""),
        ("a b --shard 1/2", "number of tests is 2"),
        ("b --shard 1/2", "test b differs in module.py"),
    ] {
        let foreign = project.shard(flags, "failed");
        let words = format!("{} is foreign: its {why}", foreign.display());
        let said = project.expect("merge runs --hunt-id 7", 3, &words);
        assert!(said.contains("; it has a failure in "), "{said}");
        fs::remove_dir_all(foreign).unwrap();
    }
    set(&own[0], "/build", json!("other"));
    project.expect("merge runs", 3, "build of mvm-ci is other");
    project.shard("a --shard 1/2 --hunt-id 8", "passed");
    project.expect("merge runs", 3, "hunt ID is \"7\", not \"8\"");
}

#[test]
fn an_unfinished_shard_is_unknown_until_it_is_retried() {
    let project = Project::new();
    for (key, value, why) in [
        ("ended", json!(false), "was killed"),
        ("error", json!("no room"), "could not run: no room"),
        ("result/interrupted", json!(true), "was interrupted"),
        ("result/episodes", json!([]), "ran no episode"),
        ("result/episodes/0/verdict", json!("unfit"), "had an unfit"),
    ] {
        let shard = project.shard("a --shard 1/1", "passed");
        set(&shard, &format!("/tests/0/{key}"), value);
        project.expect("merge runs", 3, &format!("unknown: shard 1/1 {why}"));
    }
    let last = project.shard("a --shard 1/1", "passed");
    project.expect("merge runs", 0, "1 of 1 episode passed (one of 6 attempts)");
    set(&last, "/shard/index", json!(2));
    project.expect("merge runs", 3, "no valid index");
    set(&last, "/version", json!(2));
    project.expect("merge runs", 3, "its version is 2");
    fs::write(last.join("shard.json"), "{\"version\": 1,").unwrap();
    project.expect("merge runs", 3, "shard.json\": EOF");
}

#[test]
fn a_failure_outranks_a_retry_and_a_missing_shard_and_survives_a_move() {
    let project = Project::new();
    project.shard("a --shard 1/2", "failed");
    project.shard("a --shard 1/2", "passed");
    fs::rename(project.path("runs"), project.path("moved")).unwrap();
    fs::remove_dir_all(project.path("a")).unwrap();
    let merge = "merge moved --output out --junit junit.xml --json";
    let said = project.expect(merge, 1, "shard 2/2 is missing");
    let event: Value = serde_json::from_str(said.lines().next().unwrap()).unwrap();
    let episode = event["folder"].as_str().unwrap();
    let replay = format!("mvm-ci replay {episode} --test a");
    assert_eq!(event["replay"], replay);
    assert!(project.read("junit.xml").contains(&replay));
    let page = project.read("out/report.html");
    assert!(page.contains("&lt;why&gt;") && !page.contains("<why>"));
    let link = page
        .split_once("href=\"./")
        .unwrap()
        .1
        .split('"')
        .next()
        .unwrap();
    assert!(project.path("out").join(link).is_file(), "{link}");
    project.expect(&format!("merge {episode}"), 2, "it is a run directory");
    project.expect("merge moved --output junit.xml", 1, "could not write");
    fs::remove_dir_all(episode).unwrap();
    project.expect(merge, 1, "\"replay\":null");
}

#[test]
fn a_retry_does_not_hide_a_failure_that_was_not_yet_recorded() {
    let project = Project::new();
    let killed = project.shard("a --shard 1/1", "passed");
    set(&killed, "/tests/0/ended", json!(false));
    fs::create_dir(killed.join("run")).unwrap();
    fs::write(killed.join("run/verdict.json"), r#"{"verdict":"failed"}"#).unwrap();
    project.shard("a --shard 1/1", "passed");
    project.expect("merge runs", 3, "shard 1/1 has an unconfirmed failure");
}

#[test]
fn each_test_has_its_verdict() {
    let project = Project::new();
    project.shard("a b --shard 1/1", "passed");
    project.expect("merge runs", 3, "unknown: 1 of 2 tests passed");
    project.expect("test a b --kernel none", 4, "#host-unfit\n0 of 2 passed");
}

#[test]
fn only_a_complete_request_makes_a_shard() {
    let project = Project::new();
    project.expect("test a --shard 1/2 --seed 1", 2, "--for");
    for (flags, why) in [
        ("--shard 1/2", "a common seed"),
        ("--shard 0/2", "from 1 to 2"),
        ("--shard 2", "expected I/N"),
        ("--shard auto", "none of CI_NODE_INDEX"),
        ("--hunt-id 1", "--shard"),
    ] {
        project.expect(&format!("test a --for 1s {flags}"), 2, why);
    }
    project.expect(
        "CI_NODE_INDEX=1 CI_NODE_TOTAL=1 test a --for 1s --seed 1 --kernel none",
        4,
        "unfit",
    );
    project.expect("merge .", 3, "found no shard");
}
