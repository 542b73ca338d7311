//! The three ways in which tasks compile the workspace. Commands of one way share all their
//! results, whichever packages they select.

use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

use anyhow::Context;
use serde::{Deserialize, Serialize};

use crate::cargo::{cargo, root, target};

/// The package that gives a selection the features of the whole workspace.
pub(crate) const FEATURES: &str = "xtask-features";

/// Cargo calls this in the compiler's place, and reuses what was built with it or without it.
const WRAPPER: &str = "xtask/src/rustc.sh";
const WRAPPER_VARIABLE: &str = "CARGO_BUILD_RUSTC_WRAPPER";

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) enum Build {
    /// The cheapest to compile, for the README's commands.
    Unoptimised,
    /// The profile of a plain `cargo build`.
    Optimised,
    /// The same, but clippy's driver compiles our crates, and lints them in the same pass. It
    /// optimises less and inserts no checks of pointers, so the full tier does not use it.
    Linted,
}

impl Build {
    /// Returns the latest that was [remembered](Self::remember), which is the cheapest to update.
    pub(crate) fn latest() -> Option<Self> {
        let text = fs::read(record()).unwrap_or_default();
        // A program without a record is from a plain `cargo build`.
        let plain = target()
            .join("debug/mvm-ci")
            .exists()
            .then_some(Self::Optimised);
        serde_json::from_slice(&text).ok().or(plain)
    }

    /// Makes this the latest build.
    pub(crate) fn remember(self) -> anyhow::Result<()> {
        let file = record();
        fs::create_dir_all(target())
            .and_then(|()| fs::write(&file, serde_json::to_vec(&self)?))
            .with_context(|| format!("could not write {}", file.display()))
    }

    /// Returns `cargo TASK` for these packages.
    pub(crate) fn cargo<'a>(
        self,
        task: &str,
        packages: impl IntoIterator<Item = &'a str>,
    ) -> Command {
        let mut command = cargo([task]);
        for package in packages.into_iter().chain([FEATURES]) {
            command.args(["-p", package]);
        }
        match self {
            Self::Unoptimised => {
                command.args(["--config", "profile.dev.opt-level=0"]);
                command.env("CARGO_INCREMENTAL", "0");
            }
            Self::Optimised => {}
            Self::Linted => {
                command.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
                command.env_remove("CLIPPY_ARGS");
            }
        }
        // The user's wrapper, such as a cache, goes first. `RUSTC_WRAPPER` overrides this variable.
        if env::var_os(WRAPPER_VARIABLE).is_none() {
            command.env(WRAPPER_VARIABLE, root().join(WRAPPER));
        }
        command
    }
}

fn record() -> PathBuf {
    target().join("latest-build.json")
}

#[cfg(test)]
mod tests {
    use super::FEATURES;
    use crate::program::DEMO_PACKAGE;
    use crate::workspace::dependencies;

    #[test]
    fn each_selection_gets_the_features_of_the_whole_workspace() {
        let selected = dependencies(&["-p", FEATURES]).unwrap();
        let mut lacking = &dependencies(&["--workspace"]).unwrap() - &selected;
        // Our crates without features end with their path.
        lacking.retain(|line| !line.ends_with(')') || line.ends_with("(proc-macro)"));
        assert!(lacking.is_empty(), "add these to {FEATURES}: {lacking:#?}");
    }

    #[test]
    fn the_tests_reuse_all_of_the_demo_that_does_not_use_the_engine() {
        let demo = ["-p", DEMO_PACKAGE, "-p", FEATURES, "--no-default-features"];
        let demo = dependencies(&[&demo[..], &["--edges", "no-dev"]].concat()).unwrap();
        let other = &demo - &dependencies(&["--workspace"]).unwrap();
        let names = Vec::from_iter(other.iter().flat_map(|line| line.split(' ').next()));
        // Only the node uses yasna.
        let expected = [
            "mvm-ci-core",
            "mvm-flow-core",
            "mvm-node-core",
            FEATURES,
            "yasna",
        ];
        assert_eq!(names, expected);
    }
}
