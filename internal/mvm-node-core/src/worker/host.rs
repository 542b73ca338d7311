//! Whether this host can run jobs. After one that it lost, the worker takes no other until a trial has gone well.

use std::{sync::Arc, time::Duration};

use mvm_exec::{Isolation, Job, Outcome, Spec};

use super::{Control, machine::MachineHost};

/// The pause before the first trial; each one that fails doubles it.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// With a limit, so that a control group is tried too where there are some.
const TRIAL_MEMORY_BYTES: u64 = 64 * 1024 * 1024;

/// The means by which a worker runs jobs.
#[derive(Clone, Debug)]
pub(crate) struct Host {
    pub(super) isolation: Isolation,
    pub(super) machines: Option<Arc<MachineHost>>,
}

impl From<Isolation> for Host {
    fn from(isolation: Isolation) -> Self {
        Self {
            isolation,
            machines: None,
        }
    }
}

impl Host {
    /// Waits until the host runs a job again.
    pub(super) async fn recovered(self, control: Arc<Control>) {
        tokio::time::sleep(PAUSE).await;
        self.fit(&control).await;
    }

    /// Waits until a trial succeeds.
    pub(crate) async fn fit(&self, control: &Control) {
        let mut pause = PAUSE;
        while let Err(reason) = self.trial().await {
            tracing::error!(
                reason,
                "this host cannot run jobs, and claims none until it can"
            );
            control.set_host_error(Some(reason));
            pause = (pause * 2).min(PAUSE_MAX);
            tokio::time::sleep(pause).await;
        }
        control.set_host_error(None);
    }

    /// Runs a job that does nothing, of each kind that needs the host. The error says what the host lacks.
    pub(super) async fn trial(&self) -> Result<(), String> {
        let trial = Spec::program("true").memory_limit(TRIAL_MEMORY_BYTES);
        let mut job = Job::start(&self.isolation, trial).map_err(|error| error.to_string())?;
        match (job.wait().await, &self.machines) {
            (Outcome::Lost { reason }, _) => Err(reason),
            (_, Some(machines)) => machines.trial(&self.isolation).await,
            (_, None) => Ok(()),
        }
    }
}
