//! `POST /api/v1/webhooks`: stores a push with one write, and leaves the rest to [`crate::forge`].

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode},
};
use mvm_api_core::Delivered;
use mvm_queue_core::{JobId, JobSpec};
use tokio::time::{Instant, sleep, timeout};

use super::{App, body, problem::Problem};
use crate::{
    forge::{
        Task,
        webhook::{self, Delivery, NoJobs},
    },
    store::Store,
};

/// GitHub lists up to 2,048 commits in one.
const BODY_BYTES_MAX: usize = 5 * 1024 * 1024;
const ANSWER_WITHIN: Duration = Duration::from_millis(800);
/// Forges do not send a webhook again by themselves, so a node keeps one through an election.
const KEPT_FOR: Duration = Duration::from_secs(300);
const RETRY: Duration = Duration::from_millis(500);

pub(super) async fn receive<S: Store>(
    State(app): State<Arc<App<S>>>,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Json<Delivered>), Problem> {
    let repositories = app.host.repositories.get();
    if repositories.is_empty() {
        return Err(Problem::not_found(
            "this node's configuration has no [[repository]]",
        ));
    }
    let body = body::read(&headers, body, BODY_BYTES_MAX)
        .await
        .map_err(|problem| problem.hint("nothing was started; push another commit"))?;
    let read =
        tokio::task::spawn_blocking(move || webhook::read(&repositories, &headers, &body)).await;
    let answer = |status, task: Option<JobId>, detail: &str| {
        Ok((
            status,
            Json(Delivered {
                task: task.map(|id| id.0),
                detail: detail.to_owned(),
            }),
        ))
    };
    let Delivery { id, push } = match read.map_err(|error| Problem::broken(error.to_string()))? {
        Ok(delivery) => delivery,
        Err(NoJobs::Ignored(why)) => return answer(StatusCode::OK, None, why),
        Err(NoJobs::Invalid(why)) => {
            return Err(Problem::bad_request(format!(
                "could not use the webhook: {why}"
            )));
        }
        Err(NoJobs::Unverified) => {
            tracing::warn!("refused a webhook whose signature or token matches no [[repository]]");
            return Err(Problem::unverified_webhook());
        }
    };
    // The task outlives the request on purpose.
    match timeout(
        ANSWER_WITHIN,
        tokio::spawn(store(app, Task::Dispatch(push).spec(&id))),
    )
    .await
    {
        Ok(Ok(Some((task, false)))) => {
            answer(StatusCode::ACCEPTED, Some(task), "the push is stored")
        }
        Ok(Ok(Some((task, true)))) => answer(
            StatusCode::OK,
            Some(task),
            "this delivery was received before",
        ),
        Ok(Ok(None) | Err(_)) | Err(_) => Err(Problem::unknown()
            .hint("this node keeps trying for 5 minutes; delivering the webhook again is safe")),
    }
}

async fn store<S: Store>(app: Arc<App<S>>, spec: JobSpec) -> Option<(JobId, bool)> {
    let began = Instant::now();
    loop {
        match app.jobs().submit(spec.clone()).await {
            Ok(stored) => return Some(stored),
            Err(_) if began.elapsed() < KEPT_FOR => sleep(RETRY).await,
            Err(problem) => {
                tracing::error!(problem, push = %spec.payload, "could not store a push; deliver its webhook again");
                return None;
            }
        }
    }
}
