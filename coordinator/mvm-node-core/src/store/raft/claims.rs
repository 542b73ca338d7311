//! Answers claims that find no job without a write.

use std::{slice, time::Instant};

use mvm_queue_core::{Answer, Change, Command, Query, sql};

use super::LocalRaft;
use crate::store::peers::until;

impl LocalRaft {
    /// Returns whether a linearizable read shows that this is a new claim for which no job is
    /// ready. In any doubt it returns `false`, and the log decides.
    pub(super) async fn is_empty_claim(&self, command: &Command, give_up_at: Instant) -> bool {
        let Change::Claim {
            labels,
            kinds,
            confined_to,
            ..
        } = &command.change
        else {
            return false;
        };
        let ready = Query::Ready {
            labels: labels.clone(),
            kinds: kinds.clone(),
            confined_to: confined_to.clone(),
        };
        let none = Ok(Answer::Ready { count: 0 });
        let check = async {
            if self.query(&ready).await != none || self.barrier(give_up_at).await.is_err() {
                return false;
            }
            // An earlier try of this request may be in the log, and its jobs must reach the worker.
            self.applied(self.view().last_log_index.saturating_sub(1))
                .await;
            let earlier = sql::outcomes(slice::from_ref(command));
            self.query(&ready).await == none
                && self.replica.glance(&earlier).await == Ok(Vec::new())
        };
        until(give_up_at, check).await == Some(true)
    }
}
