//! Measures a run of the gate. `budget` judges the figures.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use crate::cargo::{cargo, in_root, target};
use crate::runner::{Runner, output};
use crate::{cost, program};

/// One optimised build of this dependency is the unit of cost. It has no dependencies itself.
pub(super) const UNIT: &str = "regex-syntax";

/// Times in CPU seconds.
pub(super) struct Costs {
    pub(super) phases: Vec<(&'static str, f64)>,
    pub(super) tests: BTreeMap<String, f64>,
    pub(super) units: Vec<f64>,
    /// The builds of the agent that existed before the run, and at the end of any phase.
    old_agents: BTreeSet<String>,
    agents: BTreeSet<String>,
    /// The time that was used before the current phase.
    counted: f64,
}

impl Costs {
    pub(super) fn start() -> Self {
        Self {
            phases: Vec::new(),
            tests: BTreeMap::new(),
            units: Vec::new(),
            old_agents: agents(),
            agents: BTreeSet::new(),
            counted: cost::of_all_children(),
        }
    }

    pub(super) fn end_phase(&mut self, name: &'static str) {
        let seconds = self.lap();
        self.phases.push((name, seconds));
        self.agents.extend(agents());
    }

    /// Counts this run's builds of the agent, or else the one that it reuses.
    pub(super) fn agent_builds(&self) -> usize {
        let new = self.agents.difference(&self.old_agents).count();
        new.max(self.agents.len().min(1))
    }

    /// Builds [`UNIT`] from scratch, so that a run with a warm cache has a unit too.
    pub(super) async fn measure_unit(&mut self, runner: &mut Runner) -> anyhow::Result<()> {
        let directory = target().join("unit");
        let _ = fs::remove_dir_all(&directory);
        let mut command = cargo(["build", "--quiet", "--release", "-p", UNIT, "--target-dir"]);
        // The empty value turns off a compiler cache.
        command.arg(directory).env("RUSTC_WRAPPER", "");
        self.lap();
        runner.run("unit of cost", command).await?;
        let seconds = self.lap();
        self.units.push(seconds);
        Ok(())
    }

    fn lap(&mut self) -> f64 {
        let now = cost::of_all_children();
        now - std::mem::replace(&mut self.counted, now)
    }
}

/// Returns the path and the time of each agent that a build script has compiled.
fn agents() -> BTreeSet<String> {
    let mut find = in_root("find");
    find.arg(program::path().unwrap_or_default().with_file_name("build"));
    find.args(["-path", "*/agent/mvm-agent", "-printf", "%p %T@\n"]);
    let found = output(find).unwrap_or_default();
    found.lines().map(str::to_owned).collect()
}
