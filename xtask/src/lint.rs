//! `cargo xtask lint`: the checks that need no test. The gate has those of the workspace from here.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use anyhow::ensure;
use serde_json::Value;

use crate::build::Build;
use crate::cargo::cargo;
use crate::runner::{Runner, output};
use crate::stop::Stop;
use crate::workspace::{self, Package};
use crate::{guests, talk};

/// Packages with code that the gate's build leaves out, and the feature that enables it.
const OPTIONAL: [(&str, &str); 3] = [
    ("mvm-p2p", "iroh"),
    ("mvm-stepper", "preload"),
    ("mvm-voidstar", "preload"),
];
const FORMAT: [&str; 4] = ["fmt", "--all", "--", "--check"];
const CLIPPY: [&str; 6] = [
    "clippy",
    "--workspace",
    "--all-targets",
    "--",
    "-D",
    "warnings",
];

pub(crate) async fn lint(runner: &mut Runner) -> anyhow::Result<()> {
    need_components()?;
    format(runner).await?;
    let packages = workspace::packages()?;
    Build::Linted.remember()?;
    runner.run("clippy", build(&packages)).await?;
    deny_warnings(&packages)?;
    optional_code(runner, &packages).await?;
    runner
        .run("guests: format", guests::in_workspace(FORMAT))
        .await?;
    runner
        .run("guests: clippy", guests::in_workspace(CLIPPY))
        .await?;
    if succeeds_silently(cargo(["deny", "--version"])) {
        // Advisories need the network; bans, licences and sources do not.
        runner
            .run(
                "dependencies",
                cargo(["deny", "--offline", "check", "bans", "licenses", "sources"]),
            )
            .await?;
    } else {
        talk::say(
            "xtask: dependencies: not checked, cargo-deny is not installed (`cargo install cargo-deny`)",
        );
    }
    Ok(())
}

/// Fails, and names the command that helps, unless cargo can format and lint.
pub(crate) fn need_components() -> Result<(), Stop> {
    for (task, component) in [("fmt", "rustfmt"), ("clippy", "clippy")] {
        if !succeeds_silently(cargo([task, "--version"])) {
            let reason = format!(
                "`cargo {task}` does not run; to get it: `rustup component add {component}`"
            );
            return Err(Stop::Unfit { reason });
        }
    }
    Ok(())
}

/// Checks the workspace's formatting.
pub(crate) async fn format(runner: &mut Runner) -> anyhow::Result<()> {
    runner.run("format", cargo(FORMAT)).await.map(drop)
}

/// Returns the command that builds and lints all targets of these packages. Lints only warn.
pub(crate) fn build(packages: &[Package]) -> Command {
    let mut command = Build::Linted.cargo("build", workspace::names(packages));
    // `--all-targets` would add test programs for the libraries that have no tests.
    for (kind, flag) in [
        ("lib", "--lib"),
        ("bin", "--bins"),
        ("example", "--examples"),
        ("bench", "--bench=*"),
    ] {
        command.args(workspace::has(packages, kind).then_some(flag));
    }
    command.arg("--tests");
    command
}

/// Fails if [`build`] gave a warning. Cargo repeats those of crates that are up to date.
pub(crate) fn deny_warnings(packages: &[Package]) -> anyhow::Result<()> {
    let mut command = build(packages);
    command.arg("--message-format=json-diagnostic-short");
    let warnings = String::from_iter(warnings(&output(command)?));
    ensure!(warnings.is_empty(), "the build has warnings:\n{warnings}");
    talk::say("xtask: clippy: no warnings");
    Ok(())
}

fn warnings(messages: &str) -> BTreeSet<String> {
    let messages = messages.lines().flat_map(serde_json::from_str::<Value>);
    messages
        .filter(|line| line["message"]["level"] == "warning")
        .filter_map(|line| Some(line["message"]["rendered"].as_str()?.to_owned()))
        .collect()
}

/// Lints the code of these packages that [`build`] leaves out.
pub(crate) async fn optional_code(runner: &mut Runner, packages: &[Package]) -> anyhow::Result<()> {
    for (package, feature) in OPTIONAL {
        if workspace::names(packages).any(|name| name == package) {
            let mut command = cargo(["clippy", "-p", package, "--features", feature]);
            command.args(&CLIPPY[2..]);
            runner.run("clippy", command).await?;
        }
    }
    Ok(())
}

fn succeeds_silently(mut command: Command) -> bool {
    let quiet = command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    quiet.status().is_ok_and(|status| status.success())
}
