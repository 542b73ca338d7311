//! The test programs that cargo builds, and the tests in them.

use std::env;
use std::fmt::{self, Display};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde::Deserialize;
use tokio::task::JoinSet;

use crate::cargo::{cargo, root};
use crate::runner::Runner;

/// What cargo calls in the compiler's place. Cargo reuses what was built with it or without it.
const WRAPPER: &str = "xtask/src/test/unoptimised.sh";
const WRAPPER_VARIABLE: &str = "CARGO_BUILD_RUSTC_WRAPPER";

/// A test program.
#[derive(Debug)]
pub(super) struct Program {
    pub(super) package: String,
    /// Its name within the package: `lib` for the tests in a library's source.
    pub(super) name: String,
    /// What `cargo test` takes to run no other program of the package, such as `--test machines`.
    selection: String,
    executable: PathBuf,
    folder: PathBuf,
}

/// One test of a program.
#[derive(Debug)]
pub(super) struct Test {
    pub(super) program: Arc<Program>,
    pub(super) name: String,
}

/// The tests that a program is asked to list.
#[derive(Clone, Copy)]
pub(super) enum Listed {
    All,
    Ignored,
}

/// What cargo reports about a file that it has built. Its other messages lack some of these fields.
#[derive(Deserialize)]
struct Artifact {
    manifest_path: PathBuf,
    target: Target,
    profile: Profile,
    executable: Option<PathBuf>,
}

#[derive(Deserialize)]
struct Target {
    kind: Vec<String>,
    name: String,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

/// `cargo test` with these arguments, which compiles test programs quickly.
pub(super) fn cargo_test<'a>(arguments: impl IntoIterator<Item = &'a str>) -> Command {
    let mut command = cargo(["test"]);
    command.args(arguments);
    // A wrapper that the user's environment names, such as a cache, goes first: `RUSTC_WRAPPER` overrides this variable.
    if env::var_os(WRAPPER_VARIABLE).is_none() {
        command.env(WRAPPER_VARIABLE, root().join(WRAPPER));
    }
    command
}

/// Builds all test programs, and returns how long that took. What the compiler says goes to the terminal, and cargo's list of
/// programs to a file in `folder`.
pub(super) async fn build(
    runner: &mut Runner,
    folder: &Path,
) -> anyhow::Result<(Duration, Vec<Program>)> {
    let list = folder.join("programs.json");
    let mut command = cargo_test([
        "--workspace",
        "--no-run",
        "--message-format=json-render-diagnostics",
    ]);
    command.stdout(File::create(&list).with_context(|| format!("could not write {list:?}"))?);
    let took = runner.run("build", command).await?;
    let messages = fs::read_to_string(&list).with_context(|| format!("could not read {list:?}"))?;
    Ok((took, programs(&messages)))
}

/// Finds the test programs in cargo's messages.
fn programs(messages: &str) -> Vec<Program> {
    let messages = messages.lines();
    let artifacts = messages.filter_map(|line| serde_json::from_str::<Artifact>(line).ok());
    let program = |artifact: Artifact| {
        let executable = artifact.executable.filter(|_| artifact.profile.test)?;
        let folder = artifact.manifest_path.parent()?;
        let kind = artifact.target.kind.first()?;
        Some(Program::new(
            folder,
            kind,
            &artifact.target.name,
            executable,
        ))
    };
    artifacts.filter_map(program).collect()
}

/// Asks all programs at once for their tests.
pub(super) async fn tests(programs: Vec<Program>) -> anyhow::Result<Vec<Test>> {
    let tests = listed(programs, Listed::All).await?;
    ensure!(!tests.is_empty(), "cargo names no program that has tests");
    Ok(tests)
}

/// Asks all programs at once for some of their tests, of which there may be none.
pub(super) async fn listed(programs: Vec<Program>, listed: Listed) -> anyhow::Result<Vec<Test>> {
    let asked = programs.into_iter().map(|program| program.tests(listed));
    let mut asked: JoinSet<_> = asked.collect();
    let mut tests = Vec::new();
    while let Some(told) = asked.join_next().await {
        tests.extend(told??);
    }
    Ok(tests)
}

impl Program {
    /// `kind` and `name` are cargo's words for what was built in the package's folder.
    pub(super) fn new(folder: &Path, kind: &str, name: &str, executable: PathBuf) -> Self {
        // `tests/tidy.rs` checks that a package's folder has its name.
        let package = folder.file_name().unwrap_or_default().to_string_lossy();
        let (name, selection) = match kind {
            "bin" | "example" | "test" => (name, format!("--{kind} {name}")),
            _ => ("lib", "--lib".to_owned()),
        };
        Self {
            package: package.into_owned(),
            name: name.to_owned(),
            selection,
            executable,
            folder: folder.to_owned(),
        }
    }

    /// Starts the program where `cargo test` starts it.
    pub(super) fn command(&self) -> Command {
        let mut command = Command::new(&self.executable);
        // What `cargo run` has told us about our own package.
        let clean = cargo([]);
        for (name, _) in clean.get_envs().filter(|(_, value)| value.is_none()) {
            command.env_remove(name);
        }
        // `expect-test` reads this variable while a test runs. All others that cargo sets are compiled in.
        command
            .current_dir(&self.folder)
            .envs(crate::variables::made_absolute())
            .env("CARGO_MANIFEST_DIR", &self.folder);
        command
    }

    async fn tests(self, listed: Listed) -> anyhow::Result<Vec<Test>> {
        let mut command = tokio::process::Command::from(self.command());
        command.args(["--list", "--format", "terse"]);
        if let Listed::Ignored = listed {
            command.arg("--ignored");
        }
        let output = command.kill_on_drop(true).output().await;
        let output = output.with_context(|| format!("could not start {:?}", self.executable))?;
        ensure!(
            output.status.success(),
            "{:?} does not list its tests but ends with {}: {}",
            self.executable,
            output.status,
            String::from_utf8_lossy(&output.stderr)
        );
        let list = String::from_utf8_lossy(&output.stdout);
        let names = list.lines().filter_map(|line| line.strip_suffix(": test"));
        let program = Arc::new(self);
        let test = |name: &str| Test {
            program: Arc::clone(&program),
            name: name.to_owned(),
        };
        Ok(names.map(test).collect())
    }
}

impl Test {
    /// The command that runs this test and no other.
    pub(super) fn alone(&self) -> String {
        let Program {
            package, selection, ..
        } = &*self.program;
        let name = &self.name;
        format!("cargo test -p {package} {selection} -- --exact {name} --nocapture")
    }
}

impl Display for Test {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Program { package, name, .. } = &*self.program;
        write!(formatter, "{package}::{name} {}", self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::{Test, programs};

    /// Without the fields that are not looked at.
    const MESSAGES: &str = r#"
{"reason":"compiler-artifact","manifest_path":"/w/internal/mvm-lab-core/Cargo.toml","target":{"kind":["lib"],"name":"mvm_lab"},"profile":{"test":false},"executable":null}
{"reason":"compiler-artifact","manifest_path":"/w/internal/mvm-lab-core/Cargo.toml","target":{"kind":["lib"],"name":"mvm_lab"},"profile":{"test":true},"executable":"/t/mvm_lab-1"}
{"reason":"build-script-executed","package_id":"path+file:///w/internal/mvm-machine-core#0.1.0","env":[]}
{"reason":"compiler-artifact","manifest_path":"/w/crates/mvm-ci/Cargo.toml","target":{"kind":["bin"],"name":"mvm-ci"},"profile":{"test":false},"executable":"/t/mvm-ci"}
{"reason":"compiler-artifact","manifest_path":"/w/crates/mvm-ci/Cargo.toml","target":{"kind":["test"],"name":"machines"},"profile":{"test":true},"executable":"/t/machines-2"}
{"reason":"compiler-artifact","manifest_path":"/w/xtask/Cargo.toml","target":{"kind":["bin"],"name":"xtask"},"profile":{"test":true},"executable":"/t/xtask-3"}
{"reason":"build-finished","success":true}
"#;

    #[test]
    fn programs_are_found_among_cargos_messages() {
        let commands = programs(MESSAGES).into_iter().map(|program| {
            let (program, name) = (program.into(), "a::b".to_owned());
            Test { program, name }.alone()
        });
        assert_eq!(
            commands.collect::<Vec<_>>(),
            [
                "cargo test -p mvm-lab-core --lib -- --exact a::b --nocapture",
                "cargo test -p mvm-ci --test machines -- --exact a::b --nocapture",
                "cargo test -p xtask --bin xtask -- --exact a::b --nocapture",
            ]
        );
    }
}
