//! The trial of a user's model: one client runs alone, before any fault. With neither concurrency
//! nor faults, a wrong result is as likely to be the model's as the system's.

mod check;

use std::time::Duration;

use mvm_clock::Instant;
use mvm_text::{duration::show, quoted};
use mvm_verdict::{Code, Evidence};

use self::check::examine;
use super::{ClientPool, PoolState, check_timeout, launcher::is_unsupported};
use crate::{
    generator::Invocation,
    protocol::{Answer, Completion},
};

/// The client runs so many operations: the first number at least, and the second if they are quick.
const OPERATIONS: [u64; 2] = [60, 300];
const TIME: Duration = Duration::from_secs(4);
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);
/// So many responses of `fail` without an error are a mistake of the client.
const REFUSALS_MAX: u32 = 3;
/// And so are more failures with an error, once a server has taken a change.
const FAILURES_MAX: usize = 15;

/// After so many errors without a change, the next client takes over, since this one's server may
/// be a replica.
const ERRORS_MAX: u32 = 5;

/// The state of the trial.
#[derive(Default)]
pub(super) struct Solo {
    /// The client that runs.
    pub(super) client: usize,
    errors: u32,
    refusals: u32,
    /// The number of failures with an error since the first change; `None` before that.
    failures: Option<usize>,
    /// The number of clients that lack an operation.
    lacking: usize,
    /// A kind of response that would leave operations unchecked.
    mistake: Option<String>,
}

impl Solo {
    /// Takes a response to an ordinary operation. The clients below `writers` may take over.
    pub(super) fn observe(&mut self, invocation: &Invocation, answer: &Answer, writers: usize) {
        // Alone, a transaction has hardly any conflict, so these are refusals because of the data.
        self.refusals += u32::from(answer.end == Completion::Fail && answer.is_served());
        self.errors += u32::from(!answer.is_served() && self.failures.is_none());
        self.lacking += usize::from(is_unsupported(answer));
        if self.errors >= ERRORS_MAX || is_unsupported(answer) {
            (self.client, self.errors) = ((self.client + 1) % writers, 0);
        }
        match (answer.end, &mut self.failures) {
            (Completion::Ok, failures @ None) if !invocation.is_read() => *failures = Some(0),
            (Completion::Fail, Some(failures)) => *failures += 1,
            _ => {}
        }
        let name = quoted(invocation.name);
        if self.lacking >= writers {
            let why = format!("the client does not support {name}, which the model draws");
            self.mistake.get_or_insert(why);
        } else if self.refusals >= REFUSALS_MAX || self.failures > Some(FAILURES_MAX) {
            let error = answer
                .error
                .as_deref()
                .map_or("no error".into(), |it| quoted(it).to_string());
            self.mistake.get_or_insert(format!(
                r#"without any fault, the client keeps responding to {name} with "fail" and {error}, which no model sees; if the system refuses because of its data, respond with "ok" and a value that says so"#
            ));
        }
    }
}

impl ClientPool<'_> {
    /// Runs the trial, with final reads, and leaves the clients waiting. A problem invalidates
    /// the history, so that no later check blames the system for it. The topology may allow a
    /// model that seems to test nothing.
    pub(crate) async fn try_model(
        &self,
        allowed: Duration,
        is_excused: impl Fn(&Evidence) -> bool,
    ) {
        self.state().solo = Some(Solo::default());
        self.begin();
        let is_complete = self.run_alone(allowed).await;
        self.pause();
        let (snapshot, mistake, unserved) = self.change(|state| {
            state.finals_from = None;
            let mistake = state.solo.take().and_then(|solo| solo.mistake);
            let snapshot = state.checker.snapshot(is_complete);
            (
                snapshot,
                mistake,
                state.errors.values().next_back().cloned(),
            )
        });
        let limit = check_timeout(CHECK_TIMEOUT);
        let checked = mvm_clock::blocking(move || examine(snapshot, is_complete, limit)).await;
        let checked = checked.map_err(|error| Evidence::new(Code::LabError, error.to_string()));
        let checked = checked.and_then(|checked| checked);
        let checked = checked.or_else(|it| if is_excused(&it) { Ok(()) } else { Err(it) });
        let result = match (checked, mistake) {
            (Ok(()), Some(mistake)) => Err(Evidence::new(Code::ClientError, mistake)),
            (Ok(()), None) if !is_complete => {
                let why = format!(
                    "one client did not get through the model's operations within {}: {}",
                    show(allowed),
                    unserved.as_deref().unwrap_or("they were too slow")
                );
                Err(self
                    .state()
                    .died
                    .clone()
                    .unwrap_or(Evidence::new(Code::NotReady, why)))
            }
            (result, _) => result,
        };
        if let Err(problem) = result {
            self.change(|state| _ = state.broken.get_or_insert(problem));
        }
    }

    /// Returns whether the client has done enough, and has then read everything.
    async fn run_alone(&self, allowed: Duration) -> bool {
        let began = Instant::now();
        let is_lost = |state: &PoolState| {
            state.is_decided() || state.solo.as_ref().is_some_and(|it| it.mistake.is_some())
        };
        let is_done = |state: &PoolState| {
            let count = state.coverage.succeeded();
            let has_all = state.coverage.missing_operations().is_empty();
            count >= OPERATIONS[1] || count >= OPERATIONS[0] && has_all && began.elapsed() >= TIME
        };
        let is_over = self
            .within(allowed, |state| is_done(state) || is_lost(state))
            .await;
        if !is_over || is_lost(&self.state()) {
            return false;
        }
        tokio::select! {
            biased;
            () = self.until(is_lost) => false,
            has_read = self.read_all(began, allowed) => has_read,
        }
    }
}
