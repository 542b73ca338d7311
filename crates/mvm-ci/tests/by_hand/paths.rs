//! Relative paths and `~` in the variables that name paths.

use std::{fs, os::unix::fs::symlink, path::Path, process::Command};

use mvm_machine_core::cache::Cache;

/// Runs the program in `folder`, whose subfolder `home` is the home. Returns whether it succeeded, and both of its outputs.
fn run(folder: &Path, arguments: &[&str], variables: &[(&str, &str)]) -> (bool, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_mvm-ci"))
        .args(arguments)
        .current_dir(folder)
        .env("HOME", folder.join("home"))
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.success(), text)
}

#[test]
fn variables_may_be_relative_or_begin_with_a_tilde() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path().canonicalize().unwrap();
    for (variable, arguments, value, meant) in [
        ("MVM_CI_CACHE", &["image", "list"][..], "a/b", "a/b"),
        ("MVM_CI_CACHE", &["image", "list"], "~/c", "home/c"),
        ("MVM_CI_GUESTS", &["doctor"], "d", "d"),
        ("MVM_CI_GUESTS", &["doctor"], "~/e", "home/e"),
        ("MVM_CI_RUNS", &["console", "one"], "~/f", "home/f"),
        ("MVM_CI_CONTROL", &["console", "one"], "~/g", "home/g"),
    ] {
        let variables = [("MVM_CI_CACHE", "empty"), (variable, value)];
        let (_, text) = run(&folder, arguments, &variables);
        let meant = folder.join(meant).display().to_string();
        assert!(text.contains(&meant), "{variable}={value}: {text}");
    }
}

#[test]
fn variables_name_the_same_paths_after_a_script_changes_its_directory() {
    const SCRIPT: &str = r#"
import os
os.chdir("/")
assert os.path.isdir(os.environ["MVM_CI_CACHE"] + "/images")
assert os.listdir(os.environ["MVM_CI_RUNS"])
"#;
    let folder = tempfile::tempdir().unwrap();
    let path = |inside| folder.path().join(inside);
    let topology = "verdict.allow.nothing-tested = true\n[machines.one]\n";
    fs::write(path("topology.toml"), topology).unwrap();
    fs::write(path("test.py"), SCRIPT).unwrap();
    symlink(Cache::for_user().unwrap().root(), path("cache")).unwrap();
    let mut python = Command::new("python3");
    python.args(["-c", "import sys; print(sys.executable, end='')"]);
    let python = String::from_utf8(python.output().unwrap().stdout).unwrap();
    fs::create_dir(path("home")).unwrap();
    symlink(python, path("home/python")).unwrap();
    let variables = [
        ("MVM_CI_CACHE", "cache"),
        ("MVM_CI_RUNS", "runs"),
        ("MVM_CI_PYTHON", "~/python"),
    ];
    let (passed, text) = run(folder.path(), &["test", "."], &variables);
    assert!(passed, "{text}");
}
