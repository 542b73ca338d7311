//! `POST /api/v1/webhooks`: stores a push, and leaves the rest to [`crate::forge`].

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use axum::{
    Json,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode},
};
use futures_util::TryStreamExt as _;
use mvm_api_core::Delivered;
use mvm_queue_core::JobId;
use tokio::{
    sync::{OnceCell, Semaphore, SemaphorePermit},
    time::{Instant, sleep, timeout},
};

use super::{App, body, problem::Problem};
use crate::{
    forge::{
        self, Task,
        webhook::{self, Delivery, NoJobs},
    },
    repository::Repository,
    store::Store,
};

/// GitHub sends no larger one.
const BODY_BYTES_MAX: usize = 25 << 20;
/// A body is held in memory before it can be verified, so few above this size are read at once.
const LARGE_BODY_BYTES: usize = 5 << 20;
static LARGE_BODIES: Semaphore = Semaphore::const_new(4);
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
    let permit = Arc::default();
    let body = throttle(body, Arc::clone(&permit));
    let body = body::read(&headers, body, BODY_BYTES_MAX)
        .await
        .map_err(|problem| problem.hint("nothing was started; a poll finds a push to a branch"))?;
    let forges = Arc::clone(&app.host.forges);
    let read = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        webhook::read(&repositories, &forges.health, &headers, &body)
    })
    .await;
    let answer = |status, task: Option<JobId>, detail: &str| {
        Ok((
            status,
            Json(Delivered {
                task: task.map(|id| id.0),
                detail: detail.to_owned(),
            }),
        ))
    };
    let Delivery { id, tasks } = match read.map_err(|error| Problem::broken(error.to_string()))? {
        Ok(delivery) => delivery,
        Err(NoJobs::Ignored(why)) => return answer(StatusCode::OK, None, why),
        Err(NoJobs::Invalid(why)) => {
            tracing::warn!("could not use a verified webhook: {why}");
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
    match timeout(ANSWER_WITHIN, tokio::spawn(store_all(app, tasks, id))).await {
        Ok(Ok(Some(Stored::New(task)))) => {
            answer(StatusCode::ACCEPTED, Some(task), "the push is stored")
        }
        Ok(Ok(Some(Stored::Before(task)))) => answer(
            StatusCode::OK,
            Some(task),
            "this delivery was received before",
        ),
        Ok(Ok(Some(Stored::NotUpgraded))) => answer(
            StatusCode::OK,
            None,
            "this event is ignored until every node is upgraded",
        ),
        Ok(Ok(None) | Err(_)) | Err(_) => Err(Problem::unknown()
            .hint("this node keeps trying for 5 minutes; delivering the webhook again is safe")),
    }
}

/// Makes a body wait for its permit once it has grown large. Its announced length does not count,
/// so a stalled sender holds up no ordinary webhook.
fn throttle(body: Body, permit: Arc<OnceCell<Option<SemaphorePermit<'static>>>>) -> Body {
    let mut received = 0;
    Body::from_stream(body.into_data_stream().and_then(move |chunk| {
        received += chunk.len();
        let needed = (received > LARGE_BODY_BYTES).then(|| Arc::clone(&permit));
        async move {
            if let Some(permit) = needed {
                permit
                    .get_or_init(|| async { LARGE_BODIES.acquire().await.ok() })
                    .await;
            }
            Ok(chunk)
        }
    }))
}

enum Stored {
    New(JobId),
    Before(JobId),
    NotUpgraded,
}

/// Returns what became of the first task.
async fn store_all<S: Store>(app: Arc<App<S>>, tasks: Vec<Task>, id: String) -> Option<Stored> {
    let mut first = None;
    for task in tasks {
        let cause = match task.push().is_beside_branch() {
            true => format!("request {id}"),
            false => id.clone(),
        };
        first = first.or(Some(store(&app, task, cause).await?));
    }
    first
}

async fn store<S: Store>(app: &App<S>, task: Task, delivery: String) -> Option<Stored> {
    let (began, jobs) = (Instant::now(), app.jobs());
    loop {
        let attempt = async {
            if !matches!(task, Task::Dispatch(_)) && !jobs.world().is_upgraded().await?
                || task.push().is_beside_branch() && !jobs.world().has_triggers().await?
            {
                return Ok(Stored::NotUpgraded);
            }
            mvm_push::accept(&jobs, &task, &delivery)
                .await
                .map(|stored| match stored {
                    (task, false) => Stored::New(task),
                    (task, true) => Stored::Before(task),
                })
        };
        match attempt.await {
            Ok(stored) => return Some(stored),
            Err(_) if began.elapsed() < KEPT_FOR => sleep(RETRY).await,
            Err(problem) => {
                tracing::error!(problem, push = %task.spec(&delivery).payload, "could not store a push; deliver its webhook again");
                return None;
            }
        }
    }
}

impl<S: Store> App<S> {
    /// Runs [`forge::monitor()`] for the current repositories, until it is dropped.
    pub(crate) async fn monitor_forges(self: Arc<Self>) {
        let app = &*self;
        let monitor = |repositories: Arc<[Repository]>| async move {
            forge::monitor(&app.jobs(), &repositories, || app.machine_hosts()).await;
        };
        app.host.repositories.follow(monitor).await;
    }

    /// Returns the labels of this node and of its remote workers, as far as they run machines.
    fn machine_hosts(&self) -> BTreeSet<BTreeSet<String>> {
        let offer = self.host.control.offer.get();
        let own = (self.host.control.slots() > 0).then_some((offer.labels, offer.kinds));
        let workers = self.roster.list(std::time::Instant::now()).into_iter();
        let hosts = workers
            .filter(|(worker, _)| worker.may_claim)
            .map(|(worker, _)| (worker.labels, worker.kinds))
            .chain(own);
        hosts
            .filter(|(_, kinds)| kinds.is_empty() || kinds.contains(mvm_job_core::KIND))
            .map(|(labels, _)| labels)
            .collect()
    }
}
