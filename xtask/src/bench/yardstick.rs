//! Finds or builds `mvm-yardstick`, and has it write tests.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use crate::cargo::cargo;
use crate::program;
use crate::runner::Runner;

const NAME: &str = "mvm-yardstick";
/// The name of the version without bugs.
pub(super) const CORRECT: &str = "none";

pub(super) struct Yardstick(PathBuf);

impl Yardstick {
    /// Returns the one beside the `mvm-ci` that the user `named`, or builds one.
    pub(super) async fn find(runner: &mut Runner, named: Option<&Path>) -> anyhow::Result<Self> {
        let beside = named.map(|program| program.with_file_name(NAME));
        if let Some(path) = beside.filter(|path| path.exists()) {
            return Ok(Yardstick(path));
        }
        runner
            .run("build", cargo(["build", "--package", NAME]))
            .await?;
        Ok(Yardstick(program::path()?.with_file_name(NAME)))
    }

    /// Returns the names of its versions, one on each line.
    pub(super) fn versions(&self) -> anyhow::Result<String> {
        self.output(&["versions"])
    }

    /// Writes the test of a version into a new directory below `folder`, and returns that.
    pub(super) fn init(&self, folder: &Path, bug: &str) -> anyhow::Result<PathBuf> {
        // Apart from the run directories, which are not inputs of the test.
        let test = folder.join(bug);
        let path = test
            .to_str()
            .context("the target directory's path is not UTF-8")?;
        self.output(&["init", path, "--bug", bug])?;
        Ok(test)
    }

    fn output(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let output = Command::new(&self.0).args(arguments).output();
        let output = output.with_context(|| format!("could not start {}", self.0.display()))?;
        ensure!(
            output.status.success(),
            "{NAME} failed: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
        Ok(String::from_utf8(output.stdout)?)
    }
}
