//! Ends parts of a run early once its evidence has decided or spoiled it.

use std::time::Duration;

use futures_util::FutureExt as _;
use mvm_clock::sleep;
use mvm_lab_core::scenario::{Failure, Outcome, Run};
use mvm_verdict::{Code, Effect, Verdict};

use crate::{nemesis::Traffic, spec::Spec};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns whether the run has shown harm, even excused harm. A gap does not count.
pub(super) fn has_harm(run: &Run) -> bool {
    let conclusion = run.conclusion();
    let mut findings = conclusion.findings().iter();
    findings.any(|it| it.effect == Effect::Failed || !it.evidence.doubts.is_empty())
}

/// Returns whether the run has not failed, but has harm that a tracer may have caused.
pub(super) fn has_traced_harm(run: &Run) -> bool {
    let all = run.conclusion();
    let mut doubts = all.findings().iter().flat_map(|it| &it.evidence.doubts);
    all.verdict() == Verdict::Unknown && doubts.any(|it| it.code == Code::Traced)
}

/// Reports harm to `traffic`, and returns once the machines cannot continue.
pub(super) async fn until_spoiled(run: &Run, spec: &Spec, traffic: Traffic<'_>) {
    loop {
        run.observer().poll().await;
        if run.observer().trouble().is_some() {
            return;
        }
        if has_harm(run) {
            traffic.note_violation();
            if final_violation(run, spec).now_or_never().is_some() {
                traffic.note_final_violation();
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Awaits `work`, unless a violated property ends the run.
pub(super) async fn unless_violated<T>(
    run: &Run,
    spec: &Spec,
    work: impl Future<Output = Outcome<T>>,
) -> Outcome<T> {
    tokio::select! {
        biased;
        () = final_violation(run, spec) => Err(found_violation()),
        ended = work => ended,
    }
}

/// Returns the error of a step that a violation ends. The lab has observed the violation itself.
pub(super) fn found_violation() -> Failure {
    Failure::new(Code::Property, "a violation was found")
}

/// Puts the error of a step into the run's evidence, unless it is a [`found_violation`].
pub(super) fn end_with(run: &Run, failure: Failure) {
    if failure.code != Code::Property || !has_harm(run) {
        run.recorder.end_with(failure);
    }
}

/// Cancel safe.
async fn final_violation(run: &Run, spec: &Spec) {
    match &spec.request.until_property {
        _ if !spec.request.keep_going => run.properties().violated().await,
        Some(name) => run.properties().violation_of(name).await,
        None => std::future::pending().await,
    };
}
