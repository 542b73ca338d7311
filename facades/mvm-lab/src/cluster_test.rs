//! A cluster test in a plain test function.

use std::path::Path;

use mvm_lab_core as internal;

use crate::{
    scenario::{Outcome, Run},
    script::topology_file,
    topology::{FileError, Topology},
};

/// What [`test_cluster`] takes for a topology: a [`Topology`], or the path of a topology file or of a folder that has a
/// `topology.toml`.
pub trait IntoTopology {
    /// Returns the topology; reads it if this is a path.
    ///
    /// # Errors
    ///
    /// If there is no such file, or it is not a topology.
    fn into_topology(self) -> Result<Topology, FileError>;
}

impl IntoTopology for Topology {
    fn into_topology(self) -> Result<Topology, FileError> {
        Ok(self)
    }
}

impl<P: AsRef<Path>> IntoTopology for P {
    fn into_topology(self) -> Result<Topology, FileError> {
        Topology::read(&topology_file(self.as_ref()))
    }
}

/// Runs `steps` on the machines of a topology, as `mvm-ci test` runs a scenario: with a run folder and a verdict. The
/// machines are off at first.
///
/// It is to be called from a plain `#[test]` function, since it makes a tokio runtime. Tests of one program may run at the
/// same time.
///
/// # Panics
///
/// If the verdict is not `Verdict::Passed`: the message has the reason, the command that runs the test again, and the run
/// folder. A panic in `steps` is a failure with its message as the reason.
#[track_caller]
pub fn test_cluster(topology: impl IntoTopology, steps: impl AsyncFnOnce(&Run) -> Outcome) {
    internal::test_cluster(TopologyAdapter(topology), async |run| {
        Ok(steps(&run.into()).await?)
    });
}

struct TopologyAdapter<T>(T);

impl<T: IntoTopology> mvm_topology::IntoTopology for TopologyAdapter<T> {
    fn into_topology(self) -> Result<mvm_topology::Topology, FileError> {
        self.0.into_topology().map(Into::into)
    }
}
