//! Whether this host can run jobs. After one that it lost, the worker takes no other until a trial has gone well.

use std::time::Duration;

use mvm_exec::{Isolation, Job, Outcome, Spec};

/// The pause before the first trial; each one that fails doubles it.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// With a limit, so that a control group is tried too where there are some.
const TRIAL_MEMORY_BYTES: u64 = 64 * 1024 * 1024;

/// Waits until the host runs a job again.
pub(super) async fn recovered(isolation: Isolation) {
    let mut pause = PAUSE;
    loop {
        tokio::time::sleep(pause).await;
        if trial(&isolation).await.is_ok() {
            return;
        }
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Runs a job that does nothing. The error says what the host lacks.
pub(super) async fn trial(isolation: &Isolation) -> Result<(), String> {
    let trial = Spec::program("true").memory_limit(TRIAL_MEMORY_BYTES);
    let mut job = Job::start(isolation, trial).map_err(|error| error.to_string())?;
    match job.wait().await {
        Outcome::Lost { reason, .. } => Err(reason.to_string()),
        _ => Ok(()),
    }
}
