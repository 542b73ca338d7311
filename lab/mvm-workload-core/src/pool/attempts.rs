//! The latest failed attempts of a client. Load explains a timeout, but not a prompt error.

use std::{collections::VecDeque, time::Duration};

use mvm_clock::Instant;

const KEPT: usize = 8;
/// Below the shortest usual timeout of a client, which is a second.
const PROMPT_MAX: Duration = Duration::from_millis(900);
/// Parts of the errors with which clients report that no server responded.
const NO_RESPONSE: [&str; 5] = [
    "timeout",
    "timed out",
    "deadline",
    "connection refused",
    "connrefused",
];

/// The end of each attempt, and whether that was a prompt error response.
#[derive(Default)]
pub(super) struct Attempts(VecDeque<(Instant, bool)>);

impl Attempts {
    /// Adds a failure. `error` is `None` if the client or its server certainly gave no response.
    pub(super) fn fail(&mut self, began: Instant, error: Option<&str>) {
        let is_response = |error: String| !NO_RESPONSE.iter().any(|part| error.contains(part));
        let is_prompt =
            began.elapsed() < PROMPT_MAX && error.map(str::to_lowercase).is_some_and(is_response);
        self.0.push_front((Instant::now(), is_prompt));
        self.0.truncate(KEPT);
    }

    pub(super) fn last_failure(&self) -> Option<Instant> {
        self.0.front().map(|(ended, _)| *ended)
    }

    /// Returns for each failure after `since` whether it was a prompt error response.
    pub(super) fn promptness(&self, since: Instant) -> impl Iterator<Item = bool> {
        self.0
            .iter()
            .filter_map(move |(ended, is_prompt)| (*ended >= since).then_some(*is_prompt))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_error_response_is_prompt() {
        let (mut attempts, now) = (Attempts::default(), Instant::now());
        for error in [
            None,
            Some("Connection refused"),
            Some("TimeoutError"),
            Some("not found"),
        ] {
            attempts.fail(Instant::now(), error);
        }
        assert!(attempts.promptness(now).eq([true, false, false, false]));
    }
}
