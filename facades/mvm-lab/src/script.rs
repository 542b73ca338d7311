//! Test scripts in Python.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use mvm_lab_core::scenario::Run as InternalRun;
use mvm_script as internal;
use mvm_topology::{Definition, Selection};
use serde_json::Value;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::{
    scenario::{Run, Scenario},
    topology::{FileError, Topology},
};

pub use mvm_script::{PythonError, ScriptError, topology_file};
pub use mvm_topology::{SCRIPT_FILE, TOPOLOGY_FILE};

/// The result of a workload, as a script gets it.
pub type WorkloadFuture<'a> =
    std::pin::Pin<Box<dyn Future<Output = crate::scenario::Outcome<Value>> + Send + 'a>>;

/// What a script's `workload.run()` does. It is not known here how.
pub trait Workload: Send + Sync {
    /// Runs it on the machines of a run, with the arguments of the script, and returns what the script is told.
    fn run<'a>(&'a self, run: &'a Run, arguments: Value) -> WorkloadFuture<'a>;

    /// [`Workload::run`] as a script calls it. A violation may be returned as `{"violation": "safety" or "liveness", "message": ...}`, from
    /// which the script gets an exception of that class.
    #[doc(hidden)]
    fn run_for_script<'a>(&'a self, run: &'a Run, arguments: Value) -> WorkloadFuture<'a> {
        self.run(run, arguments)
    }
}

/// A topology and the script that is run on it.
#[derive(Clone, Debug)]
pub struct ScriptTest {
    /// What it is called: its folder's name, or its file's.
    pub name: String,
    /// The machines.
    pub topology: Topology,
    /// The script.
    pub script: PathBuf,
}

impl ScriptTest {
    /// Reads a test from a folder that has [`TOPOLOGY_FILE`] and [`SCRIPT_FILE`], or from `NAME.toml` with `NAME.py`
    /// beside it; checks the script's syntax.
    ///
    /// # Errors
    ///
    /// If the topology or the script is not there or is wrong, with its line.
    pub fn load(path: &Path) -> Result<ScriptTest, ScriptError> {
        let test = internal::ScriptTest::load(path)?;
        Ok(ScriptTest {
            name: test.name,
            topology: test.topology.into(),
            script: test.script,
        })
    }

    /// Returns it as a scenario, to be run as all others are.
    pub fn scenario(self) -> Scenario {
        self.scenario_with(None)
    }

    /// [`ScriptTest::scenario`] for a script that may run a workload.
    pub fn scenario_with(self, workload: Option<Arc<dyn Workload>>) -> Scenario {
        let workload = workload.map(|it| Arc::new(WorkloadAdapter(it)) as _);
        let test = internal::ScriptTest {
            name: self.name,
            topology: self.topology.into(),
            script: self.script,
        };
        test.scenario_with(workload)
            .try_into()
            .expect("it has no preparation")
    }
}

/// A topology to be driven by hand, at a prompt of Python's with a script's names.
pub struct Prompt {
    /// What it is called, as a test would be.
    pub name: String,
    /// The machines.
    pub topology: Topology,
    /// The script that may be run there, if there is one.
    pub script: Option<PathBuf>,
}

impl Prompt {
    /// Reads a topology as [`ScriptTest::load`] does; there need not be a script.
    ///
    /// # Errors
    ///
    /// If the topology is not there or is wrong, with its line; or if there is no Python.
    pub fn load(path: &Path) -> Result<Prompt, ScriptError> {
        let test = internal::Prompt::load(path)?;
        Ok(Prompt {
            name: test.name,
            topology: test.topology.into(),
            script: test.script,
        })
    }

    /// Returns it as a scenario. What comes from `lines` is shown above the line that is being typed.
    pub fn scenario(self, lines: UnboundedReceiver<String>) -> Scenario {
        let test = internal::Prompt {
            name: self.name,
            topology: self.topology.into(),
            script: self.script,
        };
        test.scenario(lines)
            .try_into()
            .expect("it has no preparation")
    }
}

/// Reads the topology of a test; returns it with the test's name and where its script would be.
///
/// # Errors
///
/// If the topology is not there or is wrong, with its line.
pub fn read(path: &Path) -> Result<(String, Topology, PathBuf), FileError> {
    let test = Definition::read(path, &Selection::default())?;
    Ok((test.name, test.topology.into(), test.script))
}

struct WorkloadAdapter(Arc<dyn Workload>);

impl internal::Workload for WorkloadAdapter {
    fn run<'a>(&'a self, run: &'a InternalRun, arguments: Value) -> internal::WorkloadFuture<'a> {
        Box::pin(async move { Ok(self.0.run(&run.into(), arguments).await?) })
    }

    fn run_for_script<'a>(
        &'a self,
        run: &'a InternalRun,
        arguments: Value,
    ) -> internal::WorkloadFuture<'a> {
        Box::pin(async move { Ok(self.0.run_for_script(&run.into(), arguments).await?) })
    }
}
