//! The program `mvm-ci`, for the tasks that run it.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::Context;

use crate::build::{Build, FEATURES};
use crate::runner::Runner;
use crate::{talk, workspace};

/// Its program has no facades, and without default features no workflow engine.
pub(crate) const DEMO_PACKAGE: &str = "mvm-ci-core";

/// Builds the complete program.
pub(crate) async fn build(runner: &mut Runner, build: Build) -> anyhow::Result<PathBuf> {
    let command = build.cargo("build", ["mvm-ci"]);
    runner.run("build", command).await?;
    build.remember()?;
    path()
}

/// Builds only what the demo needs, and puts that program at [`path`]. Cargo replaces it with the
/// next complete build. Once there has been one, it is quicker to update that.
pub(crate) async fn build_for_demo(runner: &mut Runner) -> anyhow::Result<PathBuf> {
    let program = path()?;
    if let Some(latest) = Build::latest().filter(|_| has_complete_build(&program)) {
        return build(runner, latest).await;
    }
    talk::say("xtask: build: mvm-ci, unoptimised and without its workflow engine");
    let mut command = Build::Unoptimised.cargo("build", [DEMO_PACKAGE]);
    command.arg("--no-default-features");
    runner.run("build", command).await?;
    Build::Unoptimised.remember()?;
    // A program that is running can be replaced, but not written to.
    let copy = program.with_extension("new");
    fs::copy(program.with_file_name(DEMO_PACKAGE), &copy)
        .and_then(|_| fs::rename(&copy, &program))
        .with_context(|| format!("could not write {program:?}"))?;
    Ok(program)
}

/// Returns the packages that the demo compiles on x86-64.
pub(crate) fn demo_packages() -> anyhow::Result<BTreeSet<String>> {
    let selection = [
        ["-p", DEMO_PACKAGE],
        ["-p", FEATURES],
        ["--no-default-features", "--edges=no-dev"],
        ["--target", "x86_64-unknown-linux-gnu"],
    ];
    let trees = workspace::trees(selection.as_flattened(), "{p}")?;
    Ok(trees.into_iter().next().unwrap_or_default())
}

/// Cargo's programs are hard links into `build`, and the demo's copy is not.
fn has_complete_build(program: &Path) -> bool {
    fs::metadata(program).is_ok_and(|file| file.nlink() > 1)
}

/// Where cargo puts it: beside this program.
pub(crate) fn path() -> anyhow::Result<PathBuf> {
    let ours = env::current_exe().context("could not find the directory of this program")?;
    Ok(ours.with_file_name("mvm-ci"))
}

#[cfg(test)]
mod tests {
    use crate::workspace::dependencies;

    #[test]
    fn the_demo_builds_no_engine_and_no_facade_but_the_package_has_both() {
        let demo = String::from_iter(super::demo_packages().unwrap());
        let package = dependencies(&["-p", "mvm-ci", "--edges=no-dev"]).unwrap();
        let package = String::from_iter(package);
        assert!(demo.contains("mvm-node-core v"));
        for part in ["wasmtime v", "cranelift-codegen v", "/facades/mvm-"] {
            assert!(!demo.contains(part) && package.contains(part), "{part}");
        }
    }
}
