//! Sends the HTTP requests of guests. [`crate::execution`] handles interrupted ones.

use async_recursion::async_recursion as boxed;
use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use mvm_http::{build_client, with_causes};
use reqwest::{
    Client, Method, Response, Url,
    header::{HeaderMap, HeaderName, HeaderValue},
    redirect::Policy,
};

use crate::abi::{HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpTransportError};

/// The same limit as in ureq, whose error kinds guests use.
const REDIRECTS_MAX: usize = 5;
/// Caps the response size that a guest may request. The vendor's library requests this size.
const BODY_BYTES_MAX: u64 = 10_000_000;
/// Caps the timeout that a guest may request.
const TIMEOUT_MAX: Duration = Duration::from_secs(3_600);
const USER_AGENT: &str = concat!("mvm-ci/", env!("CARGO_PKG_VERSION"));

/// Sends requests.
#[derive(Clone, Debug)]
pub struct Http {
    client: Client,
}

impl Http {
    /// Prepares to send requests.
    pub fn new() -> Result<Self, reqwest::Error> {
        let client = build_client(|| {
            Client::builder()
                .redirect(Policy::limited(REDIRECTS_MAX))
                .user_agent(USER_AGENT)
        })?;
        Ok(Self { client })
    }

    /// Sends a request and reads the response.
    #[boxed]
    pub async fn send(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        let fails = |kind, message: String| {
            Err(HttpError::Transport(HttpTransportError {
                kind,
                message: Some(message),
                url: Some(request.url.clone()),
            }))
        };
        let url = match Url::parse(&request.url) {
            Ok(url) => url,
            Err(error) => return fails(HttpErrorKind::InvalidUrl, error.to_string()),
        };
        if !["http", "https"].contains(&url.scheme()) {
            return fails(
                HttpErrorKind::UnknownScheme,
                format!("{:?} is neither http nor https", url.scheme()),
            );
        }
        let Ok(method) = Method::from_bytes(request.method.as_bytes()) else {
            return fails(
                HttpErrorKind::Io,
                format!("{:?} is not a method", request.method),
            );
        };
        let headers = match headers(&request.headers) {
            Ok(headers) => headers,
            Err(name) => {
                return fails(
                    HttpErrorKind::BadHeader,
                    format!("the header {name:?} cannot be sent"),
                );
            }
        };
        let body = match STANDARD.decode(&request.body) {
            Ok(body) => body,
            Err(error) => {
                return fails(
                    HttpErrorKind::Io,
                    format!("the body is not valid base64: {error}"),
                );
            }
        };
        let mut sending = self.client.request(method, url).headers(headers);
        // A request without a body gets no `Content-Length: 0`.
        if !body.is_empty() {
            sending = sending.body(body);
        }
        let limit = request.config.response_body_limit.min(BODY_BYTES_MAX);
        let asking = async {
            let response = sending.send().await?;
            take(response, limit).await
        };
        let timeout = request.config.timeout.min(TIMEOUT_MAX);
        let response = match tokio::time::timeout(timeout, asking).await {
            Ok(Ok(response)) => response,
            // The URL may contain a secret, so it is reported separately from the message.
            Ok(Err(error)) => return fails(kind_of(&error), with_causes(&error.without_url())),
            Err(_elapsed) => {
                return fails(HttpErrorKind::Io, format!("timed out after {timeout:?}"));
            }
        };
        if response.status_code >= 400 {
            return Err(HttpError::Status(response.status_code, response));
        }
        Ok(response)
    }
}

fn headers(given: &[(String, String)]) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (name, value) in given {
        let parsed = HeaderName::from_bytes(name.as_bytes())
            .ok()
            .zip(HeaderValue::from_bytes(value.as_bytes()).ok());
        let (key, value) = parsed.ok_or_else(|| name.clone())?;
        headers.append(key, value);
    }
    Ok(headers)
}

/// Reads a response, with at most `limit` bytes of its body.
async fn take(mut response: Response, limit: u64) -> Result<HttpResponse, reqwest::Error> {
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let mut body = Vec::new();
    while body.len() < limit
        && let Some(chunk) = response.chunk().await?
    {
        let room = limit - body.len();
        body.extend_from_slice(&chunk[..chunk.len().min(room)]);
    }
    let header = |(name, value): (&HeaderName, &HeaderValue)| {
        let value = String::from_utf8_lossy(value.as_bytes()).into_owned();
        (name.as_str().to_owned(), value)
    };
    Ok(HttpResponse {
        status_code: response.status().as_u16(),
        url: response.url().to_string(),
        headers: response.headers().iter().map(header).collect(),
        body: STANDARD.encode(body),
    })
}

fn kind_of(error: &reqwest::Error) -> HttpErrorKind {
    if error.is_redirect() {
        return HttpErrorKind::TooManyRedirects;
    }
    if error.is_builder() {
        return HttpErrorKind::InvalidUrl;
    }
    let text = with_causes(error);
    if text.contains("dns error") {
        HttpErrorKind::Dns
    } else if error.is_connect() {
        HttpErrorKind::ConnectionFailed
    } else if text.contains("invalid HTTP status-code") {
        HttpErrorKind::BadStatus
    } else if text.contains("invalid HTTP header") {
        HttpErrorKind::BadHeader
    } else {
        HttpErrorKind::Io
    }
}

#[cfg(test)]
mod tests {
    use super::headers;

    #[test]
    fn a_header_may_have_any_text_of_one_line() {
        let with = |value: &str| headers(&[("x-name".to_owned(), value.to_owned())]);
        assert_eq!(with("Zoë").unwrap()["x-name"].as_bytes(), "Zoë".as_bytes());
        assert_eq!(with("a\nb").unwrap_err(), "x-name");
    }
}
