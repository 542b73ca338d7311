//! The program `mvm-ci`, for the tasks that run it.

use std::env;
use std::path::PathBuf;

use anyhow::Context;

use crate::cargo::cargo;
use crate::runner::Runner;
use crate::talk;

pub(crate) const BUILD: [&str; 6] = ["build", "--workspace", "--bin", "mvm-ci", "--test", "tidy"];

/// Builds it, and one small test: for that, cargo chooses the features that its packages have in all tests, which can then use
/// what is built here.
pub(crate) async fn build(runner: &mut Runner) -> anyhow::Result<PathBuf> {
    talk::say(
        "xtask: build: mvm-ci and the packages that it uses; the first time takes about 10 minutes on two processors",
    );
    runner.run("build", cargo(BUILD)).await?;
    path()
}

/// Where cargo puts it: beside this program.
pub(crate) fn path() -> anyhow::Result<PathBuf> {
    let ours = env::current_exe().context("could not find the folder of this program")?;
    Ok(ours.with_file_name("mvm-ci"))
}
