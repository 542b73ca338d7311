//! Reports the status and the leaders of a run, and the partial results of an interrupted one.

use std::{convert::Infallible, time::Duration};

use mvm_check_core::checkers::Settings;
use mvm_clock::{sleep, timeout};
use mvm_lab_core::{run_folder::shell_line, scenario::Run};
use mvm_machine_core::status::Status;
use mvm_text::duration::show;

use crate::{
    pool::ClientPool,
    spec::{ClientSpec, Source},
};

/// A shorter wait needs no line in the log.
const LONG_WAIT: Duration = Duration::from_secs(20);
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

/// Awaits `wait` with a status that `text` keeps up to date.
pub(super) async fn with_status<T>(text: impl Fn() -> String, wait: impl Future<Output = T>) -> T {
    let refresh = async {
        let status = Status::new(text());
        loop {
            sleep(REFRESH_INTERVAL).await;
            status.set(text());
        }
    };
    tokio::select! {
        biased;
        result = wait => result,
        never = refresh => never,
    }
}

/// Awaits `wait`, which ends after `allowed` at the latest, and reports `what` it waits for.
pub(super) async fn with_wait_status<T>(
    run: &Run,
    allowed: Duration,
    what: impl Fn() -> String,
    wait: impl Future<Output = T>,
) -> T {
    let allowed = Duration::from_secs(allowed.as_secs());
    let text = || format!("waiting up to {} for {}", show(allowed), what());
    with_logged_status(run, text, wait).await
}

/// Awaits `wait` with a status, which is also noted once if the wait is long.
pub(super) async fn with_logged_status<T>(
    run: &Run,
    text: impl Fn() -> String,
    wait: impl Future<Output = T>,
) -> T {
    let mut wait = std::pin::pin!(with_status(&text, wait));
    if let Ok(result) = timeout(LONG_WAIT, &mut wait).await {
        return result;
    }
    run.note(text());
    wait.await
}

/// Returns a time in whole seconds, for messages.
pub(super) fn round(time: Duration) -> Duration {
    Duration::from_secs(time.as_secs().max(1))
}

/// Records each change of the leader as an event, from which the report draws its lane.
pub(super) async fn record_leaders(run: &Run, pool: &ClientPool<'_>) -> Infallible {
    let mut leader = None;
    loop {
        pool.until(|state| state.leader != leader).await;
        let former = std::mem::replace(&mut leader, pool.state().leader.clone());
        for (name, role) in [(&former, "no longer the leader"), (&leader, "leader")] {
            if let Some(name) = name {
                run.machine(name).set_role(role);
            }
        }
    }
}

/// Reports on a run that is dropped before its check.
pub(super) struct InterruptReporter<'a> {
    pub(super) run: &'a Run,
    pub(super) spec: &'a ClientSpec,
    pub(super) pool: Option<&'a ClientPool<'a>>,
}

impl Drop for InterruptReporter<'_> {
    fn drop(&mut self) {
        let Some(state) = self.pool.map(ClientPool::state) else {
            return;
        };
        if let Source::Hunt(hunt) = &self.spec.request.source {
            hunt.add_coverage(self.run.folder.path(), &state.coverage);
        }
        state
            .coverage
            .to_string()
            .lines()
            .for_each(|line| self.run.note(line));
        if let Some(violation) = state.checker.violation() {
            self.run.note(format!("a violation was found: {violation}"));
        }
        let folder = self.run.folder.path().to_string_lossy().into_owned();
        let check = shell_line(&["mvm-ci".to_owned(), "check".to_owned(), folder]);
        let check = match &self.spec.client.model {
            Some(model) => {
                let path = self.spec.client.folder.join(model).display().to_string();
                format!("{check} --model {}", shell_line(&[path]))
            }
            None => check + &check_flags(&self.spec.settings()),
        };
        self.run.note(format!(
            "the workload ended before its check; to check its history so far: {check}"
        ));
    }
}

/// Returns the flags with which `mvm-ci check` demands no more than the run does.
fn check_flags(settings: &Settings) -> String {
    let mut flags = format!(" --model {}", settings.model);
    if settings.level != Settings::new(settings.model).level {
        flags += &format!(" --consistency {}", settings.level);
    }
    if settings.at_least_once {
        flags += " --at-least-once";
    }
    flags
}
