//! The invariants and rare states of the queue. Its rules are SQL, so the leader asserts on their
//! outcomes. A repeated request gets its old outcome, so no assertion compares two commands.

use std::collections::BTreeSet;

use mvm_queue_core::{
    Change, Command, Effect, Expiry, JobState, Outcome, RawClaim, Refusal, Report, WaitsFor,
};
use mvm_store_core::{always, sometimes};

/// Asserts on the commands of one log entry.
pub(super) fn check_batch(commands: &[Command], outcomes: &[Option<Outcome>]) {
    sometimes!(commands.len() > 1, "queue: commands share a log entry");
    for (command, outcome) in commands.iter().zip(outcomes) {
        for (part, outcome) in outcome.iter().flat_map(|it| command.outcomes(it)) {
            check(&part.change, outcome);
        }
    }
}

fn check(change: &Change, outcome: &Outcome) {
    match (change, outcome) {
        (
            Change::Claim {
                node,
                labels,
                kinds,
                ..
            },
            Ok(Effect::Claimed { claims }),
        ) => {
            check_claims(claims, *node, labels, kinds);
        }
        (
            _,
            Ok(Effect::Ended {
                state, waits_for, ..
            }),
        ) if *state != JobState::InProgress => check_end(change, *state, *waits_for),
        (_, Ok(Effect::Submitted { existing, .. })) => {
            sometimes!(*existing, "queue: an idempotency key finds its job");
        }
        (_, Ok(Effect::Ready)) => sometimes!("queue: a job is ready after its backoff"),
        (_, Ok(Effect::Settled { count, .. })) => {
            sometimes!(*count > 0, "queue: the end of a job reaches its dependents");
        }
        // The leader's own proposals may be outdated too, but it holds no lease.
        (Change::Expire { .. } | Change::Ready { .. }, Err(_)) | (_, Ok(_)) => {}
        (_, Err(refusal)) => sometimes!(
            matches!(refusal, Refusal::TokenStale { .. }),
            "queue: a lease is stolen, and its old holder is fenced off"
        ),
    }
}

fn check_claims(
    claims: &[RawClaim],
    node: u64,
    labels: &BTreeSet<String>,
    kinds: &BTreeSet<String>,
) {
    for (index, claim) in claims.iter().enumerate() {
        let RawClaim { job, spec, .. } = claim;
        always!(
            claims[..index].iter().all(|other| other.job != *job),
            "queue: a claim grants each job once",
            job
        );
        always!(
            spec.labels.is_subset(labels) && (kinds.is_empty() || kinds.contains(&spec.kind)),
            "queue: a job goes to a worker with its kind and labels",
            job,
            kinds,
            labels
        );
        sometimes!(
            claim.submitted_on != node,
            "queue: a job is claimed at another node"
        );
    }
}

fn check_end(change: &Change, state: JobState, waits_for: Option<WaitsFor>) {
    always!(
        !state.is_held() && state.is_finished() == waits_for.is_none(),
        "queue: after an attempt, a job is finished or waits",
        state,
        waits_for
    );
    let has_succeeded = matches!(
        change,
        Change::Finish {
            report: Report::Succeeded { .. },
            ..
        }
    );
    always!(
        has_succeeded || state != JobState::Completed,
        "queue: only a report of success completes a job"
    );
    always!(
        !has_succeeded || state.is_finished(),
        "queue: a job that succeeded does not run again",
        state
    );
    if let Change::Expire {
        cause: Expiry::Lease { .. },
        ..
    } = change
    {
        sometimes!(
            state == JobState::Pending,
            "queue: a lease expires, and the job waits again"
        );
        sometimes!(
            state.is_finished(),
            "queue: a lease expires, and that ends the job"
        );
    }
}
