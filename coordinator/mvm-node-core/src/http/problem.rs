//! What goes wrong, as `application/problem+json` (RFC 9457) with a hint and the request's id.

use std::borrow::Cow;

use axum::{
    http::{HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use mvm_queue_core::{Invalid, JobId, JobState, Refusal, RequestId};
use serde::Serialize;

use crate::{
    artifacts::{NodeError, UploadError},
    consensus::Unavailable,
    forge::RerunError,
    protocol,
};

/// Carries the id under which a request may be repeated.
pub(super) const REQUEST_ID_HEADER: HeaderName =
    HeaderName::from_static(protocol::REQUEST_ID_HEADER);

/// After so many seconds a refused request is worth repeating: an election is over then.
const RETRY_AFTER_SECONDS: &str = "1";

/// The type of the problem that a request has whose key belongs to another one.
const KEY_REUSED: &str = "urn:mvm-ci:key-reused";
const REPLACED: &str = "urn:mvm-ci:commit-replaced";

/// An answer other than success.
#[derive(Clone, Debug, Serialize)]
#[serde(into = "mvm_api_core::Problem")]
pub(super) struct Problem {
    r#type: &'static str,
    title: &'static str,
    status: StatusCode,
    detail: String,
    hint: Option<Cow<'static, str>>,
    request_id: Option<String>,
    header: Option<Box<(HeaderName, HeaderValue)>>,
}

impl From<Problem> for mvm_api_core::Problem {
    fn from(problem: Problem) -> Self {
        Self {
            r#type: problem.r#type.to_owned(),
            title: problem.title.to_owned(),
            status: problem.status.as_u16(),
            detail: problem.detail,
            hint: problem.hint.map(Cow::into_owned),
            request_id: problem.request_id,
        }
    }
}

impl From<RerunError> for Problem {
    fn from(error: RerunError) -> Self {
        let (status, title) = (StatusCode::CONFLICT, "the job cannot run again");
        match error {
            RerunError::Queue(refusal) => Self::refused(&refusal),
            RerunError::Replaced(detail) => Self::new(status, REPLACED, title, detail).hint(
                "to run the older commit anyway, use `mvm-ci job rerun --force`, or send \
                 {\"force\": true} to .../rerun",
            ),
            RerunError::Refused(detail) => {
                Self::new(status, "urn:mvm-ci:cannot-rerun", title, detail)
            }
            RerunError::Forbidden(detail) => Self::out_of_scope(detail),
            // The task that makes the new job may have been stored.
            RerunError::Unavailable(detail) => Self {
                detail,
                ..Self::unknown()
            },
        }
    }
}

impl Problem {
    fn new(
        status: StatusCode,
        r#type: &'static str,
        title: &'static str,
        detail: impl Into<String>,
    ) -> Self {
        Self {
            r#type,
            title,
            status,
            detail: detail.into(),
            hint: None,
            request_id: None,
            header: None,
        }
    }

    pub(super) fn bad_request(detail: impl Into<String>) -> Self {
        Self::new(
            StatusCode::BAD_REQUEST,
            "urn:mvm-ci:bad-request",
            "the request is invalid",
            detail,
        )
    }

    pub(super) fn too_large(detail: impl Into<String>) -> Self {
        Self::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "urn:mvm-ci:too-large",
            "the body is too large",
            detail,
        )
    }

    pub(super) fn too_slow(detail: impl Into<String>) -> Self {
        Self::new(
            StatusCode::REQUEST_TIMEOUT,
            "urn:mvm-ci:too-slow",
            "timed out reading the body",
            detail,
        )
    }

    pub(super) fn media_type(detail: impl Into<String>) -> Self {
        let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        Self::new(
            status,
            "urn:mvm-ci:media-type",
            "unsupported content type",
            detail,
        )
    }

    pub(super) fn not_found(detail: impl Into<String>) -> Self {
        Self::new(
            StatusCode::NOT_FOUND,
            "urn:mvm-ci:not-found",
            "not found",
            detail,
        )
    }

    pub(super) fn method_not_allowed(detail: impl Into<String>) -> Self {
        Self::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "urn:mvm-ci:method",
            "method not allowed",
            detail,
        )
    }

    pub(super) fn forbidden(detail: impl Into<String>) -> Self {
        Self::new(
            StatusCode::FORBIDDEN,
            "urn:mvm-ci:forbidden",
            "this route is for nodes of the cluster",
            detail,
        )
    }

    /// A page of somebody else sent it, or somebody else's name led here.
    pub(super) fn foreign(detail: impl Into<String>) -> Self {
        Self::new(
            StatusCode::FORBIDDEN,
            "urn:mvm-ci:foreign",
            "cross-origin requests and unknown host names are not allowed",
            detail,
        )
    }

    /// As many streams of events are open as may be.
    pub(super) fn too_many_streams(streams_max: usize) -> Self {
        Self::new(
            StatusCode::TOO_MANY_REQUESTS,
            "urn:mvm-ci:too-many-streams",
            "too many event streams are open",
            format!("this node serves {streams_max} streams at a time"),
        )
        .hint("try another node, or retry when a stream has closed")
    }

    /// Nobody knows who sent the request.
    pub(super) fn unauthorized(detail: impl Into<String>) -> Self {
        Self::new(
            StatusCode::UNAUTHORIZED,
            "urn:mvm-ci:unauthorized",
            "this route needs a token",
            detail,
        )
    }

    /// Who sent it may not do this.
    pub(super) fn out_of_scope(detail: impl Into<String>) -> Self {
        Self::new(
            StatusCode::FORBIDDEN,
            "urn:mvm-ci:out-of-scope",
            "the token does not allow this",
            detail,
        )
    }

    pub(super) fn too_many(detail: impl Into<String>) -> Self {
        Self::new(
            StatusCode::TOO_MANY_REQUESTS,
            "urn:mvm-ci:too-many-requests",
            "too many requests",
            detail,
        )
    }

    /// What came is understood, and the queue does not accept it.
    pub(super) fn invalid(invalid: Invalid) -> Self {
        Self::bad_request(invalid.to_string())
    }

    /// A worker's change came without the token of its claim.
    pub(super) fn token_missing(target: JobState) -> Self {
        Self::new(
            StatusCode::CONFLICT,
            "urn:mvm-ci:token-missing",
            "a worker holds the job",
            format!("only the worker that holds a job can make it {target}, and the request carries no token"),
        )
        .hint("send the token that POST /queue/claim returned")
    }

    /// The store applied the request as a refusal.
    pub(super) fn refused(refusal: &Refusal) -> Self {
        let told = |status, r#type, title, hint: &'static str| {
            Self::new(status, r#type, title, refusal.to_string()).hint(hint)
        };
        let conflict = |r#type, title, hint| told(StatusCode::CONFLICT, r#type, title, hint);
        let unprocessable =
            |r#type, title, hint| told(StatusCode::UNPROCESSABLE_ENTITY, r#type, title, hint);
        match refusal {
            Refusal::UnknownJob { .. } => told(
                StatusCode::NOT_FOUND,
                "urn:mvm-ci:unknown-job",
                "there is no such job",
                "GET /api/v1/jobs lists the jobs",
            ),
            Refusal::UnknownSchedule { .. } => told(
                StatusCode::NOT_FOUND,
                "urn:mvm-ci:unknown-schedule",
                "there is no such schedule",
                "GET /api/v1/schedules lists the schedules",
            ),
            Refusal::IllegalTransition { .. } => conflict(
                "urn:mvm-ci:illegal-transition",
                "the job cannot change to this state",
                "GET /api/v1/jobs/{id} shows its state",
            ),
            Refusal::TokenStale { .. } => conflict(
                "urn:mvm-ci:token-stale",
                "the job was claimed again",
                "stop working on the job; another worker has it",
            ),
            Refusal::LeaseEnded { .. } => conflict(
                "urn:mvm-ci:lease-ended",
                "the lease has ended",
                "stop working on the job; renew leases in time",
            ),
            Refusal::LogGap { .. } => conflict(
                "urn:mvm-ci:log-gap",
                "a log chunk is missing",
                "send the expected chunk",
            ),
            Refusal::KeyReused => unprocessable(
                KEY_REUSED,
                "the idempotency key belongs to another request",
                "use a new key for a new request, and the same one only to repeat a request unchanged",
            ),
            Refusal::UnknownDependency { .. } => unprocessable(
                "urn:mvm-ci:unknown-dependency",
                "a dependency does not exist",
                "submit a job's dependencies first",
            ),
            Refusal::TooManyLabelSets => told(
                StatusCode::TOO_MANY_REQUESTS,
                "urn:mvm-ci:too-many-label-sets",
                "too many different sets of labels are in use",
                "use fewer different sets of labels and kinds",
            ),
            Refusal::TooManySchedules => told(
                StatusCode::TOO_MANY_REQUESTS,
                "urn:mvm-ci:too-many-schedules",
                "there are too many schedules",
                "remove a schedule first",
            ),
            Refusal::NotAWorkflow { .. } => conflict(
                "urn:mvm-ci:not-a-workflow",
                "the job is not a workflow",
                "only jobs of the kind flow have a journal and an inbox",
            ),
            Refusal::JournalGap { .. } => conflict(
                "urn:mvm-ci:journal-gap",
                "the frames do not continue the journal",
                "read the journal again; it may contain an append whose response was lost",
            ),
            Refusal::JournalFull => conflict(
                "urn:mvm-ci:journal-full",
                "the journal is full",
                "continue long workflows in new ones",
            ),
            Refusal::Finished { .. } => conflict(
                "urn:mvm-ci:finished",
                "the job has finished",
                "GET /api/v1/jobs/{id} shows how it ended",
            ),
            Refusal::InboxFull => conflict(
                "urn:mvm-ci:inbox-full",
                "the inbox is full",
                "send again when the workflow has received some messages",
            ),
            Refusal::CannotPause { .. } => conflict(
                "urn:mvm-ci:cannot-pause",
                "the job cannot be paused",
                "pending jobs can be paused, and workflows until they have ended",
            ),
            Refusal::NotPaused => conflict(
                "urn:mvm-ci:not-paused",
                "the job is not paused",
                "GET /api/v1/jobs/{id} shows what it waits for",
            ),
            Refusal::VersionTaken { .. } => conflict(
                "urn:mvm-ci:version-taken",
                "another module has this name and version",
                "a deployed version never changes; deploy under a new one",
            ),
            Refusal::ModuleIncomplete { .. } => conflict(
                "urn:mvm-ci:module-incomplete",
                "chunks of the module are missing",
                "upload the module again",
            ),
            Refusal::TooManyModules => conflict(
                "urn:mvm-ci:too-many-modules",
                "there are too many modules",
                "use versions that are already deployed",
            ),
            Refusal::Unfinished { .. } => conflict(
                "urn:mvm-ci:unfinished",
                "the job has not finished",
                "cancel the job, and wait for its end",
            ),
            Refusal::Unsettled => conflict(
                "urn:mvm-ci:unsettled",
                "other jobs still need this job",
                "send a new request in a moment",
            ),
            Refusal::RecordsFull => conflict(
                "urn:mvm-ci:records-full",
                "there are too many records",
                "remove those that are no longer needed",
            ),
            Refusal::NotUpgraded => conflict(
                "urn:mvm-ci:not-upgraded",
                "the cluster is not fully upgraded",
                "upgrade and start all nodes, then repeat the request",
            ),
            Refusal::IdTaken { .. }
            | Refusal::RenewedSince
            | Refusal::NotDue { .. }
            | Refusal::TickTaken { .. } => conflict(
                "urn:mvm-ci:overtaken",
                "the state has changed in the meantime",
                "read the state again, and repeat the request if it still applies",
            ),
        }
    }

    /// Whether the request's key belongs to another request.
    pub(super) fn is_key_reused(&self) -> bool {
        self.r#type == KEY_REUSED
    }

    /// Whether `force` overrides this refusal of a rerun.
    pub(super) fn needs_force(&self) -> bool {
        self.r#type == REPLACED
    }

    pub(super) fn not_held(job: &JobId, state: JobState) -> Self {
        let detail = format!("job {job} is {state}, and is not held");
        Self::new(
            StatusCode::CONFLICT,
            "urn:mvm-ci:not-held",
            "there is nothing to release",
            detail,
        )
        .hint("release a held deployment, or one in progress whose outcome is unknown")
    }

    pub(super) fn guards_deployment(task: &JobId) -> Self {
        let detail = format!("job {task} holds or orders deployments, and ends by itself");
        Self::new(
            StatusCode::CONFLICT,
            "urn:mvm-ci:guards-deployment",
            "the job cannot be cancelled",
            detail,
        )
        .hint("cancel or release the deployment itself")
    }

    /// A change of the members is unsafe or impossible.
    pub(super) fn change_refused(detail: String) -> Self {
        Self::new(
            StatusCode::CONFLICT,
            "urn:mvm-ci:change-refused",
            "the cluster cannot make this change",
            detail,
        )
    }

    /// The request had no effect, and may succeed later or at another node.
    pub(super) fn not_applied(detail: String) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "urn:mvm-ci:not-applied",
            "the cluster is unavailable",
            detail,
        )
    }

    /// Nothing was handed to the store.
    pub(super) fn unavailable(cause: &Unavailable) -> Self {
        if let Unavailable::NoRoom { .. } = cause {
            return Self::new(
                StatusCode::INSUFFICIENT_STORAGE,
                "urn:mvm-ci:no-room",
                "the disk is nearly full",
                cause.to_string(),
            )
            .hint(
                "nothing was changed; free space for that node's data_dir or lower retain_jobs or retain_bytes, and retry; running jobs can \
                 still finish",
            );
        }
        let problem = Self::not_applied(cause.to_string());
        match cause {
            Unavailable::Forming => problem.hint("GET /ready returns 200 once the node has joined"),
            Unavailable::Waiting { .. } => problem.hint(
                "try another node; a cluster is founded when all its nodes are up, and a node whose disk was lost joins when \
                 a majority of the others is up; see docs/operations.md",
            ),
            Unavailable::ShuttingDown => problem.hint("try another node"),
            Unavailable::Recovering { .. } => problem.hint(
                "try another node; unless the detail names other steps, this node recovers by itself when its host works again",
            ),
            Unavailable::Behind { .. } => {
                problem.hint("this node catches up by itself; try another node meanwhile")
            }
            Unavailable::NoRoom { .. }
            | Unavailable::NoLeader
            | Unavailable::NoQuorum { .. }
            | Unavailable::LeaderUnreachable { .. }
            | Unavailable::NotLeader { .. } => problem.hint(
                "nothing was changed and nothing will be; retry, or try a node on the majority's side; reads accept \
                 consistency=local",
            ),
        }
    }

    /// The request was handed to the store, and nobody knows what becomes of it.
    pub(super) fn unknown() -> Self {
        Self::new(
            StatusCode::GATEWAY_TIMEOUT,
            "urn:mvm-ci:outcome-unknown",
            "the outcome is not known",
            "the request was sent to the cluster and no response arrived in time; it may still be applied, once",
        )
        .hint("repeat it with the request_id as Idempotency-Key: it will not be applied twice")
    }

    /// The leader's disk did not take a backup.
    pub(super) fn backup_failed(node: u64, detail: &str) -> Self {
        Self::new(
            StatusCode::INSUFFICIENT_STORAGE,
            "urn:mvm-ci:backup-failed",
            "the backup could not be written",
            format!("the leader, node {node}, could not write it: {detail}"),
        )
        .hint(
            "check that the leader's data directory has room for the database twice and that state_machine/backups in it is \
             writable, then retry; the queue keeps running, and older backups are unchanged",
        )
    }

    /// A backup was asked for, and nobody knows what becomes of it.
    pub(super) fn backup_unknown(detail: impl Into<String>) -> Self {
        Self::new(
            StatusCode::GATEWAY_TIMEOUT,
            "urn:mvm-ci:outcome-unknown",
            "the outcome is not known",
            detail,
        )
        .hint("retry, or see whether GET /api/v1/backups lists it")
    }

    /// This node's disk does not give what it has.
    pub(super) fn unreadable(detail: impl Into<String>) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "urn:mvm-ci:unreadable",
            "this node cannot read its disk",
            detail,
        )
        .hint("check that state_machine/backups in its data directory is readable; other nodes have the same backups")
    }

    pub(super) fn artifacts_unavailable(error: NodeError) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "urn:mvm-ci:artifacts-unavailable",
            "the artifacts are not available",
            error.to_string(),
        )
        .hint("artifacts are not replicated; retry when that node is back")
    }

    pub(super) fn upload_failed(node: u64, error: UploadError) -> Self {
        match error {
            UploadError::Invalid(detail) => Self::bad_request(detail),
            UploadError::TooLarge(detail) => Self::too_large(detail),
            UploadError::Gap => Self::new(
                StatusCode::CONFLICT,
                "urn:mvm-ci:upload-gap",
                "a part of the upload is missing",
                format!("node {node} lacks earlier pieces; send all files again"),
            ),
            UploadError::Disk(detail) => Self::new(
                StatusCode::INSUFFICIENT_STORAGE,
                "urn:mvm-ci:no-room",
                "the artifacts could not be stored",
                format!("node {node}: {detail}"),
            ),
        }
    }

    pub(super) fn unverified_webhook() -> Self {
        let detail = "its signature or token is missing, or matches no [[repository]]";
        Self::new(StatusCode::FORBIDDEN, "urn:mvm-ci:unverified-webhook", "the webhook is not verified", detail)
            .hint("the webhook's secret must be the content of webhook_secret_file, and `forge` must name the sender")
    }

    /// A step before the change has failed.
    pub(super) fn not_prepared(detail: String) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "urn:mvm-ci:not-prepared",
            "the request was not applied",
            detail,
        )
        .hint("it is safe to retry")
    }

    /// A defect of ours.
    pub(super) fn broken(detail: impl Into<String>) -> Self {
        let status = StatusCode::INTERNAL_SERVER_ERROR;
        Self::new(status, "urn:mvm-ci:defect", "the node failed", detail)
            .hint("this is a bug; please report it")
    }

    pub(super) fn hint(mut self, hint: impl Into<Cow<'static, str>>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Adds the one header that a problem may need.
    pub(super) fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.header = Some(Box::new((name, value)));
        self
    }

    pub(super) fn of_request(mut self, request: &RequestId) -> Self {
        self.request_id = Some(request.0.clone());
        self
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut response = (self.status, axum::Json(&self)).into_response();
        let headers = response.headers_mut();
        headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/problem+json"),
        );
        headers.extend(self.header.map(|header| *header));
        if matches!(
            self.status,
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS
        ) {
            let seconds = HeaderValue::from_static(RETRY_AFTER_SECONDS);
            headers.entry(header::RETRY_AFTER).or_insert(seconds);
        }
        // Request ids are checked to be header values when they come in.
        if let Some(id) = self
            .request_id
            .as_deref()
            .and_then(|id| HeaderValue::from_str(id).ok())
        {
            headers.insert(REQUEST_ID_HEADER, id);
        }
        response
    }
}
