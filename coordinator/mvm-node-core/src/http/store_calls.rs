//! Helpers of the queue's routes, which pass a request to the store and convert its result.

use axum::{
    extract::{FromRequestParts, Path},
    http::{HeaderMap, HeaderName, HeaderValue, request::Parts},
    response::{IntoResponse, Response},
};
use mvm_api_core::{Changed, IDEMPOTENCY_KEY_BYTES_MAX, Read};
use mvm_push::Task;
use mvm_queue_core::{
    Answer, Change, Command, Effect, JobId, JobState, Query, Refusal, RequestId, WORD_BYTES_MAX,
};
use serde::de::DeserializeOwned;

use super::{
    App,
    problem::{Problem, REQUEST_ID_HEADER},
    sorted_json::Sorted,
};
use crate::{
    consensus::{Barrier, Proposal, Reading},
    id,
    store::{Deadline, Store},
};

const IDEMPOTENCY_KEY_HEADER: HeaderName = HeaderName::from_static("idempotency-key");

/// Extracts the path parameters.
pub(super) struct Named<T>(pub(super) T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Named<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        match Path::<T>::from_request_parts(parts, state).await {
            Ok(Path(named)) => Ok(Self(named)),
            Err(rejection) => Err(Problem::bad_request(rejection.body_text())),
        }
    }
}

/// Extracts the job id from the path. An invalid id is rejected without a store read.
pub(super) struct NamedJob(pub(super) JobId);

impl<S: Send + Sync> FromRequestParts<S> for NamedJob {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let Named(id) = Named::<String>::from_request_parts(parts, state).await?;
        let possible = id.len() <= WORD_BYTES_MAX && !id.contains(char::is_control);
        let job = JobId(id);
        if possible {
            Ok(Self(job))
        } else {
            Err(Problem::refused(&Refusal::UnknownJob { job }))
        }
    }
}

/// Returns the client's idempotency key, else its request id, else a new id.
pub(super) fn request_id<S: Store>(
    app: &App<S>,
    headers: &HeaderMap,
) -> Result<RequestId, Problem> {
    let id = given_id(headers).unwrap_or_else(|| Ok(new_id(app)));
    id.map(RequestId)
}

/// Generates a request id.
pub(super) fn new_id<S>(app: &App<S>) -> String {
    app.ids.request(id::now())
}

/// Returns the id that the client sent.
pub(super) fn given_id(headers: &HeaderMap) -> Option<Result<String, Problem>> {
    let names = [IDEMPOTENCY_KEY_HEADER, REQUEST_ID_HEADER];
    let (name, value) = names
        .iter()
        .find_map(|name| headers.get(name).map(|value| (name, value)))?;
    let visible = value
        .to_str()
        .ok()
        .filter(|key| key.bytes().all(|byte| byte.is_ascii_graphic()));
    let fits = visible.filter(|key| (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len()));
    Some(fits.map(str::to_owned).ok_or_else(|| {
        Problem::bad_request(format!(
            "the {name} must be 1 to {IDEMPOTENCY_KEY_BYTES_MAX} visible ASCII characters"
        ))
    }))
}

/// Proposes a change. Errors include the request id.
pub(super) async fn propose<S: Store>(
    app: &App<S>,
    request: &RequestId,
    change: Change,
) -> Result<Effect, Problem> {
    if let Change::Retry { job, .. } = &change
        && !app.host.repositories.get().is_empty()
    {
        // Time for this change, and for the retry.
        let delay = 2 * crate::store::GIVE_UP_AFTER;
        let expected = mvm_push::expect_retry(&app.jobs(), job, delay).await;
        expected.map_err(|detail| Problem::not_prepared(detail).of_request(request))?;
    }
    if let Change::Cancel { job, .. } = &change
        && !app.host.repositories.get().is_empty()
    {
        let found = app.jobs().world().get(job).await;
        let found = found.map_err(|detail| Problem::not_applied(detail).of_request(request))?;
        let task = found.and_then(|it| Task::of(&it.spec));
        if let Some(Task::Compare { .. } | Task::Marker { turn: Some(_), .. }) = task {
            return Err(Problem::guards_deployment(job).of_request(request));
        }
    }
    let command = Command {
        request: request.clone(),
        at: id::now(),
        change,
    };
    let proposing = app.store.propose(command, Deadline::starting_now());
    let problem = match app.store.metrics().store.proposal(proposing).await {
        Proposal::Committed { effect } => return Ok(effect),
        Proposal::Rejected { refusal } => Problem::refused(&refusal),
        Proposal::Unavailable { cause } => Problem::unavailable(&cause),
        Proposal::Unknown => Problem::unknown(),
        Proposal::Broken { detail } => {
            tracing::error!(
                request = request.0,
                detail,
                "a command failed on every replica"
            );
            Problem::broken(detail)
        }
    };
    Err(problem.of_request(request))
}

/// Adds the request id to a response.
pub(super) fn of_request(answer: impl IntoResponse, request: &RequestId) -> Response {
    let mut response = answer.into_response();
    // Checked to be a header value when it came in.
    if let Ok(id) = HeaderValue::from_str(&request.0) {
        response.headers_mut().insert(REQUEST_ID_HEADER, id);
    }
    response
}

/// Proposes a change of one job, and responds with its new state.
pub(super) async fn transition<S: Store>(
    app: &App<S>,
    headers: &HeaderMap,
    job: &JobId,
    change: Change,
) -> Result<Response, Problem> {
    let request = request_id(app, headers)?;
    let state = match propose(app, &request, change).await? {
        Effect::Started => JobState::InProgress,
        Effect::Retried => JobState::Pending,
        Effect::Ended { state, .. }
        | Effect::Cancelled { state, .. }
        | Effect::Paused { state }
        | Effect::Parked { state, .. } => state,
        other => return Err(mismatch(&other)),
    };
    let told = Sorted(Changed {
        id: job.clone(),
        state,
    });
    Ok(of_request(told, &request))
}

/// The consistency and the log index of a read.
#[derive(Clone, Copy)]
pub(super) struct Freshness {
    barrier: Barrier,
    log_index: u64,
}

impl Freshness {
    pub(super) fn wrap<T>(self, value: T) -> Read<T> {
        Read {
            value,
            consistency: self.barrier.as_str().to_owned(),
            log_index: self.log_index,
        }
    }
}

/// Reads with the consistency that the client asked for.
pub(super) async fn read<S: Store>(
    app: &App<S>,
    consistency: Option<&str>,
    query: Query,
) -> Result<(Answer, Freshness), Problem> {
    let barrier = barrier(consistency)?;
    let reading = app.store.read(barrier, query, Deadline::starting_now());
    let (answer, log_index) = done(reading.await)?;
    Ok((answer, Freshness { barrier, log_index }))
}

/// Returns the answer and log index of a successful read.
pub(super) fn done(reading: Reading) -> Result<(Answer, u64), Problem> {
    match reading {
        Reading::Done { answer, log_index } => Ok((answer, log_index)),
        Reading::Unavailable { cause } => Err(Problem::unavailable(&cause)),
        Reading::Broken { detail } => {
            tracing::error!(detail, "a read failed");
            Err(Problem::broken(detail))
        }
    }
}

/// Parses the `consistency` parameter.
pub(super) fn barrier(consistency: Option<&str>) -> Result<Barrier, Problem> {
    match consistency {
        None | Some("linearizable") => Ok(Barrier::Linearizable),
        Some("local") => Ok(Barrier::Local),
        Some(word) => Err(Problem::bad_request(format!(
            "unknown consistency {}",
            mvm_text::quoted(word)
        ))
        .hint("use linearizable (the default) or local")),
    }
}

/// Reports a store response of the wrong type.
pub(super) fn mismatch(answer: &impl std::fmt::Debug) -> Problem {
    // Keep only the variant's name, because the rest may hold secrets of jobs.
    let text = format!("{answer:?}");
    let name = text
        .split(|character: char| !character.is_alphanumeric())
        .next();
    let name = name.unwrap_or_default();
    Problem::broken(format!("the store sent an unexpected answer: {name}"))
}

pub(super) fn parse_state(word: &str) -> Result<JobState, Problem> {
    JobState::parse(word).ok_or_else(|| {
        let known = JobState::ALL.map(JobState::as_str).join(", ");
        Problem::bad_request(format!("unknown state {word:?}")).hint(format!("states are {known}"))
    })
}

pub(super) fn number<T: std::str::FromStr>(name: &str, text: &str) -> Result<T, Problem> {
    text.parse()
        .map_err(|_| Problem::bad_request(format!("{name} {text:?} is not a valid number")))
}
