//! Guided search: a deterministic hunt spends half of its time on short branches from the moments
//! at which earlier runs showed something rare. Only `cargo xtask bench search` selects it.

mod corpus;
mod features;
mod observer;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use mvm_clock::derive_seed;
use mvm_lab_core::{
    event::Event,
    properties::ReachListener,
    runner::{Report, RunOptions},
    seed::Seed,
    simulation::{Change, Moment, Plan},
    verdict::Verdict,
};
use mvm_machine_core::stepping::Conductor;
use mvm_workload_core::{branch::FaultChange, hunt::Hunt};
use parking_lot::Mutex;

use self::{
    corpus::{Corpus, Point},
    features::{AbstractState, Feature},
    observer::{Method, Observer},
};
use super::super::{deterministic, workload::Test};
use crate::{
    command_error::{CommandError, CommandResult},
    exit_codes::USAGE,
};

const VARIABLE: &str = "MVM_BENCH_SEARCH";
/// The shortest and the longest duration of a branch's faults.
const BRANCH_MS: [u64; 2] = [3_000, 10_000];

/// The search of one hunt. Without [`VARIABLE`] it observes nothing, and so never branches.
#[derive(Default)]
pub(super) struct Search {
    corpus: Arc<Mutex<Corpus>>,
    /// The host's seconds for ordinary episodes, minus those for branches.
    credit: Mutex<f64>,
}

impl Search {
    /// Returns the root and the path of a branch, unless it is the turn of an ordinary episode.
    pub(super) fn choose(
        &self,
        hunt: &Hunt,
        hunt_seed: Seed,
        number: u64,
    ) -> Option<(Seed, Vec<Change>)> {
        // Only ordinary episodes inject the kinds that are still missing.
        if hunt.is_closing() || *self.credit.lock() <= 0.0 {
            return None;
        }
        let seed = derive_seed(hunt_seed.0, &format!("branch {number}"));
        let (feature, mut point) = self.corpus.lock().choose(seed)?;
        tracing::debug!(number, ?feature, at = ?point.at, "branching");
        let [shortest, longest] = BRANCH_MS;
        let time_ms = shortest + derive_seed(seed, "time") % (longest - shortest + 1);
        let time = Some(Duration::from_millis(time_ms));
        point.path.push(Change {
            at: Moment::Time(point.at),
            seed: Some(seed),
            faults: Some(FaultChange::Redraw { seed, time }.to_value()),
        });
        Some((point.root, point.path))
    }

    /// Runs an episode or a branch, and keeps its features if it passes.
    pub(super) async fn run(
        &self,
        test: &Test,
        mut options: RunOptions,
        mut plan: Plan,
    ) -> CommandResult<Report> {
        let (Some(method), Some(root)) = (method()?, options.seed) else {
            return deterministic::run(test, options, plan).await;
        };
        let (at, sign) = match plan.path.last().map(|change| &change.at) {
            Some(Moment::Time(at)) => (*at, -1.0),
            Some(Moment::Point(_)) | None => (Duration::ZERO, 1.0),
        };
        let machines = test.scenario.topology.machines.iter();
        let roles = machines.map(|machine| (machine.name.clone(), machine.role().to_owned()));
        let (state, path) = (AbstractState::new(roles.collect()), plan.path.clone());
        let start = Point { root, path, at };
        let observer = Observer::new(method, Arc::clone(&self.corpus), start, state);
        let observer = Arc::new(Mutex::new(observer));
        listen(&observer, &mut options, &mut plan);
        let began = Instant::now();
        let report = deterministic::run(test, options, plan).await?;
        *self.credit.lock() += sign * began.elapsed().as_secs_f64();
        if report.verdict == Verdict::Passed {
            observer.lock().finish();
        } else {
            // The cause may lie before the branch, and repeated unknown verdicts end a hunt.
            self.corpus.lock().forget(root, at);
        }
        Ok(report)
    }
}

/// Connects an observer to a run. Saving states is its only effect, so the run stays the same.
fn listen(observer: &Arc<Mutex<Observer>>, options: &mut RunOptions, plan: &mut Plan) {
    let (of_events, of_properties) = (Arc::clone(observer), Arc::clone(observer));
    options.listeners.push(Box::new(move |stamped| {
        // The conductor may be locked during a warning.
        if !matches!(stamped.event, Event::Warning { .. })
            && let Some(conductor) = Conductor::current()
        {
            if let Event::RunStarted { .. } = stamped.event {
                // This keeps the tape recording.
                conductor.save_at(std::time::Duration::MAX);
            }
            for time in of_events.lock().event(stamped, conductor.elapsed()) {
                conductor.save_at(time);
            }
        }
    }));
    plan.on_reached = Some(ReachListener(Arc::new(move |name: &str| {
        let feature = Feature::Property(name.to_owned());
        if let Some(conductor) = Conductor::current()
            && let Some(time) = of_properties.lock().see(feature, conductor.elapsed())
        {
            conductor.save_at(time);
        }
    })));
}

fn method() -> CommandResult<Option<Method>> {
    match std::env::var_os(VARIABLE) {
        None => Ok(None),
        Some(name) if name == "guided" => Ok(Some(Method::Guided)),
        Some(name) if name == "random" => Ok(Some(Method::Random)),
        Some(_) => {
            let error = anyhow::anyhow!("{VARIABLE} must be guided or random");
            Err(CommandError::new(USAGE, error))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn branches_need_credit_and_a_hunt_that_is_not_closing() {
        let (search, hunt) = (Search::default(), Hunt::new(0));
        let (root, path, at) = (Seed(7), Vec::new(), Duration::from_secs(4));
        search
            .corpus
            .lock()
            .add(Feature::Random(0), 1, Some(Point { root, path, at }));
        let choose = |number| search.choose(&hunt, Seed(0), number);
        assert_eq!(choose(1), None);
        *search.credit.lock() = 1.0;
        let (seed, path) = choose(1).unwrap();
        assert_eq!((seed, &path[0].at), (root, &Moment::Time(at)));
        assert_ne!(choose(2).unwrap().1, path);
        hunt.close();
        assert_eq!(choose(3), None);
    }
}
