//! `cargo xtask lint`: what runs before a commit and needs no virtual machine. `cargo xtask test` has its part for the
//! workspace from here.

use std::process::{Command, Stdio};

use crate::cargo::{cargo, root};
use crate::guests;
use crate::runner::Runner;
use crate::stop::Stop;
use crate::talk;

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
    runner.run("clippy", clippy()).await?;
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

/// The command that lints the workspace.
pub(crate) fn clippy() -> Command {
    let mut command = analysis(CLIPPY[0]);
    // Not in `analysis`, which also reads releases that lack this crate.
    command.args(["--features", "mvm-voidstar/preload"]);
    command.args(&CLIPPY[1..]);
    command
}

/// A cargo command that reads all code and runs none of it.
pub(crate) fn analysis(task: &str) -> Command {
    // With the features, so that their code is linted too. The build of the tests covers the code that is used without them.
    let mut command = cargo([task, "--features", "mvm-ci/p2p,mvm-stepper/preload"]);
    // Cargo runs our build scripts again, and one of them builds the guest agent. Any file can stand in, since nothing is run.
    command.env("MVM_AGENT_BINARY", root().join("LICENSE-MIT"));
    command
}

fn succeeds_silently(mut command: Command) -> bool {
    let quiet = command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    quiet.status().is_ok_and(|status| status.success())
}
