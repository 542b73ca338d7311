//! Assertions and test commands in real machines, with the real SDKs.
//!
//! Machines run this program too (`guest`), so it must stay small and link none of our crates.

// Helpers of tests may unwrap and print as tests do.
#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod commands;
mod guest;
mod harness;
mod library;
#[path = "../support/programs.rs"]
mod programs;
mod sdks;

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;
use tempfile::TempDir;

/// A test's directory.
struct Project(TempDir);

/// The output of a command.
struct Printed(String);

impl Project {
    fn new() -> Project {
        Project(tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap())
    }

    /// Copies `scenarios/test-commands`, and builds its images.
    fn with_harness() -> Project {
        let project = Project::new();
        project.run(
            "cp -r \"$ROOT\"/scenarios/test-commands/. . && ./build.sh",
            0,
        );
        project
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }

    /// Prepares a shell line, which has `mvm-ci` in `PATH` and the workspace in `ROOT`.
    fn command(&self, line: &str) -> Command {
        let programs = Path::new(env!("CARGO_BIN_EXE_mvm-ci")).parent().unwrap();
        // The set-up unpacks BusyBox if the host has none.
        let unpacked = concat!(env!("CARGO_TARGET_TMPDIR"), "/servers");
        let path = format!(
            "{}:{}:{unpacked}/usr/bin:{unpacked}/bin",
            programs.display(),
            env::var("PATH").unwrap()
        );
        let mut command = Command::new("sh");
        command
            .args(["-ec", line])
            .current_dir(self.0.path())
            .env("PATH", path)
            .env("ROOT", concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
            .env_remove("MVM_CI_RUNS");
        command
    }

    /// Runs a shell line, which must exit with `code`.
    #[track_caller]
    fn run(&self, line: &str, code: i32) -> Printed {
        let output = self.command(line).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        println!("$ {line}\n{text}");
        assert_eq!(output.status.code(), Some(code), "{line}");
        Printed(text)
    }
}

impl Printed {
    #[track_caller]
    fn has(&self, part: &str) -> &Printed {
        assert!(self.0.contains(part), "{part:?} was not printed");
        self
    }

    /// Reads a file of the run directory.
    fn read(&self, file: &str) -> String {
        let mut lines = self.0.lines();
        let directory = lines.find_map(|line| line.strip_prefix("run folder: "));
        fs::read_to_string(PathBuf::from(directory.unwrap()).join(file)).unwrap()
    }

    fn properties(&self) -> Vec<Value> {
        let table: Value = serde_json::from_str(&self.read("properties.json")).unwrap();
        table["all"].as_array().unwrap().clone()
    }

    #[track_caller]
    fn property(&self, name: &str) -> Value {
        let mut all = self.properties().into_iter();
        all.find(|property| property["name"] == name).expect(name)
    }
}
