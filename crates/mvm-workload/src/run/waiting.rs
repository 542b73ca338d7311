//! Says what a run waits for once that takes long, and what it had seen if it is interrupted.

use std::time::Duration;

use mvm_lab::{run_folder::shell_line, scenario::Run};
use mvm_text::duration::show;

use crate::crew::Crew;

/// A shorter wait needs no explanation.
const LONG: Duration = Duration::from_secs(20);

/// Awaits `wait`, which ends after `allowed` at the latest. If it takes long, notes `what` it waits for.
pub(super) async fn explained<T>(
    run: &Run,
    allowed: Duration,
    what: impl Fn() -> String,
    wait: impl Future<Output = T>,
) -> T {
    let mut wait = std::pin::pin!(wait);
    if let Ok(result) = tokio::time::timeout(LONG, &mut wait).await {
        return result;
    }
    let allowed = show(Duration::from_secs(allowed.as_secs()));
    run.note(format!("waiting up to {allowed} for {}", what()));
    wait.await
}

/// Reports on a run that is dropped before its check.
pub(super) struct Unfinished<'a> {
    pub(super) run: &'a Run,
    pub(super) crew: Option<&'a Crew<'a>>,
}

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        let Some(state) = self.crew.map(Crew::state) else {
            return;
        };
        state
            .coverage
            .to_string()
            .lines()
            .for_each(|line| self.run.note(line));
        if let Some(violation) = state.judge.violation() {
            self.run.note(format!("a violation was found: {violation}"));
        }
        let folder = self.run.folder.path().to_string_lossy().into_owned();
        let check = shell_line(&["mvm-ci".to_owned(), "check".to_owned(), folder]);
        self.run.note(format!("the workload ended before its check, so data may have been lost; to check its history so far: {check}"));
    }
}
