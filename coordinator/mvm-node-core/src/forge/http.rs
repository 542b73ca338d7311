//! Requests to a forge, with the repository's token and within the forge's rate limit.

use std::time::Duration;

use mvm_push::ForgeError;
use mvm_queue_core::UnixMillis;
use reqwest::{
    Client, RequestBuilder, Response, StatusCode, header::RETRY_AFTER, redirect::Policy,
};

use super::{
    Jobs,
    rate_limit::{self, Traffic},
    secret,
};
use crate::{id, repository::Repository, store::Store};

const TIMEOUT: Duration = Duration::from_secs(20);
const USER_AGENT: &str = concat!("mvm-ci/", env!("CARGO_PKG_VERSION"));
const EXCERPT_CHARACTERS_MAX: usize = 300;
const MESSAGE_BYTES_MAX: usize = 4_096;

/// The reason why a request has no successful response.
#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error("the forge's rate limit is reached")]
    Paused { until: UnixMillis },
    #[error("the forge answered {status}{}: {message}", advice(*.status))]
    Refused { status: StatusCode, message: String },
    #[error("{0}")]
    Failed(String),
}

impl From<String> for RequestError {
    fn from(problem: String) -> Self {
        Self::Failed(problem)
    }
}

impl From<RequestError> for ForgeError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Paused { until } => Self::Paused(until),
            other => Self::Failed(other.to_string()),
        }
    }
}

impl From<reqwest::Error> for RequestError {
    fn from(error: reqwest::Error) -> Self {
        let text = mvm_http::with_causes(&error);
        Self::Failed(match text.contains("UnknownIssuer") {
            true => text + "; for a private certificate authority, set SSL_CERT_FILE",
            false => text,
        })
    }
}

const fn advice(status: StatusCode) -> &'static str {
    match status.as_u16() {
        300..=399 => " (if the repository was renamed or moved, change its url)",
        401 => " (the token in token_file is wrong or has expired)",
        403 => " (check the permissions of the token in token_file)",
        404 => " (check the url, and the permissions of the token in token_file)",
        _ => "",
    }
}

/// Sends a request, unless its class is paused.
pub(super) async fn send<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    traffic: Traffic,
    request: impl FnOnce(&Client) -> RequestBuilder,
) -> Result<Response, RequestError> {
    let token = secret("token_file", &repository.token_file)?;
    if let Some(until) = rate_limit::paused_until(jobs, repository, traffic, &token).await? {
        return Err(RequestError::Paused { until });
    }
    let (request, token) = (request(&client()?), token.trim());
    let request = match traffic {
        Traffic::Git => request.basic_auth("x-access-token", Some(token)),
        Traffic::Read | Traffic::Write => request.bearer_auth(token),
    };
    let mut response = request.send().await?;
    let status = response.status();
    let mut message = String::new();
    if !status.is_success() {
        let body = read_until(&mut response, |body| body.len() >= MESSAGE_BYTES_MAX).await;
        message =
            excerpt(&String::from_utf8_lossy(&body.unwrap_or_default()).replace(token, "***"));
    }
    // A used-up quota says nothing about other tokens, or about this one's replacement.
    let limited = (!response.headers().contains_key(RETRY_AFTER)).then_some(token);
    let until = match rate_limit::requested_pause(status, response.headers(), &message, id::now()) {
        Some(seconds) => Some(rate_limit::pause(jobs, repository, traffic, limited, seconds).await),
        None => None,
    };
    match until {
        _ if status.is_success() => Ok(response),
        Some(until) => Err(RequestError::Paused { until }),
        None => Err(RequestError::Refused { status, message }),
    }
}

/// Reads a body until it ends or `is_enough`.
pub(super) async fn read_until(
    response: &mut Response,
    is_enough: impl Fn(&[u8]) -> bool,
) -> reqwest::Result<Vec<u8>> {
    let mut body = Vec::new();
    while !is_enough(&body)
        && let Some(chunk) = response.chunk().await?
    {
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// Returns the start of a forge's text as one printable line.
pub(super) fn excerpt(text: &str) -> String {
    let start = String::from_iter(text.trim().chars().take(EXCERPT_CHARACTERS_MAX));
    start.replace(char::is_control, " ")
}

fn client() -> reqwest::Result<Client> {
    // A redirect would turn a POST into a GET, which succeeds and posts nothing.
    mvm_http::build_client(|| {
        Client::builder()
            .timeout(TIMEOUT)
            .redirect(Policy::none())
            .user_agent(USER_AGENT)
    })
}
