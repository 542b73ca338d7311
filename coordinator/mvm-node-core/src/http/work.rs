//! The routes of workers: they make contact, claim jobs, and report on them.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Extension,
    body::Body,
    extract::State,
    http::HeaderMap,
    response::{IntoResponse as _, Response},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use mvm_api_core::{
    CHUNKS_BODY_BYTES_MAX, Changed, Contact, Finish, FinishAndClaim, FinishedAndClaimed, Held,
    Leased, Logged, NewChunk, NewChunks, Offer, Output, Prospect, RemoteWorker, Renewed, Workers,
    generic::{Claimed, Claims},
};
use mvm_queue_core::{
    Answer, CHUNK_BYTES_MAX, Change, Effect, JobId, JobState, KeeperFact, OutputChunk, Query,
    RawClaim, RawJson, Report, RequestId, validate_offer,
};
use tokio::time::{sleep, timeout_at};

use super::{
    App, body,
    drain::is_drained,
    labels, older_workers,
    problem::Problem,
    queue::check_kind,
    roster::Presence,
    sorted_json::Sorted,
    store_calls::{NamedJob, mismatch, new_id, of_request, propose, read, request_id, transition},
    view,
};
use crate::{
    TASK_KIND,
    auth::Identity,
    consensus::{Barrier, Reading, Unavailable},
    repository::admits,
    store::{Deadline, Store},
    worker::{POLL_INTERVAL, log_change, until_ready},
};

/// The time that a worker's contact waits for a job. Every request is answered within 3 s.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(2);

/// Without a write, a contact that waits for other workers' claims checks again after this time.
const DEFERRED_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The time after which a request with many chunks is answered with those that are stored.
const CHUNKS_TIMEOUT: Duration = Duration::from_secs(2);

/// After a restart, each worker has heard the new length of leases within this time.
const RELEARN_TIME: Duration = Duration::from_secs(30);

type Shared<S> = State<Arc<App<S>>>;
type Answered = Result<Response, Problem>;

/// `POST /api/v1/workers`
pub(super) async fn contact<S: Store>(
    State(app): Shared<S>,
    identity: Option<Extension<Identity>>,
    headers: HeaderMap,
    body: Body,
) -> Answered {
    let Contact {
        worker,
        slots,
        busy,
        labels,
        kinds,
        wait,
    } = body::json(&headers, body).await?;
    check_offer(&worker, slots, &labels, &kinds)?;
    let confinement = labels::confine(&app, identity.as_deref(), &labels)?;
    if app.host.control.is_stopping() {
        return Err(Problem::unavailable(&Unavailable::ShuttingDown));
    }
    let query = Query::Ready {
        labels: labels.clone(),
        kinds: kinds.clone(),
        confined_to: confinement.iter().cloned().collect(),
    };
    let wait_until = tokio::time::Instant::now() + CONTACT_TIMEOUT;
    app.roster.note(
        Presence {
            may_claim: admits(&confinement, &labels),
            worker: worker.clone(),
            slots,
            busy,
            labels,
            kinds,
        },
        Instant::now(),
    );
    // Linearizable: a node that is cut off would see no job for ever, and must send the worker to
    // another.
    let count = count_ready(&app, &query).await?;
    let mut ready = count > 0 && !is_drained(&app, &worker).await;
    if wait {
        let free = slots.saturating_sub(busy).max(1);
        let invited = until_invited(&app, &worker, free, &query, count);
        ready = match timeout_at(wait_until, invited).await {
            Ok(invited) => invited.map(|()| true)?,
            // A slow read may have left no time to confirm an invitation.
            Err(_) => app.invitations.is_invited(&worker),
        };
    }
    let lease_ms = millis(app.host.lease);
    Ok(Sorted(Prospect { ready, lease_ms }).into_response())
}

async fn count_ready<S: Store>(app: &App<S>, query: &Query) -> Result<u64, Problem> {
    match read(app, None, query.clone()).await?.0 {
        Answer::Ready { count } => Ok(count),
        other => Err(mismatch(&other)),
    }
}

/// Waits for a ready job that no other worker is about to claim. `count` jobs were just ready.
async fn until_invited<S: Store>(
    app: &App<S>,
    worker: &str,
    slots: u32,
    query: &Query,
    mut count: u64,
) -> Result<(), Problem> {
    let mut deferred = Duration::ZERO;
    loop {
        if count > 0 {
            if is_drained(app, worker).await {
                // The contact's time limit ends the wait.
                return std::future::pending().await;
            }
            if app.invitations.invite(worker, slots, count, deferred) {
                // The count may be older than the last claim.
                if count_ready(app, query).await? > 0 {
                    return Ok(());
                }
                app.invitations.remove(worker);
            }
            let began = tokio::time::Instant::now();
            let write = async { app.store.applied(app.store.applied(0).await).await };
            let _ = timeout_at(began + DEFERRED_POLL_INTERVAL, write).await;
            sleep(POLL_INTERVAL).await;
            deferred += began.elapsed();
        }
        count = until_ready(&*app.store, query.clone()).await;
    }
}

/// `GET /api/v1/workers`
pub(super) async fn workers<S: Store>(State(app): Shared<S>) -> Sorted<Workers> {
    let known = app.roster.list(Instant::now()).into_iter();
    let workers = known.map(|(presence, silent)| RemoteWorker {
        worker: presence.worker,
        node: app.node,
        slots: presence.slots,
        busy: presence.busy,
        labels: presence.labels,
        kinds: presence.kinds,
        silent_ms: millis(silent),
    });
    Sorted(Workers {
        workers: workers.collect(),
    })
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// `POST /api/v1/claims`
pub(super) async fn claim<S: Store>(
    State(app): Shared<S>,
    identity: Option<Extension<Identity>>,
    headers: HeaderMap,
    body: Body,
) -> Answered {
    let offer = body::json(&headers, body).await?;
    let (claims, request) = take(&app, identity.as_deref(), &headers, offer).await?;
    let response = leased(claims, |claims| Claims { claims });
    Ok(of_request(Sorted(response), &request))
}

fn leased<T>(claims: Vec<RawClaim>, respond: impl FnOnce(Vec<Claimed<RawJson>>) -> T) -> Leased<T> {
    Leased {
        lease_ms: claims.first().and_then(|claim| claim.lease_ms),
        response: respond(claims.into_iter().map(view::claim).collect()),
    }
}

/// Claims jobs for a worker.
pub(super) async fn take<S: Store>(
    app: &App<S>,
    identity: Option<&Identity>,
    headers: &HeaderMap,
    offer: Offer,
) -> Result<(Vec<RawClaim>, RequestId), Problem> {
    let worker = offer.worker.clone();
    let change = claim_change(app, identity, offer).await?;
    let request = request_id(app, headers)?;
    let effect = propose(app, &request, change).await;
    app.invitations.remove(&worker);
    match effect? {
        Effect::Claimed { claims } => Ok((hand_over(app, headers, claims).await?, request)),
        other => Err(mismatch(&other)),
    }
}

/// Returns the claims that leave the node.
async fn hand_over<S: Store>(
    app: &App<S>,
    headers: &HeaderMap,
    claims: Vec<RawClaim>,
) -> Result<Vec<RawClaim>, Problem> {
    let claims = labels::withhold_secrets(app, claims).await;
    older_workers::start_deployments(app, headers, claims).await
}

async fn claim_change<S: Store>(
    app: &App<S>,
    identity: Option<&Identity>,
    offer: Offer,
) -> Result<Change, Problem> {
    let Offer {
        worker,
        slots,
        labels,
        kinds,
        start,
    } = offer;
    check_offer(&worker, slots, &labels, &kinds)?;
    let confined_to = Vec::from_iter(labels::confine(app, identity, &labels)?);
    Ok(Change::Claim {
        node: app.node,
        worker,
        slots,
        labels,
        kinds,
        start,
        lease_ms: Some(millis(lease(app).await)),
        confined_to,
    })
}

/// Returns the length of a remote worker's lease. An older worker keeps to the length that it last
/// heard: from any member, or from this node before a restart, as the leases of that time show.
async fn lease<S: Store>(app: &App<S>) -> Duration {
    let held = app.held_at_start.get_or_try_init(async || {
        let reading = app
            .store
            .read(Barrier::Local, Query::Keeper, Deadline::starting_now());
        let Reading::Done {
            answer: Answer::Keeper { facts },
            ..
        } = reading.await
        else {
            return Err(());
        };
        let lengths = facts.iter().filter_map(|fact| match fact {
            KeeperFact::Lease { lease_ms, .. } => *lease_ms,
            _ => None,
        });
        Ok((
            Duration::from_millis(lengths.max().unwrap_or(0)),
            Instant::now(),
        ))
    });
    let earlier = held
        .await
        .ok()
        .filter(|(_, at)| at.elapsed() < RELEARN_TIME);
    let longest = earlier.map(|it| it.0).max(app.store.longest_lease());
    longest.unwrap_or_default().max(app.host.lease)
}

fn check_offer(
    worker: &str,
    slots: u32,
    labels: &BTreeSet<String>,
    kinds: &BTreeSet<String>,
) -> Result<(), Problem> {
    if worker.chars().any(char::is_control) {
        return Err(Problem::bad_request(
            "the worker's name has control characters",
        ));
    }
    if labels.contains(TASK_KIND) {
        let detail = format!("the label {TASK_KIND} is reserved for the nodes' own tasks");
        return Err(Problem::bad_request(detail));
    }
    kinds.iter().try_for_each(|kind| check_kind(kind))?;
    validate_offer(worker, slots, labels, kinds).map_err(Problem::invalid)
}

/// `POST /api/v1/jobs/{id}/start`
pub(super) async fn start<S: Store>(
    State(app): Shared<S>,
    NamedJob(job): NamedJob,
    headers: HeaderMap,
    body: Body,
) -> Answered {
    let Held { token } = body::json(&headers, body).await?;
    if older_workers::has_started(&app, &headers, &job, token).await? {
        let changed = Changed {
            id: job,
            state: JobState::InProgress,
        };
        return Ok(of_request(Sorted(changed), &request_id(&app, &headers)?));
    }
    let change = Change::Start {
        job: job.clone(),
        token,
    };
    transition(&app, &headers, &job, change).await
}

/// `POST /api/v1/jobs/{id}/renew`
pub(super) async fn renew<S: Store>(
    State(app): Shared<S>,
    NamedJob(job): NamedJob,
    headers: HeaderMap,
    body: Body,
) -> Answered {
    let Held { token } = body::json(&headers, body).await?;
    let request = request_id(&app, &headers)?;
    let change = Change::Renew { job, token };
    match propose(&app, &request, change).await? {
        Effect::Renewed {
            renewals,
            cancel,
            pause,
        } => {
            let told = Renewed {
                renewals,
                cancel,
                pause,
            };
            Ok(of_request(Sorted(told), &request))
        }
        other => Err(mismatch(&other)),
    }
}

/// `POST /api/v1/jobs/{id}/log`
pub(super) async fn log<S: Store>(
    State(app): Shared<S>,
    NamedJob(job): NamedJob,
    headers: HeaderMap,
    body: Body,
) -> Answered {
    let Output {
        token,
        number,
        stream,
        base64,
    } = body::json(&headers, body).await?;
    // The limit of a body keeps a chunk below the store's.
    let bytes = decode(&base64)?;
    let request = request_id(&app, &headers)?;
    let change = Change::Log {
        job,
        token,
        number,
        stream,
        bytes,
    };
    let logged = append(&app, &request, change).await?;
    Ok(of_request(Sorted(logged), &request))
}

/// `POST /api/v1/jobs/{id}/chunks`
pub(super) async fn chunks<S: Store>(
    State(app): Shared<S>,
    NamedJob(job): NamedJob,
    headers: HeaderMap,
    body: Body,
) -> Answered {
    let NewChunks {
        token,
        first,
        chunks,
    } = body::json_up_to(&headers, body, CHUNKS_BODY_BYTES_MAX).await?;
    if chunks.is_empty() {
        return Err(Problem::bad_request("chunks is empty"));
    }
    let chunks: Vec<_> = chunks.iter().map(decode_chunk).collect::<Result<_, _>>()?;
    let request = request_id(&app, &headers)?;
    let answer_at = tokio::time::Instant::now() + CHUNKS_TIMEOUT;
    let mut logged = append(&app, &request, log_change(&job, token, first, &chunks)).await?;
    while logged.next > first
        && let Some(rest @ [_, ..]) = chunks.get((logged.next - first) as usize..)
    {
        let part = RequestId(new_id(&app));
        let change = log_change(&job, token, logged.next, rest);
        match timeout_at(answer_at, append(&app, &part, change)).await {
            Ok(Ok(more)) => logged = more,
            // If the failure lasts, the worker gets it when it sends the rest again.
            Ok(Err(_)) | Err(_) => break,
        }
    }
    Ok(of_request(Sorted(logged), &request))
}

fn decode_chunk(chunk: &NewChunk) -> Result<OutputChunk, Problem> {
    let (stream, bytes) = (chunk.stream, decode(&chunk.base64)?);
    if !(1..=CHUNK_BYTES_MAX).contains(&bytes.len()) {
        let detail = format!("a chunk must have 1 to {CHUNK_BYTES_MAX} bytes");
        return Err(Problem::bad_request(detail));
    }
    Ok(OutputChunk { stream, bytes })
}

fn decode(base64: &str) -> Result<Vec<u8>, Problem> {
    let bytes = STANDARD.decode(base64);
    bytes.map_err(|error| Problem::bad_request(format!("base64 is invalid: {error}")))
}

async fn append<S: Store>(
    app: &App<S>,
    request: &RequestId,
    change: Change,
) -> Result<Logged, Problem> {
    match propose(app, request, change).await? {
        Effect::Logged {
            next,
            dropped_bytes,
        } => Ok(Logged {
            next,
            dropped_bytes,
        }),
        other => Err(mismatch(&other)),
    }
}

/// `POST /api/v1/jobs/{id}/finish`
pub(super) async fn finish<S: Store>(
    State(app): Shared<S>,
    NamedJob(job): NamedJob,
    headers: HeaderMap,
    body: Body,
) -> Answered {
    let Finish { token, report } = body::json(&headers, body).await?;
    let report = checked(&app, &job, report).await?;
    let change = Change::Finish {
        job: job.clone(),
        token,
        report,
    };
    transition(&app, &headers, &job, change).await
}

/// An older worker would let the next attempt of a shard erase a violation.
async fn checked<S: Store>(
    app: &App<S>,
    job: &JobId,
    mut report: Report,
) -> Result<Report, Problem> {
    report.validate().map_err(Problem::invalid)?;
    if let Report::Failed {
        error,
        permanent: permanent @ false,
    } = &mut report
        && mvm_job_core::may_be_violation(error)
        && !app.host.repositories.get().is_empty()
    {
        let job = app
            .jobs()
            .world()
            .get(job)
            .await
            .map_err(Problem::not_applied)?;
        *permanent = job.is_some_and(|it| {
            it.spec.kind == mvm_job_core::KIND && !it.spec.payload["shard"].is_null()
        });
    }
    Ok(report)
}

/// `POST /api/v1/jobs/{id}/finish-and-claim`
pub(super) async fn finish_and_claim<S: Store>(
    State(app): Shared<S>,
    NamedJob(id): NamedJob,
    identity: Option<Extension<Identity>>,
    headers: HeaderMap,
    body: Body,
) -> Answered {
    let FinishAndClaim {
        token,
        report,
        offer,
    } = body::json(&headers, body).await?;
    let report = checked(&app, &id, report).await?;
    let job = id.clone();
    let changes = vec![
        Change::Finish { job, token, report },
        claim_change(&app, identity.as_deref(), offer).await?,
    ];
    let request = request_id(&app, &headers)?;
    let mut outcomes = match propose(&app, &request, Change::All { changes }).await? {
        Effect::All { outcomes } => outcomes,
        other => return Err(mismatch(&other)),
    };
    match &mut *outcomes {
        [
            Ok(Effect::Ended { state, .. }),
            Ok(Effect::Claimed { claims }),
        ] => {
            let (state, claims) = (*state, std::mem::take(claims));
            let claims = hand_over(&app, &headers, claims).await?;
            let response = leased(claims, |claims| FinishedAndClaimed { id, state, claims });
            Ok(of_request(Sorted(response), &request))
        }
        [.., Err(refusal)] => Err(Problem::refused(refusal).of_request(&request)),
        other => Err(mismatch(&other)),
    }
}

#[cfg(test)]
mod tests {
    use mvm_queue_core::{JobSpec, deployment_key};
    use serde_json::json;

    use super::*;
    use crate::{
        http::{Guard, Host},
        repository::Repository,
        store::MemoryStore,
    };

    /// Starts a node, submits a job with these labels, and claims as an untrusted worker.
    async fn claim_at(store: &Arc<MemoryStore>, host: Host, labels: &[&str]) -> Vec<RawClaim> {
        let app = App::on_host(Arc::clone(store), 1, "secret", Guard::default(), host);
        let mut spec = Box::new(JobSpec::new(mvm_job_core::KIND, json!({"shard": {}})));
        spec.labels.extend(labels.iter().map(ToString::to_string));
        let submit = Change::Submit {
            job: JobId(new_id(&app)),
            submitted_on: 1,
            spec,
            tick: None,
        };
        propose(&app, &RequestId(new_id(&app)), submit)
            .await
            .unwrap();
        let offer = json!({"worker": "w", "slots": 2, "labels": ["untrusted"]});
        let offer = serde_json::from_value(offer).unwrap();
        take(&app, None, &HeaderMap::new(), offer).await.unwrap().0
    }

    #[tokio::test]
    async fn a_restart_does_not_shorten_the_lease_of_a_busy_worker() {
        let store = Arc::new(MemoryStore::new());
        for lease in [60, 15].map(Duration::from_secs) {
            let claims = claim_at(
                &store,
                Host {
                    lease,
                    ..Host::default()
                },
                &[],
            )
            .await;
            assert_eq!(leased(claims, drop).lease_ms, Some(60_000));
        }
    }

    #[tokio::test]
    async fn a_deployment_starts_with_the_claim_of_an_older_worker() {
        for (agent, state) in [
            ("mvm-client/0.1.1", JobState::InProgress),
            ("mvm-client/0.1.10", JobState::Claimed),
        ] {
            let app = App::on_host(
                Arc::new(MemoryStore::new()),
                1,
                "secret",
                Guard::default(),
                Host::default(),
            );
            let spec = json!({
                "kind": "machine", "payload": {"name": "d", "repository": "https://h/a"},
                "idempotency_key": "mvm-ci.push:d",
                "concurrency": {"key": deployment_key("https://h/a", "d"), "limit": 1},
            });
            let jobs = app.jobs();
            let (job, _) = jobs
                .world()
                .submit(serde_json::from_value(spec).unwrap())
                .await
                .unwrap();
            let mut headers = HeaderMap::new();
            headers.insert("user-agent", agent.parse().unwrap());
            headers.insert("content-type", "application/json".parse().unwrap());
            let offer = serde_json::from_value(json!({"worker": "w"})).unwrap();
            assert_eq!(take(&app, None, &headers, offer).await.unwrap().0.len(), 1);
            assert_eq!(jobs.world().get(&job).await.unwrap().unwrap().state, state);
            start(State(app), NamedJob(job), headers, r#"{"token": 1}"#.into())
                .await
                .unwrap();
        }
    }

    fn host_of_pushes() -> Host {
        let settings = json!([{
            "forge": "gitea", "url": "https://host/team/app", "jobs_file": "jobs.toml",
            "webhook_secret_file": "/secret", "token_file": "/token",
            "allow": [{"forks": true, "required_labels": ["untrusted"]}],
        }]);
        let settings = serde_json::from_value(settings).unwrap();
        let all = Repository::all(settings, Some("https://ci"), &|_| Ok("hush".into()));
        let host = Host::default();
        host.repositories.set(Arc::from(all.unwrap()));
        host
    }

    #[tokio::test]
    async fn an_untrusted_worker_claims_only_untrusted_jobs() {
        let store = Arc::new(MemoryStore::new());
        for labels in [&[][..], &["untrusted"]] {
            assert_eq!(
                claim_at(&store, host_of_pushes(), labels).await.len(),
                labels.len()
            );
        }
    }

    #[tokio::test]
    async fn a_queued_job_fails_before_its_secrets_reach_an_untrusted_worker() {
        let store = Arc::new(MemoryStore::new());
        let app = App::on_host(store, 1, "secret", Guard::default(), host_of_pushes());
        let spec = json!({
            "kind": "machine", "payload": {"secret_environment": {"KEY": "hush"}},
            "idempotency_key": "mvm-ci.push:d", "labels": ["untrusted"],
        });
        let (jobs, spec) = (app.jobs(), serde_json::from_value(spec).unwrap());
        let (job, _) = jobs.world().submit(spec).await.unwrap();
        let offer = json!({"worker": "w", "labels": ["untrusted"]});
        let offer = serde_json::from_value(offer).unwrap();
        let (claims, _) = take(&app, None, &HeaderMap::new(), offer).await.unwrap();
        let job = jobs.world().get(&job).await.unwrap().unwrap();
        assert_eq!((claims.len(), job.state), (0, JobState::Failed));
        assert!(job.error.unwrap().contains("required_labels"));
    }

    #[test]
    fn no_worker_claims_the_tasks_of_pushes() {
        assert!(check_offer("w", 1, &[TASK_KIND.into()].into(), &[].into()).is_err());
    }

    #[tokio::test]
    async fn a_violation_ends_a_shard_whatever_its_worker_says() {
        let store = Arc::new(MemoryStore::new());
        let job = claim_at(&store, Host::default(), &[]).await.remove(0).job;
        let app = App::on_host(store, 1, "secret", Guard::default(), host_of_pushes());
        for (error, ends) in [("exit code 1", true), ("exit code 4", false)] {
            let report = checked(&app, &job, Report::failed(error, false)).await;
            assert_eq!(report.unwrap(), Report::failed(error, ends));
        }
    }
}
