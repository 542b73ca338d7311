//! Retries, reruns and releases, for the API and the pages. [`mvm_push`] has the rules of pushes.

mod copy;

use std::sync::Arc;

use axum::{
    Extension,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::Response,
};
use mvm_api_core::{Changed, Rerun};
use mvm_push::Starter;
use mvm_queue_core::{Answer, Change, Effect, Job, JobId, JobState, Query, Refusal, RequestId};

use super::{
    App, body,
    problem::Problem,
    sorted_json::Sorted,
    store_calls::{NamedJob, mismatch, of_request, propose, read, request_id},
};
use crate::{
    auth::{Identity, Scope},
    forge,
    store::Store,
};

/// Begins the idempotency keys of copies. A client that could use such a key would choose the
/// inputs of another client's job.
pub(super) const COPY_KEY_PREFIX: &str = "mvm-ci.rerun:";

/// `POST /api/v1/jobs/{id}/rerun`
pub(super) async fn rerun<S: Store>(
    State(app): State<Arc<App<S>>>,
    NamedJob(job): NamedJob,
    identity: Option<Extension<Identity>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let Rerun { force } = body::json(&headers, body).await?;
    let request = request_id(&app, &headers)?;
    let new = run_again(&app, identity.as_deref(), &request, &job, force).await;
    let new = new.map_err(|problem| problem.of_request(&request))?;
    let location = [(header::LOCATION, format!("/api/v1/jobs/{}", new.id))];
    Ok(of_request(
        (StatusCode::CREATED, location, Sorted(new)),
        &request,
    ))
}

/// `POST /api/v1/jobs/{id}/retry`
pub(super) async fn retry<S: Store>(
    State(app): State<Arc<App<S>>>,
    NamedJob(job): NamedJob,
    identity: Option<Extension<Identity>>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let request = request_id(&app, &headers)?;
    let changed = try_again(&app, identity.as_deref(), &request, &job).await;
    let changed = changed.map_err(|problem| problem.of_request(&request))?;
    Ok(of_request(Sorted(changed), &request))
}

/// `POST /api/v1/jobs/{id}/release`
pub(super) async fn release<S: Store>(
    State(app): State<Arc<App<S>>>,
    NamedJob(id): NamedJob,
    identity: Option<Extension<Identity>>,
) -> Result<Sorted<Changed>, Problem> {
    release_as(&app, identity.as_deref(), &id).await.map(Sorted)
}

/// Lets a held deployment start, or frees the target of one whose outcome is unknown.
pub(super) async fn release_as<S: Store>(
    app: &App<S>,
    identity: Option<&Identity>,
    id: &JobId,
) -> Result<Changed, Problem> {
    let job = existing(app, id).await?;
    if job.state.is_finished() {
        return Err(Problem::not_held(id, job.state));
    }
    let released = mvm_push::release(&app.jobs(), id).await;
    released
        .map_err(|_| Problem::unknown().hint("read the job, and repeat this if it is still held"))?
        .map_err(|_| Problem::not_held(id, job.state))?;
    let (by, outcome_unknown) = (identity.map(|it| &*it.name), mvm_push::is_unknown(&job));
    tracing::info!(job = %id, by, outcome_unknown, "deployment released");
    Ok(with_state(app, job.id).await)
}

/// Makes a new job for one that has ended. The same `request` gives the same job.
pub(super) async fn run_again<S: Store>(
    app: &App<S>,
    identity: Option<&Identity>,
    request: &RequestId,
    id: &JobId,
    force: bool,
) -> Result<Changed, Problem> {
    let job = existing(app, id).await?;
    let key = job.spec.idempotency_key.as_deref();
    if !key.is_some_and(forge::is_reserved_key) {
        return copy::submit(app, request, job).await;
    }
    let repositories = app.host.repositories.get();
    let new = forge::rerun(
        &app.jobs(),
        &repositories,
        id,
        request,
        force,
        &starter(identity),
    )
    .await?;
    Ok(with_state(app, new).await)
}

/// Retries a job in place, unless it belongs to a push that needs a new job for it.
pub(super) async fn try_again<S: Store>(
    app: &App<S>,
    identity: Option<&Identity>,
    request: &RequestId,
    id: &JobId,
) -> Result<Changed, Problem> {
    let repositories = app.host.repositories.get();
    if let Some(new) =
        forge::retry(&app.jobs(), &repositories, id, request, &starter(identity)).await?
    {
        return Ok(with_state(app, new).await);
    }
    let change = Change::Retry {
        job: id.clone(),
        keep_frames: None,
    };
    match propose(app, request, change).await? {
        Effect::Retried => Ok(Changed {
            id: id.clone(),
            state: JobState::Pending,
        }),
        other => Err(mismatch(&other)),
    }
}

/// A node without tokens lets everybody use all routes.
fn starter(identity: Option<&Identity>) -> Starter {
    Starter {
        name: identity.map_or("anonymous", |it| &it.name).to_owned(),
        is_admin: identity.is_none_or(|it| it.may(Scope::Admin)),
    }
}

/// The change is stored, so a read that fails must not make the request fail.
async fn with_state<S: Store>(app: &App<S>, id: JobId) -> Changed {
    let job = existing(app, &id).await;
    let state = job.map_or(JobState::Pending, |job| job.state);
    Changed { id, state }
}

async fn existing<S: Store>(app: &App<S>, id: &JobId) -> Result<Job, Problem> {
    let job = find(app, Query::Job { job: id.clone() }).await?;
    job.ok_or_else(|| Problem::refused(&Refusal::UnknownJob { job: id.clone() }))
}

async fn find<S: Store>(app: &App<S>, query: Query) -> Result<Option<Job>, Problem> {
    match read(app, None, query).await?.0 {
        Answer::Job { job } => Ok(job.map(|job| Job::from(*job))),
        other => Err(mismatch(&other)),
    }
}
