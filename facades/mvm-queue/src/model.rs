//! The queue's model, for released commands and answers.

use crate::{Answer, Command, Job, JobId, Outcome, Query, responses::convert_outcome};

/// A queue in memory that follows the same rules as [`crate::sql`].
#[derive(Clone, Debug, Default)]
pub struct Queue(mvm_queue_core::Queue);

impl Queue {
    /// Creates an empty queue.
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies a command. A request that was applied before has no second effect.
    pub fn apply(&mut self, command: &Command) -> Outcome {
        convert_outcome(self.0.apply(&command.clone().into()))
    }

    /// Answers a query.
    pub fn answer(&self, query: &Query) -> Answer {
        self.0.answer(&query.clone().into()).into()
    }

    /// Looks up a job.
    pub fn job(&self, id: &JobId) -> Option<&Job> {
        self.0.job(id)
    }
}
