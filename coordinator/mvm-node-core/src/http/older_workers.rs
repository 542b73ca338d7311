//! Workers up to version 0.1.1 run a command before they report its start. So the node starts
//! their deployments with the claim, and none that may have begun is tried again.

use axum::http::{HeaderMap, header::USER_AGENT};
use mvm_push::World as _;
use mvm_queue_core::{Change, FencingToken, JobId, JobState, RawClaim, is_deployment};

use super::{App, problem::Problem};
use crate::store::Store;

const AGENTS: [&str; 2] = ["mvm-client/0.1.0", "mvm-client/0.1.1"];

/// Returns the claims without the deployments that could not start, whose leases then run out.
pub(super) async fn start_deployments<S: Store>(
    app: &App<S>,
    headers: &HeaderMap,
    claims: Vec<RawClaim>,
) -> Result<Vec<RawClaim>, Problem> {
    let mut kept = Vec::new();
    for claim in claims {
        if claim.is_deployment && is_older(headers) {
            let (job, token) = (claim.job.clone(), claim.token);
            let outcome = app
                .jobs()
                .propose(Change::Start { job, token })
                .await
                .map_err(|_| Problem::unknown())?;
            // A repeated claim finds it started.
            if outcome.is_err()
                && !has_started(app, headers, &claim.job, token)
                    .await
                    .map_err(|_| Problem::unknown())?
            {
                continue;
            }
        }
        kept.push(claim);
    }
    Ok(kept)
}

/// Returns whether such a worker reports a start that is already stored.
pub(super) async fn has_started<S: Store>(
    app: &App<S>,
    headers: &HeaderMap,
    job: &JobId,
    token: FencingToken,
) -> Result<bool, Problem> {
    if !is_older(headers) {
        return Ok(false);
    }
    let job = app
        .jobs()
        .world()
        .get(job)
        .await
        .map_err(Problem::not_applied)?;
    Ok(job.is_some_and(|it| {
        is_deployment(&it.spec) && it.state == JobState::InProgress && it.token == token
    }))
}

fn is_older(headers: &HeaderMap) -> bool {
    headers
        .get(USER_AGENT)
        .is_some_and(|agent| AGENTS.iter().any(|it| agent == it))
}
