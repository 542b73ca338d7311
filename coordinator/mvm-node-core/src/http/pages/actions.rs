//! The buttons that cancel a job, retry it, release it and run it again, and their routes.

use std::sync::Arc;

use axum::{
    extract::{RawQuery, State},
    http::StatusCode,
    response::{IntoResponse, Redirect, Response},
};
use maud::{Html, html};
use mvm_queue_core::{Change, JobId, RawJob, RequestId};

use super::{
    layout::Viewer,
    state::Phase,
    text::{self, job_href},
};
use crate::{
    TASK_KIND,
    consensus::Barrier,
    http::{
        App,
        parts::catch_up,
        problem::Problem,
        rerun::{release_as, run_again, try_again},
        store_calls::{NamedJob, new_id, propose},
    },
    store::Store,
};

/// A push's job has no Retry, which would do the same as Run again.
pub(super) fn buttons(job: &RawJob, is_of_push: bool) -> Html {
    let button = |action: &str, label: &str| {
        html! {
            form method="post" action={ (job_href(&job.id)) "/" (action) } {
                button id=(action) { (label) }
            }
        }
    };
    let can_retry = matches!(
        Phase::of(job),
        Phase::Failed | Phase::GaveUp | Phase::Skipped
    );
    html! {
        div.row.end {
            @if can_retry && !is_of_push { (button("retry", "Retry")) }
            @if !job.state.is_finished() {
                @if matches!(Phase::of(job), Phase::Held | Phase::Unknown) {
                    (button("release", "Release"))
                }
                (button("cancel", "Cancel"))
            } @else if mvm_push::is_startable(job) {
                (button("rerun", "Start"))
            } @else if job.spec.kind != TASK_KIND && Phase::of(job) != Phase::Manual {
                (button("rerun", "Run again"))
            }
        }
    }
}

pub(super) async fn cancel<S: Store>(
    State(app): State<Arc<App<S>>>,
    viewer: Viewer,
    NamedJob(job): NamedJob,
) -> Response {
    let identity = viewer.identity.as_ref();
    let change = Change::Cancel {
        job: job.clone(),
        reason: identity.map(|identity| format!("cancelled by {}", identity.name)),
    };
    let done = propose(&app, &RequestId(new_id(&app)), change).await;
    respond(&app, &viewer, &job, done.map(|_| job.clone())).await
}

pub(super) async fn retry<S: Store>(
    State(app): State<Arc<App<S>>>,
    viewer: Viewer,
    NamedJob(job): NamedJob,
) -> Response {
    let done = try_again(
        &app,
        viewer.identity.as_ref(),
        &RequestId(new_id(&app)),
        &job,
    )
    .await;
    respond(&app, &viewer, &job, done.map(|changed| changed.id)).await
}

pub(super) async fn rerun<S: Store>(
    State(app): State<Arc<App<S>>>,
    viewer: Viewer,
    NamedJob(job): NamedJob,
    RawQuery(query): RawQuery,
) -> Response {
    let force = text::parameter(query.as_deref(), "force") == "true";
    let done = run_again(
        &app,
        viewer.identity.as_ref(),
        &RequestId(new_id(&app)),
        &job,
        force,
    )
    .await;
    respond(&app, &viewer, &job, done.map(|changed| changed.id)).await
}

pub(super) async fn release<S: Store>(
    State(app): State<Arc<App<S>>>,
    viewer: Viewer,
    NamedJob(job): NamedJob,
) -> Response {
    let done = release_as(&app, viewer.identity.as_ref(), &job).await;
    respond(&app, &viewer, &job, done.map(|changed| changed.id)).await
}

/// Leads to the job that an action on `job` has changed or created.
async fn respond<S: Store>(
    app: &App<S>,
    viewer: &Viewer,
    job: &JobId,
    done: Result<JobId, Problem>,
) -> Response {
    match done {
        Ok(next) => {
            // The next page reads this replica. The change is committed even if that lags.
            let _ = catch_up(&*app.store, Barrier::Linearizable).await;
            Redirect::to(&job_href(&next)).into_response()
        }
        Err(problem) if problem.needs_force() => question(viewer, job, problem),
        Err(problem) => viewer.error(problem),
    }
}

fn question(viewer: &Viewer, job: &JobId, problem: Problem) -> Response {
    let title = "Run a replaced commit?";
    let content = html! {
        form.dialog.card method="post" action={ (job_href(job)) "/rerun?force=true" } {
            h1 { (title) }
            p.alert { (mvm_api_core::Problem::from(problem).detail) }
            p { "If this job deploys, the older commit will replace what is deployed now." }
            div.row {
                a href=(job_href(job)) { "Back to the job" }
                button #force .end { "Run it anyway" }
            }
        }
    };
    (StatusCode::CONFLICT, viewer.page(title, content)).into_response()
}
