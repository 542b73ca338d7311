//! The formed cluster of a workload: checkpointed by the first run, and restored by all later runs
//! with the same inputs.
//!
//! A workload calls [`Run::restore_formed`] and, if that finds nothing, forms the cluster and calls
//! [`Run::keep_formed`]. The checkpoints are in `store`, and their inputs in `key`. If a script
//! calls the workload, the script's session handles both calls (`mvm_script::preparation`), because
//! its requests have shaped the machines too.

mod key;
mod store;

use async_recursion::async_recursion as boxed;
use tokio::sync::{mpsc, oneshot};

use crate::{
    checkpoint::attachment,
    formation::FormationPhase,
    scenario::{Outcome, Run},
};

pub use self::store::{ClusterStore, uncacheable_reason};
pub use crate::formation::{ClusterFormation, FormationRequest};

impl Run {
    /// Demands a cluster whose SDKs drew their random numbers from `seed` during the set-up. The
    /// checkpoint of another one is then replaced. It must precede [`Run::restore_formed`].
    pub fn demand_setup_seed(&self, seed: u64) {
        *self.formed.seed.lock() = Some(seed);
        for machine in self.machines() {
            machine.set_setup_seed(Some(seed));
        }
    }

    /// Returns the seed of the set-up, which may be that of an earlier run.
    pub fn setup_seed(&self) -> u64 {
        self.formed.seed.lock().unwrap_or(self.network().seed().0)
    }

    /// Restores the cluster that an earlier run has formed. `inputs` is the workload's part of the
    /// key.
    ///
    /// Returns false if there is no usable checkpoint. The workload then forms the cluster and
    /// calls [`Run::keep_formed`]; other runs with the same inputs wait for that. It is also false
    /// with `--cold`, for a run's second workload, and if a scenario in Rust has started machines
    /// itself.
    ///
    /// A workload calls this first, and outside of any step: if the calling script has to start
    /// again, the workload is dropped here.
    #[boxed]
    pub async fn restore_formed(&self, inputs: &str) -> Outcome<bool> {
        Ok(match self.formed.take_phase() {
            FormationPhase::Unused => self.restore_unscripted(inputs).await,
            FormationPhase::Delegated(session) => {
                *self.formed.phase.lock() = FormationPhase::Delegated(session.clone());
                let call = |reply| FormationRequest::Restore(inputs.to_owned(), reply);
                call_session(&session, call).await.unwrap_or(false)
            }
            FormationPhase::Forming { .. } | FormationPhase::Over => false,
        })
    }

    /// Takes the checkpoint that [`Run::restore_formed`] did not find, and leaves the machines
    /// running. Connections and commands through the agents must be closed. If the checkpoint
    /// cannot be taken, only a note or a warning is recorded.
    ///
    /// # Errors
    ///
    /// If a machine did not continue after the checkpoint.
    #[boxed]
    pub async fn keep_formed(&self, inputs: &str) -> Outcome {
        match self.formed.take_phase() {
            FormationPhase::Forming { key, _turn } => {
                let store = ClusterStore::with_key(self, None, key);
                store
                    .keep(self, inputs, self.setup_seed().into())
                    .await
                    .map(drop)
            }
            FormationPhase::Delegated(session) => {
                let call = |reply| FormationRequest::Keep(inputs.to_owned(), reply);
                call_session(&session, call).await.unwrap_or(Ok(()))
            }
            FormationPhase::Unused | FormationPhase::Over => Ok(()),
        }
    }

    /// Keeps later runs from using the checkpoint that this run has restored or taken. The machines
    /// stay as they are.
    pub fn forget_formed(&self, inputs: &str) {
        let used = self.formed.used.lock().take_if(|(used, _)| used == inputs);
        if let Some((_, pointer)) = used {
            // Another run may have removed it.
            let _ = std::fs::remove_file(pointer);
        }
    }

    async fn restore_unscripted(&self, inputs: &str) -> bool {
        // The cache key does not cover a scenario's changes to its machines.
        let mut machines = self.lab.machines_and_routers();
        if machines.any(|machine| machine.has_been_up()) {
            return false;
        }
        let Some(store) = ClusterStore::open(self, None).await else {
            return false;
        };
        if let Some(why) = uncacheable_reason(self) {
            self.note(format!("the formed cluster is not cached: {why}"));
            return false;
        }
        let mut turn = None;
        let mut found = store.find(self, inputs).await;
        if found.is_none() {
            turn = store.turn(inputs).await;
            found = store.find(self, inputs).await;
        }
        if let Some(checkpoint) = found {
            turn = None;
            let seed = attachment(&checkpoint).as_u64();
            let fits = self.formed.seed.lock().is_none_or(|it| Some(it) == seed);
            if fits && store.restore(self, inputs, checkpoint).await {
                *self.formed.seed.lock() = seed;
                self.note("the cluster was restored from a checkpoint; --cold forms it again");
                return true;
            }
        }
        *self.formed.phase.lock() = FormationPhase::Forming {
            key: store.key,
            _turn: turn,
        };
        false
    }
}

/// Returns the session's reply, or `None` if it takes no more calls.
async fn call_session<T>(
    session: &mpsc::Sender<FormationRequest>,
    call: impl FnOnce(oneshot::Sender<T>) -> FormationRequest,
) -> Option<T> {
    let (reply, replied) = oneshot::channel();
    session.send(call(reply)).await.ok()?;
    replied.await.ok()
}
