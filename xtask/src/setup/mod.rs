//! `cargo xtask setup`: makes this host ready. Packages come first, since all else takes minutes: which there are is in
//! [`packages`], how they are installed in `apt`. The [`servers`] of tests are only unpacked. `mvm-ci` fetches what machines
//! boot, and checks the rest of the host.

mod packages;
mod servers;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::build::Build;
use crate::cargo::root;
use crate::runner::Runner;
use crate::stop::{Stop, is_refusal};
use crate::{apt, program, talk};
use packages::Package;
pub(crate) use packages::{Purpose, is_debian};

/// One machine that asks for nothing: what it boots is what all minimal machines need.
const MACHINE: &str = "xtask/src/setup/machine.toml";

pub(crate) async fn setup(runner: &mut Runner) -> anyhow::Result<()> {
    let program = ready(runner, &[]).await?;
    doctor(runner, &program).await
}

/// Gets all that machines need, and packages for `more`; returns the program that runs machines.
pub(crate) async fn ready(runner: &mut Runner, more: &[Purpose]) -> anyhow::Result<PathBuf> {
    install_for_machines(runner, more).await?;
    let program = program::build(runner, Build::Optimised).await?;
    fetch(runner, &program).await?;
    Ok(program)
}

/// Installs the packages that machines need, and those for `more`.
pub(crate) async fn install_for_machines(
    runner: &mut Runner,
    more: &[Purpose],
) -> anyhow::Result<()> {
    let required = [&[Purpose::Machines][..], more].concat();
    let advised = [
        Purpose::Build,
        Purpose::Scripts,
        Purpose::DebianImages,
        Purpose::Firewalls,
    ];
    install(runner, &required, &advised).await
}

/// Installs the packages that are missing, and unpacks the servers of tests.
pub(crate) async fn install(
    runner: &mut Runner,
    required: &[Purpose],
    advised: &[Purpose],
) -> anyhow::Result<()> {
    install_packages(runner, required, advised).await?;
    if required.contains(&Purpose::Tests) {
        servers::unpack(runner).await?;
    }
    Ok(())
}

/// Installs the packages that are missing. Where that cannot be done, it continues without the `advised` ones.
async fn install_packages(
    runner: &mut Runner,
    required: &[Purpose],
    advised: &[Purpose],
) -> anyhow::Result<()> {
    let (needed, wished) = (packages::missing(required), packages::missing(advised));
    if needed.is_empty() && wished.is_empty() {
        talk::say("xtask: set-up: no package is missing");
        return Ok(());
    }
    for Package { file, without, .. } in needed.iter().chain(&wished) {
        talk::say(format_args!(
            "xtask: set-up: {file} is missing; without it, {without}"
        ));
    }
    match apt::install(runner, &names(&needed), &names(&wished)).await {
        Err(error) if needed.is_empty() && is_refusal(&error) => {
            talk::say(format_args!(
                "xtask: set-up: continuing without them: {error:#}"
            ));
        }
        ended => ended?,
    }
    match packages::missing(required).first() {
        None => Ok(()),
        Some(Package { file, name, .. }) => Err(Stop::Unfit {
            reason: format!("{name} is installed but does not provide {file}"),
        }
        .into()),
    }
}

fn names(packages: &[&Package]) -> BTreeSet<&'static str> {
    packages.iter().map(|package| package.name).collect()
}

/// Has `mvm-ci` fetch what machines boot, as this user, unless it is in the cache.
pub(crate) async fn fetch(runner: &mut Runner, program: &Path) -> anyhow::Result<()> {
    talk::say(
        "xtask: set-up: machines need a kernel, BusyBox and bash; the first time 30 to 100 MB are downloaded",
    );
    let mut command = Command::new(program);
    command
        .args(["image", "build", MACHINE])
        .current_dir(root())
        .envs(crate::variables::made_absolute())
        // What we print there is for programs.
        .stdout(Stdio::null());
    runner.run("set-up: machines", command).await?;
    Ok(())
}

/// Shows what this host has and lacks, and fails if no machine can boot.
pub(crate) async fn doctor(runner: &mut Runner, program: &Path) -> anyhow::Result<()> {
    let mut command = Command::new(program);
    command.arg("doctor");
    runner.run("set-up: this host", command).await?;
    Ok(())
}
