//! Exit codes and their help tables. Those of test runs are [`mvm_verdict::EXIT_CODES`].

use mvm_client::ClientError;
use mvm_queue_core::JobState;

/// A job did not complete, or a cluster is degraded.
pub const FAILED: u8 = 1;
/// The same as clap's.
pub const USAGE: u8 = 2;
/// The outcome of a change is unknown.
pub const UNKNOWN: u8 = 3;
/// No node accepted the request.
pub const UNREACHABLE: u8 = 4;
/// This host lacks something that the command needs.
pub(crate) const UNFIT: u8 = 4;
/// A node rejected the request.
pub const REFUSED: u8 = 5;
/// Stopped by Ctrl-C.
pub const INTERRUPTED: u8 = 130;

/// There is no machine to attach to, or it went away. The same as ssh's.
pub const DETACHED: u8 = 255;

/// The table of `mvm-ci job`, `schedule` and `cluster`.
pub const NODE_EXIT_CODES: &[(u8, &str)] = &[
    (
        0,
        "done; every awaited job completed; the cluster is healthy",
    ),
    (
        FAILED,
        "an awaited job failed, was cancelled or is dead; the cluster is degraded",
    ),
    (
        USAGE,
        "usage: an error in the command line, in a file that it names or in an environment variable",
    ),
    (
        UNKNOWN,
        "unknown: a change was sent and may have been applied; or the server is not a node",
    ),
    (
        UNREACHABLE,
        "unreachable: no node accepted the request in time; nothing was changed",
    ),
    (
        REFUSED,
        "refused: a node understood the request and rejected it",
    ),
    (
        INTERRUPTED,
        "interrupted: the command stopped waiting; the job continues",
    ),
];

/// The table of `mvm-ci job check` and `job run`.
pub(crate) const JOB_FILE_EXIT_CODES: &[(u8, &str)] = &[
    (0, "the file is valid; the job passed"),
    (
        FAILED,
        "a job would be refused; the job failed, or exceeded its time limit",
    ),
    (
        USAGE,
        "usage: the command line or the file is wrong, or the image does not exist",
    ),
    (
        UNKNOWN,
        "unknown: the machine did not start or was lost; see `mvm-ci doctor`",
    ),
    (
        UNFIT,
        "environment unfit: the host lacks Git, or cannot supervise jobs",
    ),
    (INTERRUPTED, "interrupted: a signal cancelled the job"),
];

/// The table of `mvm-ci flow`.
pub const FLOW_EXIT_CODES: &[(u8, &str)] = &[
    (
        0,
        "done; the awaited workflow responded or completed; the replay matches the journal",
    ),
    (
        FAILED,
        "the awaited workflow failed or was cancelled; the replay diverged; the engine failed",
    ),
    (
        USAGE,
        "usage: an error in the command line, in a file that it names or in an environment variable",
    ),
    (
        UNKNOWN,
        "unknown: a change was sent and may have been applied; or the server is not an engine",
    ),
    (
        UNREACHABLE,
        "unreachable: no engine accepted the request, and nothing was changed; or `up` cannot use its directory or port",
    ),
    (
        REFUSED,
        "refused: an engine understood the request and rejected it",
    ),
    (
        INTERRUPTED,
        "interrupted: the command stopped waiting; the workflow continues",
    ),
];

/// `mvm-ci run` could not run its command. The same as Docker's.
pub(crate) const NOT_RUN: u8 = 125;

/// The table of `mvm-ci run`.
pub(crate) const RUN_EXIT_CODES: &[(u8, &str)] = &[
    (
        0,
        "or any other: the exit code of the command, or 128 and the number of the signal that ended it",
    ),
    (USAGE, "usage: an error in the command line"),
    (
        NOT_RUN,
        "the image could not be pulled, the machine did not start, or it was lost",
    ),
    (126, "the command cannot be executed"),
    (127, "the image has no such command"),
    (INTERRUPTED, "interrupted: stopped by a signal"),
];

/// The table of `mvm-ci worker`.
pub const WORKER_EXIT_CODES: &[(u8, &str)] = &[
    (0, "stopped by Ctrl-C or SIGTERM"),
    (FAILED, "this host cannot run jobs"),
    (
        USAGE,
        "usage: an error in the command line, in a file that it names or in an environment variable",
    ),
    (
        REFUSED,
        "refused: no retry can help, as with an expired token, an unknown certificate or nodes of an older release",
    ),
];

/// The table of `mvm-ci check`.
pub const CHECK_EXIT_CODES: &[(u8, &str)] = &[
    (0, "valid: no anomaly was found"),
    (FAILED, "invalid: no correct system produces this history"),
    (
        USAGE,
        "usage: an error in the command line, or a history that cannot be read or does not fit the model",
    ),
    (
        UNKNOWN,
        "unknown: a limit ended the check, or the history proves too little; the output says why",
    ),
];

/// The table of `mvm-ci shrink`.
pub const SHRINK_EXIT_CODES: &[(u8, &str)] = &[
    (0, "the run failed again; the smallest schedule is printed"),
    (
        USAGE,
        "usage: the directory has no failed run of a workload",
    ),
    (
        UNKNOWN,
        "unknown: the run did not fail again, or the result did not replay exactly",
    ),
    (
        INTERRUPTED,
        "interrupted: Ctrl-C ended the search; the smallest schedule so far is printed",
    ),
];

/// The exit codes of `mvm-ci regress`.
pub const REGRESS_EXIT_CODES: &[(u8, &str)] = &[
    (0, "the regression test was written"),
    (
        USAGE,
        "usage: the directory has no failed run of a workload",
    ),
    (
        UNKNOWN,
        "unknown: the failure recurred too rarely; no file was written",
    ),
];

/// The table of `mvm-ci explain`.
pub const EXPLAIN_EXIT_CODES: &[(u8, &str)] = &[
    (0, "the branches support a finding, which is printed"),
    (
        USAGE,
        "usage: the directory has no failed deterministic run",
    ),
    (
        UNKNOWN,
        "unknown: the run did not replay, or too few branches had a verdict",
    ),
    (
        INTERRUPTED,
        "interrupted: Ctrl-C ended the search; the results so far are saved",
    ),
];

/// The exit codes of `mvm-ci merge`.
pub(crate) const MERGE_EXIT_CODES: &[(u8, &str)] = &[
    (
        0,
        "passed: all shards passed, and together have the required coverage",
    ),
    (FAILED, "failed: an episode of this hunt failed"),
    (
        USAGE,
        "usage: the command line is wrong, or the output cannot be written",
    ),
    (
        UNKNOWN,
        "unknown: a shard is missing, repeated, foreign or unfinished, or the hunt is unknown",
    ),
];

/// The code for a call that failed.
pub const fn of_error(error: &ClientError) -> u8 {
    match error {
        ClientError::Unreachable { .. } => UNREACHABLE,
        ClientError::OutcomeUnknown { .. } | ClientError::Violation { .. } => UNKNOWN,
        ClientError::Refused { problem, .. } if problem.status == 503 => UNREACHABLE,
        ClientError::Refused { .. } => REFUSED,
    }
}

/// The code for an awaited job.
pub const fn of_state(state: JobState) -> u8 {
    match state {
        JobState::Completed => 0,
        JobState::Failed | JobState::Cancelled | JobState::Dead => FAILED,
        JobState::Pending | JobState::Claimed | JobState::InProgress => UNKNOWN,
    }
}

#[cfg(test)]
mod tests {
    use mvm_verdict::EXIT_CODES;

    use super::*;

    #[test]
    fn the_manual_has_every_code() {
        let page = include_str!("../../../docs/exit-codes.md");
        for (commands, table) in [
            ("`test`, `replay`, others", EXIT_CODES),
            ("`merge`", MERGE_EXIT_CODES),
            ("`shrink`", SHRINK_EXIT_CODES),
            ("`explain`", EXPLAIN_EXIT_CODES),
            ("`regress`", REGRESS_EXIT_CODES),
            ("`check`", CHECK_EXIT_CODES),
            ("`run`", RUN_EXIT_CODES),
            ("`job`, `schedule`, `cluster`", NODE_EXIT_CODES),
            ("`job check`, `job run`", JOB_FILE_EXIT_CODES),
            ("`worker`", WORKER_EXIT_CODES),
            ("`flow`", FLOW_EXIT_CODES),
        ] {
            let rows = table
                .iter()
                .map(|(code, meaning)| format!("| {code} | {meaning} |\n"));
            // Only a command's first row names it.
            let rows = format!("| {commands} {}", Vec::from_iter(rows).join("| "));
            assert!(page.contains(&rows), "docs/exit-codes.md lacks\n{rows}");
        }
        assert!(page.contains(&format!("| `ssh`, `console` | {DETACHED} |")));
    }
}
