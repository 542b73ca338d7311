//! Several tests by one command: none hides another, and what became of them is told in one place.

use std::{
    fs,
    path::Path,
    process::{Command, Output},
};

use mvm_machine_core::{cache::Cache, debian::ROOTS};

fn write(folder: &Path, name: &str, script: &str) {
    let topology = "[machines.one]\nmemory_mib = 128\n";
    fs::write(folder.join(format!("{name}.toml")), topology).unwrap();
    fs::write(folder.join(format!("{name}.py")), script).unwrap();
}

/// `mvm-ci test` in a folder with four tests: one fails, one the lab is in trouble with, and one is no Python.
fn run(folder: &Path, arguments: &[&str]) -> Output {
    write(
        folder,
        "good",
        "with subtest('a step'):\n    one.succeed('true')\n",
    );
    write(
        folder,
        "bad",
        "with subtest('a step'):\n    assert 1 == 2, 'no'\n",
    );
    write(folder, "trouble", "raise MachineError('smoke')\n");
    write(folder, "broken", "one.succeed('true'\n");
    let mut command = Command::new(env!("CARGO_BIN_EXE_mvm-ci"));
    command.args(["test", "--runs", "runs"]).args(arguments);
    command.current_dir(folder).output().unwrap()
}

#[test]
fn a_failure_hides_no_other_test() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let arguments = [
        "broken",
        "bad",
        "good",
        "trouble",
        "good.toml",
        "--jobs",
        "2",
        "--junit",
        "junit.xml",
        "--seed",
        "7",
    ];
    let output = run(folder.path(), &arguments);
    let told = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{told}");
    assert!(told.contains("\n2 of 5 passed\n"), "{told}");
    for line in [
        "good | ",
        "MVM_CI_SEED=7",
        "AssertionError: no",
        "MachineError: smoke",
        "broken.py",
    ] {
        assert!(told.contains(line), "{line:?} in {told}");
    }
    let summary = told.split("\n\n").last().unwrap();
    let verdicts = ["s  passed", "s  unknown", "s  failed"].map(|word| summary.find(word).unwrap());
    assert!(verdicts.is_sorted(), "{summary}");
    let junit = fs::read_to_string(folder.path().join("junit.xml")).unwrap();
    for part in [
        "tests=\"5\" skipped=\"0\" failures=\"1\" errors=\"2\"",
        "<testcase name=\"a step\" classname=\"bad\"",
        "<testcase name=\"the run\" classname=\"trouble\"",
        "type=\"assertion\"",
    ] {
        assert!(junit.contains(part), "{part} in {junit}");
    }
    let runs = fs::read_dir(folder.path().join("runs")).unwrap().flatten();
    let runs = runs.filter(|run| run.path().join("verdict.json").exists());
    assert_eq!(runs.count(), 4);
}

#[test]
fn tests_are_repeated_and_chosen_by_their_names() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let output = run(
        folder.path(),
        &["bad", "good", "--filter", "oo", "--repeat", "2", "--json"],
    );
    let told = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{told}");
    assert!(told.contains("2 of 2 passed"), "{told}");
    let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    let lines: Vec<serde_json::Value> = lines.map(Result::unwrap).collect();
    assert!(lines.iter().all(|line| line["folder"].is_string()));
    assert_eq!(lines.last().unwrap()["runs"][1]["verdict"], "passed");
    let listed = run(folder.path(), &["bad", "good", "--filter", "oo", "--list"]);
    let listed = String::from_utf8_lossy(&listed.stdout);
    assert!(
        listed.starts_with("good ") && listed.lines().count() == 1,
        "{listed}"
    );
    let none = run(folder.path(), &["bad", "--filter", "nothing"]);
    assert_eq!(none.status.code(), Some(2));
}

/// The scripts of the repository, those that need no image of Debian.
#[test]
fn the_simple_network_is_a_script_too() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let scenario = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scenarios/simple-network");
    let mut command = Command::new(env!("CARGO_BIN_EXE_mvm-ci"));
    command.args(["test", "--runs", "runs"]).arg(scenario);
    let output = command.current_dir(folder.path()).output().unwrap();
    let told = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(0), "{told}");
    let starting = told.find("=== Starting all VMs ===").unwrap();
    assert!(starting < told.find("node1: ").unwrap(), "{told}");
    assert!(
        !told.contains("booting") && !told.contains("agent up"),
        "{told}"
    );
}

#[test]
fn a_package_that_does_not_exist_is_named() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    write(folder.path(), "typo", "start_all()\n");
    let topology = "[machines.one]\nimage = \"debian\"\npackages = [\"jq\", \"ngnix\"]\n";
    fs::write(folder.path().join("typo.toml"), topology).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_mvm-ci"));
    command.args(["test", "--runs", "runs", "typo"]);
    let output = command.current_dir(folder.path()).output().unwrap();
    let told = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(4), "{told}");
    assert!(told.contains("could not install ngnix"), "{told}");
    let logged = String::from_utf8_lossy(&output.stderr);
    let has = |phase: &str| logged.contains(&format!("building the Debian image: {phase}"));
    assert!(
        has("downloading (step 1 of 4)") && !has("installing"),
        "{logged}"
    );
    assert!(!logged.contains("mvm_machine"), "{logged}");
}

/// Runs the command `$@` with so much room in a folder, and tells last what is left there.
const WITH_ROOM: &str = "\
mount -t tmpfs -o size=\"$ROOM\" none \"$FOLDER\"
code=0; \"$@\" || code=$?
echo \"left: $(find \"$FOLDER\" -type f -size +0)\"
exit $code";

/// Runs a test with so much room in a folder of the cache; `None` where that cannot be.
fn told_with_room(
    folder: &Path,
    room: &str,
    of: &Path,
    test: &str,
) -> Option<(Option<i32>, String)> {
    fs::create_dir_all(of).unwrap();
    let isolated = |arguments: &[&str]| {
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "sh", "-e", "-c", WITH_ROOM, "sh"])
            .args(arguments)
            .env("ROOM", room)
            .env("FOLDER", of);
        command.current_dir(folder).output().unwrap()
    };
    if !isolated(&["true"]).status.success() {
        return None;
    }
    let program = env!("CARGO_BIN_EXE_mvm-ci");
    let output = isolated(&[program, "test", "--runs", "runs", test]);
    let told = String::from_utf8_lossy(&output.stdout).into_owned();
    Some((output.status.code(), told))
}

/// What tests say that [`told_with_room`] cannot run.
const SKIPPED: &str = "skipped: this host lets nobody but root mount file systems";

#[test]
fn a_disk_that_gets_full_during_a_build_is_named_and_left_empty() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    write(folder.path(), "full", "start_all()\n");
    // No other test asks for these: an image that is there already is not built.
    let topology = "[machines.one]\nimage = \"debian\"\npackages = [\"bc\", \"dc\", \"ed\"]\n";
    fs::write(folder.path().join("full.toml"), topology).unwrap();
    let roots = Cache::for_user().unwrap().root().join(ROOTS.name);
    // Too little for what apt knows of packages, and for the packages themselves, of which it says so in other words.
    for room in ["20m", "130m"] {
        let Some((code, told)) = told_with_room(folder.path(), room, &roots, "full") else {
            println!("{SKIPPED}");
            return;
        };
        assert_eq!(code, Some(4), "{room}: {told}");
        let named = format!("no space is left in {:?}", roots.parent().unwrap());
        assert!(told.contains(&named), "{room}: {told}");
        assert!(told.ends_with("left: \n"), "{room}: {told}");
    }
}

/// What the host has no room for is an error for the guest, which goes on, and people are told why.
#[test]
fn a_machine_that_fills_the_hosts_disk_is_told_of() {
    const SCRIPT: &str = "\
one.fail('dd if=/dev/zero of=/data/much bs=1M count=300 oflag=direct')
one.wait_for_qmp_event(lambda event: event['event'] == 'BLOCK_IO_ERROR', timeout=60)
one.succeed('true')
";
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    write(folder.path(), "much", SCRIPT);
    let topology = "[machines.one]\nmemory_mib = 128\ndata_disk = true\n";
    fs::write(folder.path().join("much.toml"), topology).unwrap();
    let running = Cache::for_user().unwrap().root().join("running");
    let Some((code, told)) = told_with_room(folder.path(), "200m", &running, "much") else {
        println!("{SKIPPED}");
        return;
    };
    assert_eq!(code, Some(0), "{told}");
    let warning = "the host could not write to a disk of machine one (No space left";
    assert!(told.contains(warning), "{told}");
}

/// `mvm-ci test` with what needs no machine.
fn told(folder: &Path, arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mvm-ci"));
    command.arg("test").args(arguments).current_dir(folder);
    let output = command.output().unwrap();
    let told = [output.stdout, output.stderr].concat();
    (
        output.status.code(),
        String::from_utf8_lossy(&told).into_owned(),
    )
}

#[test]
fn what_cannot_begin_is_told() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let folder = folder.path();
    write(folder, "good", "start_all()\n");
    write(folder, "broken", "one.succeed('true'\n");
    fs::write(folder.join("file"), "").unwrap();
    for (arguments, code, words) in [
        (&["broken", "--junit", "junit.xml"][..], 2, "broken.py"),
        (&["broken", "broken.toml"], 2, "0 of 2 passed"),
        (&["good", "--runs", "file"], 3, "file"),
        (&["good", "--junit", "file/junit.xml"], 2, "file/junit.xml"),
        (&["good", "--jobs", "2", "--pause-on-failure"], 2, "--jobs"),
    ] {
        let (ended, told) = told(folder, arguments);
        assert_eq!(ended, Some(code), "{arguments:?}: {told}");
        assert!(told.contains(words), "{arguments:?}: {told}");
    }
    let junit = fs::read_to_string(folder.join("junit.xml")).unwrap();
    assert!(junit.contains("errors=\"1\""), "{junit}");
}

#[test]
fn a_folder_with_a_test_comes_before_a_scenario_of_its_name() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let own = folder.path().join("cluster");
    let (_, scenario) = told(folder.path(), &["cluster", "--list"]);
    fs::create_dir(&own).unwrap();
    assert_eq!(told(folder.path(), &["cluster", "--list"]).1, scenario);
    fs::write(own.join("topology.toml"), "[machines.one]\n").unwrap();
    fs::write(own.join("test.py"), "start_all()\n").unwrap();
    assert_ne!(told(folder.path(), &["cluster", "--list"]).1, scenario);
}
