//! Keeps a worker away from the jobs and secrets that are not for its labels or its token.

use std::collections::BTreeSet;

use axum::extract::{FromRequestParts, Request};
use mvm_queue_core::{Answer, Change, JobId, Query, RawClaim, Refusal, Report, RequestId};
use mvm_text::listed;

use super::{
    App,
    problem::Problem,
    store_calls::{NamedJob, mismatch, new_id, propose, read},
};
use crate::{
    TASK_KIND,
    auth::Identity,
    repository::{admits, check_handover, confinement},
    store::Store,
};

/// Checks a worker's labels, and returns its [`confinement`]. Offering fewer labels than its token
/// has does not lift that.
pub(super) fn confine<S>(
    app: &App<S>,
    identity: Option<&Identity>,
    offered: &BTreeSet<String>,
) -> Result<BTreeSet<BTreeSet<String>>, Problem> {
    permit(identity, offered)?;
    let labels = identity
        .and_then(|it| it.labels.as_ref())
        .unwrap_or(offered);
    Ok(confinement(&app.host.repositories.get(), labels))
}

/// Refuses labels that the request's token may not offer. A worker gets only jobs whose labels it offers.
fn permit(identity: Option<&Identity>, labels: &BTreeSet<String>) -> Result<(), Problem> {
    let Some(Identity {
        name,
        labels: Some(allowed),
        ..
    }) = identity
    else {
        return Ok(());
    };
    let Some(other) = labels.difference(allowed).next() else {
        return Ok(());
    };
    let allowed = match allowed.is_empty() {
        true => "jobs without labels".to_owned(),
        false => listed(allowed).to_string(),
    };
    let detail =
        format!("the token {name} does not allow the label {other}; it is limited to {allowed}");
    Err(Problem::out_of_scope(detail))
}

/// Returns the claims whose secrets a remote worker may get, and fails the other jobs.
pub(super) async fn withhold_secrets<S: Store>(
    app: &App<S>,
    claims: Vec<RawClaim>,
) -> Vec<RawClaim> {
    let (repositories, mut kept) = (app.host.repositories.get(), Vec::new());
    for claim in claims {
        let Err(problem) = check_handover(&repositories, &claim.spec, &mvm_job_core::read_secret)
        else {
            kept.push(claim);
            continue;
        };
        tracing::warn!(job = claim.job.0, "{problem}");
        let (job, token, report) = (claim.job, claim.token, Report::failed(&problem, true));
        let change = Change::Finish { job, token, report };
        // If this fails, the lease runs out.
        let _ = propose(app, &RequestId(new_id(app)), change).await;
    }
    kept
}

/// Refuses a request whose path names a job that the token could not have claimed. Fencing tokens
/// are small numbers, and prove nothing.
pub(super) async fn permit_job<S: Store>(
    app: &App<S>,
    identity: &Identity,
    request: Request,
) -> Result<Request, Problem> {
    let (mut parts, body) = request.into_parts();
    let NamedJob(job) = NamedJob::from_request_parts(&mut parts, &()).await?;
    let labels = match labels_of(app, &job).await? {
        Some(labels) => labels,
        // The handler answers, also to a repeated request whose job is no longer kept.
        None if identity.labels.is_none() => BTreeSet::new(),
        None => return Err(Problem::refused(&Refusal::UnknownJob { job })),
    };
    if labels.contains(TASK_KIND) {
        let detail = format!("only the nodes report on jobs of kind {TASK_KIND}");
        return Err(Problem::out_of_scope(detail));
    }
    if identity.labels.is_some() && !admits(&confine(app, Some(identity), &labels)?, &labels) {
        let detail = format!("the token {} is only for untrusted jobs", identity.name);
        return Err(Problem::out_of_scope(detail));
    }
    Ok(Request::from_parts(parts, body))
}

/// A job's labels never change, so any replica that has the job will do.
async fn labels_of<S: Store>(
    app: &App<S>,
    job: &JobId,
) -> Result<Option<BTreeSet<String>>, Problem> {
    for consistency in [Some("local"), None] {
        match read(app, consistency, Query::Job { job: job.clone() })
            .await?
            .0
        {
            Answer::Job { job: Some(job) } => return Ok(Some(job.spec.labels)),
            Answer::Job { job: None } => {}
            other => return Err(mismatch(&other)),
        }
    }
    Ok(None)
}
