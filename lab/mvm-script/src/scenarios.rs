//! Loads a script test or a prompt, and converts it to a scenario.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use mvm_lab_core::scenario::{Run, Scenario, ScenarioFuture};
use mvm_topology::{Definition, FileError, Selection, Topology};
use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::{
    python::{self, PythonError, PythonTask},
    workload::Workload,
};

/// An error in loading a script test.
#[derive(Debug, thiserror::Error)]
pub enum ScriptError {
    /// The topology is invalid.
    #[error(transparent)]
    Topology(#[from] FileError),
    /// There is no script beside the topology.
    #[error(
        "could not find the script {path}; the topology is valid, but a test also needs a script or a \
         [workload]", path = mvm_text::quoted(path.display()))]
    NoScript {
        /// The expected path of the script.
        path: PathBuf,
    },
    /// Python is unavailable, or the script has a syntax error.
    #[error(transparent)]
    Python(#[from] PythonError),
}

/// A topology and the script that is run on it.
#[derive(Clone, Debug)]
pub struct ScriptTest {
    /// The name of the test's folder or file.
    pub name: String,
    /// The machines.
    pub topology: Topology,
    /// The script.
    pub script: PathBuf,
}

impl ScriptTest {
    /// Reads a test from a folder that has `topology.toml` and `test.py`, or from
    /// `NAME.toml` with `NAME.py` beside it, and checks the script's syntax.
    ///
    /// # Errors
    ///
    /// If the topology or the script is missing or invalid. The error names the line.
    pub fn load(path: &Path) -> Result<ScriptTest, ScriptError> {
        ScriptTest::of(Definition::read(path, &Selection::default())?)
    }

    /// [`ScriptTest::load`] for a test that has been read.
    pub fn of(
        Definition {
            name,
            topology,
            script,
            ..
        }: Definition,
    ) -> Result<ScriptTest, ScriptError> {
        if !script.is_file() {
            return Err(ScriptError::NoScript { path: script });
        }
        python::check(&script)?;
        Ok(ScriptTest {
            name,
            topology,
            script,
        })
    }

    /// Converts the test to a scenario for the lab's runner.
    pub fn scenario(self) -> Scenario {
        self.scenario_with(None)
    }

    /// [`ScriptTest::scenario`] for a script that may run a workload.
    pub fn scenario_with(self, workload: Option<Arc<dyn Workload>>) -> Scenario {
        let test = Arc::new(self);
        Scenario {
            name: test.name.clone().into(),
            about: format!("the script {}", test.script.display()).into(),
            topology: test.topology.clone(),
            prepare: None,
            run: Box::new(move |run| -> ScenarioFuture<'_> {
                let (test, workload) = (Arc::clone(&test), workload.clone());
                Box::pin(async move { test.run(run, workload.as_deref()).await })
            }),
        }
    }

    /// Runs the script on the machines of a run.
    pub fn run<'a>(
        &'a self,
        run: &'a Run,
        workload: Option<&'a dyn Workload>,
    ) -> ScenarioFuture<'a> {
        let allowed = self.topology.script.timeout;
        Box::pin(python::run_script(run, &self.script, allowed, workload))
    }
}

/// An interactive Python prompt with the globals of a script.
pub struct Prompt {
    /// The name of the topology's folder or file.
    pub name: String,
    /// The machines.
    pub topology: Topology,
    /// The script that `test_script()` runs, if any.
    pub script: Option<PathBuf>,
}

impl Prompt {
    /// Reads a topology as [`ScriptTest::load`] does. The script is optional.
    ///
    /// # Errors
    ///
    /// If the topology is missing or invalid, or Python is unavailable.
    pub fn load(path: &Path) -> Result<Prompt, ScriptError> {
        Prompt::of(Definition::read(path, &Selection::default())?)
    }

    /// [`Prompt::load`] for a test that has been read.
    pub fn of(
        Definition {
            name,
            topology,
            script,
            ..
        }: Definition,
    ) -> Result<Prompt, ScriptError> {
        python::check_version()?;
        Ok(Prompt {
            name,
            topology,
            script: script.is_file().then_some(script),
        })
    }

    /// Converts the prompt to a scenario. `lines` are printed above the input line.
    pub fn scenario(self, lines: UnboundedReceiver<String>) -> Scenario {
        let lines = Mutex::new(Some(lines));
        Scenario {
            name: self.name.into(),
            about: "a prompt".into(),
            topology: self.topology,
            prepare: None,
            run: Box::new(move |run| -> ScenarioFuture<'_> {
                run.properties().print_only();
                let (_, closed) = unbounded_channel();
                let task = PythonTask::Prompt {
                    script: self.script.clone(),
                    lines: lines.lock().take().unwrap_or(closed),
                };
                Box::pin(python::run(run, task, None, None, None))
            }),
        }
    }
}

/// Returns the topology or compose file that `path`, a file or a folder, refers to.
pub fn topology_file(path: &Path) -> PathBuf {
    Definition::file(path)
}
