//! The parts of the full tier: their names, commands and time limits. Nothing here starts one.
//!
//! Parts share the programs of one build. A part that needs another mvm-ci builds it in another profile.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::bail;

use super::scenarios::{BUILT_IN, Build, FOLDERS};
use crate::cargo::{cargo, in_root, root, target};
use crate::test::programs::Test;

/// Only a hang takes this long, even with emulated machines and an image to build first.
const TEST_LIMIT: Duration = Duration::from_secs(45 * 60);
/// For parts that compile a whole program, for a whole tier, and for [`LONG_TESTS`].
/// `.github/workflows/full.yml` must allow for it.
const LONG_LIMIT: Duration = Duration::from_secs(150 * 60);
/// The modules of the ignored tests that take from a quarter of an hour to 75 minutes.
const LONG_TESTS: [&str; 10] = [
    "arm64::",
    "build::",
    "containers::jobs::host::",
    "containers::jobs::tutorial::",
    "containers::kvm::",
    "deterministic::scenarios::",
    "each_branch_replays_",
    "hosts::",
    "upgrade::",
    "workloads::endurance::",
];
/// The ends of released names of parts, and of the parts that replace them.
const REPLACED: [(&str, &str); 2] = [
    ("in_each_of_ten_replays", "in_each_of_two_replays"),
    (
        "etcd_passes_for_a_minute_twice_alike",
        "the_etcd_script_has_the_same_events_twice",
    ),
];

/// A test with its builds, which passes or fails as a whole.
pub(super) struct Part {
    pub(super) name: String,
    /// They run first, and each must succeed.
    pub(super) builds: Vec<Command>,
    pub(super) test: Command,
    pub(super) expected: Expected,
    /// For the builds and the test together.
    pub(super) limit: Duration,
}

/// What a part must print to pass. An exit code alone does not show that a test ran.
#[derive(Clone, Copy)]
pub(super) enum Expected {
    /// The last line of a task of xtask.
    AllTests,
    /// A test program's count of one passed test, and no reason for a skip.
    OneTest,
    /// A passed test whose name begins with this.
    TestOf(&'static str),
    /// This verdict of `mvm-ci test`.
    Verdict(&'static str),
    /// The verdict "passed" of a hunt, whose line has no duration.
    PassedHunt,
    /// The verdict "failed" because of an anomaly in a history. A service that does not start also fails a test, but shows nothing.
    Violation,
}

/// Returns all parts in the order in which they run. `program` is mvm-ci, which puts its run folders into `runs`.
pub(super) fn all(program: &Path, runs: &Path, ignored: &[Test]) -> Vec<Part> {
    let mut tests: Vec<Part> = ignored.iter().map(ignored_test).collect();
    tests.sort_by(|a, b| a.name.cmp(&b.name));
    let built_in = BUILT_IN
        .iter()
        .map(|name| scenario(program, runs, name, "passed", Build::Nothing));
    let folders = FOLDERS.iter().map(|(name, verdict, build)| {
        scenario(program, runs, &format!("scenarios/{name}"), verdict, *build)
    });
    let xtask = || in_root(program.with_file_name("xtask"));
    let first = [
        task("slow", xtask(), &["test", "--slow", "--no-build"]),
        task("semver", xtask(), &["semver"]),
    ];
    // The gate builds for itself, so no part may follow it.
    let last = [p2p(), task("ordinary", cargo(["xtask"]), &["ci"])];
    let parts = first.into_iter().chain(built_in);
    parts.chain(tests).chain(folders).chain(last).collect()
}

/// Keeps the parts with these names.
pub(super) fn select(mut parts: Vec<Part>, names: &[String]) -> anyhow::Result<Vec<Part>> {
    let mut names = names.to_vec();
    for name in &mut names {
        for (old, new) in REPLACED {
            *name = name.replace(old, new);
        }
    }
    let is_unknown = |name: &&String| parts.iter().all(|part| part.name != **name);
    if let Some(name) = names.iter().find(is_unknown) {
        bail!(
            "could not find the part `{name}`; `cargo xtask test --full --list --suite nightly,weekly,release` lists all parts"
        );
    }
    parts.retain(|part| names.contains(&part.name));
    Ok(parts)
}

fn task(name: &str, mut test: Command, arguments: &[&str]) -> Part {
    test.args(arguments);
    Part {
        name: name.to_owned(),
        builds: Vec::new(),
        test,
        expected: Expected::AllTests,
        limit: LONG_LIMIT,
    }
}

/// The tests of remote workers and tickets, in a program with the feature `p2p`.
fn p2p() -> Part {
    Part {
        name: "p2p".to_owned(),
        builds: Vec::new(),
        test: with_p2p(&["--", "remote::"]),
        expected: Expected::TestOf("remote::p2p::"),
        limit: LONG_LIMIT,
    }
}

fn ignored_test(Test { program, name }: &Test) -> Part {
    let mut test = program.command();
    test.args(["--ignored", "--exact", name]);
    test.args(["--nocapture", "--test-threads=1"]);
    Part {
        name: format!("{}::{}::{name}", program.package, program.name),
        builds: Vec::new(),
        test,
        expected: Expected::OneTest,
        limit: match LONG_TESTS.iter().any(|module| name.starts_with(module)) {
            true => LONG_LIMIT,
            false => TEST_LIMIT,
        },
    }
}

fn scenario(program: &Path, runs: &Path, name: &str, verdict: &'static str, build: Build) -> Part {
    let mut test = match build {
        Build::Containers => with_registry(program),
        Build::Etcd(_) => with_servers(program),
        Build::P2p => in_root(target().join("p2p/mvm-ci")),
        _ => in_root(program),
    };
    // With more jobs, which are the default on large hosts, lines may have a prefix before the verdict.
    test.args(["test", name, "--jobs", "1", "--runs"]).arg(runs);
    if let Build::Etcd(workload) = build {
        test.args(["--workload", workload]);
    }
    if let Build::Hunt(duration) = build {
        test.args(["--for", duration]);
    }
    if let Build::Analysis = build {
        test.args(["--faults", "none", "--time", "10s"]);
    }
    let (builds, limit) = match build {
        Build::Itself | Build::Analysis | Build::Hunt(_) => (Vec::new(), LONG_LIMIT),
        Build::Nothing | Build::Etcd(_) => (Vec::new(), TEST_LIMIT),
        Build::Containers => (vec![images()], TEST_LIMIT),
        Build::Script(path) => (vec![script(path)], LONG_LIMIT),
        Build::P2p => (vec![relay(), with_p2p(&["--no-run"])], LONG_LIMIT),
        Build::Packages => {
            let lower = package(&["--version-suffix", "~1"]);
            (vec![package(&[]), lower], LONG_LIMIT)
        }
    };
    Part {
        name: name.to_owned(),
        builds,
        test,
        expected: match verdict {
            "failed" => Expected::Violation,
            _ if matches!(build, Build::Hunt(_)) => Expected::PassedHunt,
            _ => Expected::Verdict(verdict),
        },
        limit,
    }
}

fn images() -> Command {
    let mut command = in_root("scenarios/containers/images/build.sh");
    command.arg(target().join("containers"));
    command
}

fn with_registry(program: &Path) -> Command {
    let mut command = in_root("scenarios/containers/with-registry.sh");
    command.arg(target().join("containers")).arg(program);
    command
}

/// Adds the servers that the set-up has unpacked to `PATH`.
fn with_servers(program: &Path) -> Command {
    let mut path = std::env::var_os("PATH").unwrap_or_default();
    for folder in ["usr/bin", "bin"] {
        path.push(":");
        path.push(target().join("tmp/servers").join(folder));
    }
    let mut command = in_root(program);
    command.env("PATH", path);
    command
}

fn script(path: &str) -> Command {
    let mut command = with_servers(Path::new("sh"));
    command.arg(path);
    command
}

fn relay() -> Command {
    let mut command = cargo(["install", "iroh-relay@1.7.0", "--features", "server"]);
    command.args(["--locked", "--root", "target/iroh-relay"]);
    command
}

/// Both parts that need the feature share this build. Its profile keeps it in `target/p2p`.
fn with_p2p(arguments: &[&str]) -> Command {
    let mut command = cargo(["test", "--workspace", "--features", "mvm-ci/p2p"]);
    command.args(["--profile", "p2p", "--config", "profile.p2p.inherits='dev'"]);
    command.args(["--test", "commands"]).args(arguments);
    command
}

/// The scenarios look in `target/package`, even if cargo builds elsewhere.
fn package(options: &[&str]) -> Command {
    let mut command = cargo(["xtask", "package", "--out"]);
    command.arg(root().join("target/package")).args(options);
    command
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runner::describe;

    fn selected(names: &[&str]) -> anyhow::Result<Vec<Part>> {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        select(all(Path::new("mvm-ci"), Path::new("runs"), &[]), &names)
    }

    #[test]
    fn names_select_whole_parts() {
        let parts = selected(&["scenarios/etcd", "power"]).unwrap();
        let names: Vec<_> = parts.iter().map(|part| &part.name).collect();
        assert_eq!(names, ["power", "scenarios/etcd"]);
    }

    #[test]
    fn released_names_still_select_a_part() {
        let ordinary = selected(&["ordinary"]).unwrap();
        assert_eq!(describe(&ordinary[0].test), "cargo xtask ci");
        let source = root().join("crates/mvm-ci/tests/by_hand/deterministic/scenarios.rs");
        let source = std::fs::read_to_string(source).unwrap();
        for (old, new) in REPLACED {
            assert!(source.contains(new) && !source.contains(old), "{old}");
            let parts = vec![task(&format!("a::{new}"), cargo([]), &[])];
            assert_eq!(select(parts, &[format!("a::{old}")]).unwrap().len(), 1);
        }
    }

    #[test]
    fn no_part_builds_the_shared_programs_again() {
        let mut parts = all(Path::new("mvm-ci"), Path::new("runs"), &[]);
        assert_eq!(parts.pop().unwrap().name, "ordinary");
        assert_eq!(describe(&parts[0].test), "xtask test --slow --no-build");
        let elsewhere = ["cargo install ", "cargo xtask package ", " --profile p2p "];
        for part in parts {
            for line in part.builds.iter().chain([&part.test]).map(describe) {
                let is_apart = elsewhere.iter().any(|words| line.contains(words));
                assert!(is_apart || !line.starts_with("cargo "), "{line}");
            }
        }
        let p2p = selected(&["scenarios/p2p"]).unwrap();
        assert_eq!(p2p[0].test.get_program(), target().join("p2p/mvm-ci"));
    }

    #[test]
    fn an_unknown_name_is_an_error_even_beside_a_known_one() {
        let error = selected(&["power", "powe"]).err().unwrap();
        assert!(error.to_string().contains("`powe`"), "{error}");
    }
}
