//! `--deterministic`, with real machines.

mod debug;
mod explain;
mod hunts;
mod refusals;
mod scenarios;
mod scripts;
mod states;
mod workloads;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use serde_json::Value;
use tempfile::TempDir;

const MVM_CI: &str = env!("CARGO_BIN_EXE_mvm-ci");
const PAIR: &str = "[machines.n]\ncount = 2\ndata_disk = true\n";
const EXACT: &str = "the replay is exact";

struct Test(TempDir);

/// A command that has ended.
struct Ran {
    code: i32,
    said: String,
}

impl Test {
    fn new(files: &[(&str, &str)]) -> Self {
        let test = Self(tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap());
        for (name, text) in files {
            test.write(name, text);
        }
        test
    }

    fn script(script: &str) -> Self {
        Self::new(&[("topology.toml", PAIR), ("test.py", script)])
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path().join(name), text).unwrap();
    }

    /// Leading words with `=` are environment variables.
    fn command(&self, line: &str) -> Command {
        let variables = Vec::from_iter(line.split(' ').map_while(|word| word.split_once('=')));
        let mut command = Command::new(MVM_CI);
        command.args(line.split(' ').skip(variables.len()));
        command.envs(variables).current_dir(self.path());
        command
    }

    fn run(&self, line: &str) -> Ran {
        Ran::of(&mut self.command(line))
    }

    /// Runs a command, which must end with this code and print these words.
    #[track_caller]
    fn expect(&self, line: &str, code: i32, words: &str) -> Ran {
        self.run(line).expect(code, words)
    }
}

impl Ran {
    fn of(command: &mut Command) -> Self {
        let output = command.output().unwrap();
        Self {
            code: output.status.code().unwrap(),
            said: String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        }
    }

    #[track_caller]
    fn expect(self, code: i32, words: &str) -> Self {
        assert_eq!(self.code, code, "{}", self.said);
        assert!(self.said.contains(words), "no {words:?} in {}", self.said);
        self
    }

    #[track_caller]
    fn after(&self, words: &str) -> &str {
        let (_, rest) = self.said.split_once(words).expect(&self.said);
        rest.lines().next().unwrap()
    }

    fn folder(&self) -> PathBuf {
        self.after("run folder: ").into()
    }

    /// Returns the run folder's path from the test's folder.
    fn name(&self) -> String {
        format!(
            "mvm-ci-runs/{}",
            self.folder().file_name().unwrap().display()
        )
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.folder().join(file)).unwrap()
    }

    fn lines(&self, file: &str) -> Vec<Value> {
        let parse = |line| serde_json::from_str(line).unwrap();
        self.read(file).lines().map(parse).collect()
    }

    fn record(&self) -> Value {
        serde_json::from_str(&self.read("simulation.json")).unwrap()
    }

    /// Returns the last running hash of each machine.
    fn hashes(&self) -> Value {
        let hashes = self.record()["machines"].take();
        assert!(!hashes.as_object().unwrap().is_empty());
        hashes
    }
}

/// Keeps two threads per processor busy meanwhile.
fn on_a_busy_host<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..2 * thread::available_parallelism().unwrap().get() {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    std::hint::black_box(());
                }
            });
        }
        let done = scope.spawn(work).join();
        is_done.store(true, Ordering::Relaxed);
        done.unwrap()
    })
}
