//! The verdicts of a run and their exit codes.

use serde::{Deserialize, Serialize};

/// The overall result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Every step succeeded.
    Passed,
    /// The system under test violated a guarantee.
    Failed,
    /// The evidence supports neither a pass nor a failure.
    Unknown,
    /// The host lacks something the run needs; nothing was run.
    Unfit,
    /// A signal stopped the run.
    Interrupted,
}

/// The exit codes of `mvm-ci`. Commands that contact nodes define a few more.
pub const EXIT_CODES: &[(u8, &str)] = &[
    (0, "passed: every step succeeded"),
    (
        1,
        "failed: the system under test violated a guarantee, or the command failed",
    ),
    (2, "usage: the command line or a configuration is wrong"),
    (
        3,
        "unknown: the test could not decide; its last lines say why",
    ),
    (
        4,
        "environment unfit: the host lacks something; see `mvm-ci doctor`",
    ),
    (
        130,
        "interrupted: stopped by a signal; everything was cleaned up",
    ),
];

impl Verdict {
    /// Returns the exit code, one of [`EXIT_CODES`].
    pub fn exit_code(self) -> u8 {
        match self {
            Verdict::Passed => 0,
            Verdict::Failed => 1,
            Verdict::Unknown => 3,
            Verdict::Unfit => 4,
            Verdict::Interrupted => 130,
        }
    }

    /// Returns the verdict's name in reports.
    pub fn word(self) -> &'static str {
        match self {
            Verdict::Passed => "passed",
            Verdict::Failed => "failed",
            Verdict::Unknown => "unknown",
            Verdict::Unfit => "environment unfit",
            Verdict::Interrupted => "interrupted",
        }
    }
}

/// Returns the verdict of several tests together, or a pass if there are none.
pub fn worst(verdicts: impl IntoIterator<Item = Verdict>) -> Verdict {
    let worst = verdicts.into_iter().max_by_key(|verdict| match verdict {
        Verdict::Passed => 0,
        Verdict::Unfit => 1,
        Verdict::Unknown => 2,
        Verdict::Failed => 3,
        Verdict::Interrupted => 4,
    });
    worst.unwrap_or(Verdict::Passed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_verdict_is_in_the_table() {
        for verdict in [
            Verdict::Passed,
            Verdict::Failed,
            Verdict::Unknown,
            Verdict::Unfit,
            Verdict::Interrupted,
        ] {
            let row = EXIT_CODES
                .iter()
                .find(|(code, _)| *code == verdict.exit_code());
            let (_, meaning) = row.unwrap_or_else(|| panic!("{verdict:?} has no row"));
            assert!(
                meaning.starts_with(verdict.word()),
                "{verdict:?}: {meaning}"
            );
        }
    }
}
