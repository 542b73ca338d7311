//! `mvm-ci init`, and the scenarios that run without a clone.

use std::{fs, path::Path, process::Command};

/// Runs a command that must end with this code, and returns its standard output and error.
#[track_caller]
fn run(folder: &Path, arguments: &str, code: i32) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mvm-ci"));
    command.args(arguments.split(' ')).current_dir(folder);
    let output = command.env_remove("MVM_CI_RUNS").output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{arguments}: {said}");
    said
}

fn folder() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

#[test]
fn the_default_template_passes() {
    let folder = folder();
    assert!(run(folder.path(), "init", 0).ends_with("run it: mvm-ci test .\n"));
    run(folder.path(), "test .", 0);
}

#[test]
fn each_template_is_a_test() {
    let folder = folder();
    for template in [
        "script",
        "workload",
        "model",
        "assertions",
        "etcd",
        "postgresql",
        "redis",
    ] {
        run(folder.path(), &format!("init {template} new/{template}"), 0);
        run(folder.path(), &format!("test --list new/{template}"), 0);
    }
}

#[test]
#[ignore = "builds a Debian image, which takes minutes"]
fn the_test_of_the_readme_finds_lost_writes() {
    let readme = include_str!("../../../../README.md");
    let after = |start: &str, end: &str| {
        readme
            .split_once(start)
            .unwrap()
            .1
            .split_once(end)
            .unwrap()
            .0
    };
    let folder = folder();
    fs::create_dir(folder.path().join("redis")).unwrap();
    fs::write(
        folder.path().join("redis/topology.toml"),
        after("```toml\n", "```"),
    )
    .unwrap();
    let command = "test redis --faults power";
    assert!(readme.contains(command));
    let said = run(folder.path(), command, 1);
    assert!(said.contains("is not linearizable"), "{said}");
}

#[test]
fn nothing_is_written_into_a_folder_that_has_a_test() {
    for (file, template) in [("client.py", "workload"), ("test.py", "etcd")] {
        let folder = folder();
        fs::write(folder.path().join(file), "mine").unwrap();
        let said = run(folder.path(), &format!("init {template}"), 2);
        assert!(said.contains(file), "{said}");
        assert_eq!(fs::read(folder.path().join(file)).unwrap(), b"mine");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}

#[test]
fn examples_are_listed_first_and_load_without_a_clone() {
    let folder = folder();
    let said = run(folder.path(), "test --list", 0);
    let names = said.lines().filter_map(|line| line.split(' ').next());
    let examples = Vec::from_iter(names.take_while(|name| *name != "simple-network"));
    assert!(
        examples.contains(&"etcd-workload") && !examples.contains(&"cluster"),
        "{said}"
    );
    run(
        folder.path(),
        &format!("test --list {}", examples.join(" ")),
        0,
    );
}

#[test]
fn a_users_test_comes_before_an_example_of_its_name() {
    let folder = folder();
    fs::write(folder.path().join("web.toml"), "[machines.one]\n").unwrap();
    fs::write(folder.path().join("web.py"), "start_all()\n").unwrap();
    assert!(run(folder.path(), "test --list web", 0).contains("web.py"));
    fs::create_dir(folder.path().join("etcd")).unwrap();
    assert!(run(folder.path(), "test etcd", 2).contains("topology.toml"));
}

#[test]
fn lists_are_json_on_request() {
    let folder = folder();
    fs::write(folder.path().join("bad.toml"), "[").unwrap();
    for (names, code, key) in [
        ("", 0, "about"),
        (" power", 0, "about"),
        (" bad", 2, "error"),
    ] {
        let said = run(folder.path(), &format!("test --list --json{names}"), code);
        assert!(!said.is_empty());
        for line in said.lines() {
            let test: serde_json::Value = serde_json::from_str(line).unwrap();
            assert!(test["name"].is_string() && test[key].is_string(), "{line}");
        }
    }
}
