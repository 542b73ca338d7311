//! Runs the episodes of a deterministic hunt as branches of a few formed clusters, the roots.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use mvm_clock::derive_seed;
use mvm_lab_core::{
    runner::{Report, RunOptions},
    seed::Seed,
    simulation::{Change, Moment, Plan, SavedStates},
};
use mvm_text::{counted, duration::show};
use mvm_verdict::Verdict;
use mvm_workload_core::{
    branch::{FORMED, FaultChange},
    hunt::Hunt,
};
use parking_lot::Mutex;

use super::{
    super::{deterministic, workload::Test},
    confirmation::Confirmation,
    suite::Suite,
};
use crate::command_error::CommandResult;

/// Each root keeps a whole cluster in memory, so further jobs share these.
const ROOTS_MAX: usize = 8;
/// A job forms a new cluster after this many episodes, so that boots and first elections vary.
const EPISODES_PER_ROOT: usize = 16;

/// The saved states of one hunt.
pub(super) struct Branches {
    seed: Seed,
    states: SavedStates,
    roots: Mutex<Roots>,
    spoiled_paths: Mutex<BTreeMap<u64, Vec<Change>>>,
    confirming: AtomicUsize,
}

impl Branches {
    pub(super) fn new(hunt_seed: Seed, jobs: usize) -> Branches {
        Branches {
            seed: hunt_seed,
            states: SavedStates::new(),
            roots: Mutex::new(Roots::new(hunt_seed, jobs)),
            spoiled_paths: Mutex::default(),
            confirming: AtomicUsize::new(0),
        }
    }

    /// Runs one episode, and replays a failure without saved states. An episode whose root has no
    /// saved state forms the cluster itself, so none waits for another.
    ///
    /// Also returns whether the lab spoiled it, unless that hit only the replay of its failure. Its
    /// repetition gets the same path from another root.
    pub(super) async fn episode(
        &self,
        suite: &Suite<'_>,
        test: &Test,
        hunt: &Hunt,
        number: u64,
        mut options: RunOptions,
    ) -> CommandResult<(bool, Report)> {
        let (root, path) = self.choose(hunt, number);
        options.seed = Some(root);
        let confirmation = Confirmation::prepare(suite.arguments, number, &mut options)?;
        let plan = Plan {
            path: path.clone(),
            // Ctrl-C ends the pause after a failure, so no replay could confirm that.
            states: (!suite.arguments.pause_on_failure).then(|| self.states.clone()),
            ..Plan::default()
        };
        let report = deterministic::run(test, options, plan).await?;
        let is_spoiled = report.conclusion.is_spoiled();
        if is_spoiled {
            self.spoiled_paths.lock().insert(number, path);
        }
        self.confirming.fetch_add(1, Ordering::Relaxed);
        let policy = test.scenario.topology.policy();
        let report = confirmation.conclude(report, &policy, &self.states).await;
        self.confirming.fetch_sub(1, Ordering::Relaxed);
        if report.verdict() == Verdict::Unknown {
            // The cause may lie in the part that all of its episodes share.
            self.roots.lock().retire(root);
        }
        Ok((is_spoiled, report))
    }

    /// Returns the seed and the path of an episode.
    fn choose(&self, hunt: &Hunt, number: u64) -> (Seed, Vec<Change>) {
        let root = self.roots.lock().take();
        if let Some(path) = self.spoiled_paths.lock().remove(&number) {
            return (root, path);
        }
        let change = Change {
            at: Moment::Point(FORMED.to_owned()),
            seed: Some(derive_seed(self.seed.0, &format!("episode {number}"))),
            faults: Some(FaultChange::Episode(hunt.next_episode()).to_value()),
        };
        (root, vec![change])
    }

    /// Returns whether a failure is being replayed. Further episodes would only delay the verdict.
    pub(super) fn is_confirming(&self) -> bool {
        self.confirming.load(Ordering::Relaxed) > 0
    }

    /// Returns a line about the use of saved states, unless no episode resumed one.
    pub(super) fn summary(&self) -> String {
        let usage = self.states.usage();
        let Some(each_ms) = usage.resuming.as_millis().checked_div(usage.resumed.into()) else {
            return String::new();
        };
        format!(
            "saved states: resumed {} in {each_ms} ms each, which skipped {} of virtual time\n",
            counted(usage.resumed, "run", "runs"),
            show(Duration::from_secs_f64(usage.skipped.as_secs_f64().round()))
        )
    }
}

/// The roots in use, with which episodes take turns.
struct Roots {
    /// Each seed, with the number of episodes that it has left. The first is next.
    seeds: Vec<(Seed, usize)>,
    episodes_each: usize,
}

impl Roots {
    fn new(hunt_seed: Seed, jobs: usize) -> Roots {
        let count = jobs.clamp(1, ROOTS_MAX);
        let seed = |place: usize| Seed(derive_seed(hunt_seed.0, &format!("root {place}")));
        Roots {
            seeds: (0..count).map(|place| (seed(place), 0)).collect(),
            episodes_each: EPISODES_PER_ROOT.saturating_mul(jobs.max(1)) / count,
        }
    }

    fn take(&mut self) -> Seed {
        let (seed, left) = match self.seeds.remove(0) {
            (spent, 0) => (Seed(derive_seed(spent.0, "root")), self.episodes_each),
            root => root,
        };
        self.seeds.push((seed, left - 1));
        seed
    }

    fn retire(&mut self, root: Seed) {
        if let Some((_, left)) = self.seeds.iter_mut().find(|(seed, _)| *seed == root) {
            *left = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn roots_are_shared_and_renewed() {
        let mut roots = Roots::new(Seed(1), 2);
        let taken = [(); 64].map(|()| roots.take().0);
        let distinct = [2, 32, 64].map(|count| BTreeSet::from_iter(&taken[..count]).len());
        assert_eq!(distinct, [2, 2, 4]);
        let (first, second) = (roots.take(), roots.take());
        roots.retire(first);
        assert!(roots.take() != first && roots.take() == second);
    }
}
