//! The pauses that forges ask for. They are replicated, so that every node observes them.

use std::{collections::BTreeMap, sync::Arc};

use jiff::fmt::rfc2822::DateTimeParser;
use mvm_queue_core::{UnixMillis, push_key as key};
use parking_lot::Mutex;
use reqwest::{StatusCode, header::HeaderMap};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Jobs;
use crate::{id, repository::Repository, store::Store};

const RECORDS: &str = "forge/pauses";
/// GitHub's advice for a refusal that names no time.
const DEFAULT_PAUSE_SECONDS: i64 = 60;
/// GitHub's longest window. A wrong header must not silence a forge for longer.
const PAUSE_SECONDS_MAX: i64 = 3_600;

/// A class of requests. Forges limit Git, reads and writes separately.
#[derive(Clone, Copy, Debug)]
pub(super) enum Traffic {
    Git,
    Read,
    Write,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
struct Pause {
    /// The requests that wait, from [`scope`].
    scope: String,
    until: UnixMillis,
}

/// This node's part of the rate limits.
#[derive(Debug, Default)]
pub(super) struct RateLimits {
    /// The pauses that this node was asked for. They hold even if they could not be replicated.
    pauses: Mutex<BTreeMap<String, Pause>>,
    writers: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

impl RateLimits {
    /// Returns the lock for posts to a forge. One at a time, so that a refusal stops the next.
    pub(super) fn writer(&self, repository: &Repository) -> Arc<tokio::sync::Mutex<()>> {
        Arc::clone(
            self.writers
                .lock()
                .entry(repository.forge_url.clone())
                .or_default(),
        )
    }
}

/// Returns the end of the current pause, if there is one.
pub(super) async fn paused_until<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    traffic: Traffic,
    token: &str,
) -> Result<Option<UnixMillis>, String> {
    let scopes = [None, Some(token)].map(|token| scope(repository, traffic, token));
    let records = jobs.world().records(RECORDS).await?;
    let own = jobs.forges.limits.pauses.lock().clone();
    Ok(records
        .values()
        .filter_map(|text| serde_json::from_str::<Pause>(text).ok())
        .chain(own.into_values())
        .filter(|pause| scopes.contains(&pause.scope) && pause.until > id::now())
        .map(|pause| pause.until)
        .max())
}

/// Begins a pause for one token, or else for the whole forge. Returns its end.
pub(super) async fn pause<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    traffic: Traffic,
    token: Option<&str>,
    seconds: i64,
) -> UnixMillis {
    tracing::warn!(repository = %repository.url, ?traffic, seconds, "pausing for the forge's rate limit");
    let until = UnixMillis(id::now().0 + seconds * 1_000);
    let pause = Pause {
        scope: scope(repository, traffic, token),
        until,
    };
    // Each sender has its own record, so that its pause does not replace another's longer one.
    let sender = key(&[
        &scope(repository, traffic, None),
        &repository.path,
        &jobs.node.to_string(),
    ]);
    let record = json!(pause).to_string();
    jobs.forges
        .limits
        .pauses
        .lock()
        .insert(sender.clone(), pause);
    if let Err(problem) = jobs.world().set_record(RECORDS, sender, Some(record)).await {
        tracing::debug!(problem, "could not tell the other nodes of a rate limit");
    }
    until
}

fn scope(repository: &Repository, traffic: Traffic, token: Option<&str>) -> String {
    let class = match traffic {
        Traffic::Git => "git",
        Traffic::Read => "read",
        Traffic::Write => "write",
    };
    key(&[
        class,
        &repository.forge_url,
        token.unwrap_or_default().trim(),
    ])
}

/// Returns the seconds that a response asks to wait. A success may use up the limit too.
pub(super) fn requested_pause(
    status: StatusCode,
    headers: &HeaderMap,
    message: &str,
    now: UnixMillis,
) -> Option<i64> {
    // GitHub counts a bad token against the anonymous limit. Waiting would only hide the cause.
    if status == StatusCode::UNAUTHORIZED {
        return None;
    }
    let text = |name: &str| headers.get(name)?.to_str().ok();
    let number = |name: &str| text(name)?.parse::<i64>().ok();
    let date = |name: &str| {
        Some(
            DateTimeParser::new()
                .parse_timestamp(text(name)?)
                .ok()?
                .as_second(),
        )
    };
    // The forge's clock may differ from ours.
    let now = date("date").unwrap_or(now.0 / 1_000);
    let retry = number("retry-after").or_else(|| Some(date("retry-after")? - now));
    let is_limited = status == StatusCode::TOO_MANY_REQUESTS
        || status == StatusCode::FORBIDDEN && message.to_lowercase().contains("rate limit");
    let reset = ["x-ratelimit", "ratelimit"].into_iter().find_map(|prefix| {
        let remaining = number(&format!("{prefix}-remaining"));
        let reset = number(&format!("{prefix}-reset"))?;
        remaining
            .map_or(is_limited, |left| left == 0)
            .then(|| reset.saturating_sub(now))
    });
    let seconds = retry.filter(|_| !status.is_success()).max(reset);
    let seconds = seconds.or(is_limited.then_some(DEFAULT_PAUSE_SECONDS))?;
    Some(seconds.clamp(1, PAUSE_SECONDS_MAX))
}

#[cfg(test)]
mod tests {
    use reqwest::header::HeaderName;

    use super::*;

    #[test]
    fn a_pause_is_read_from_the_headers_of_each_forge() {
        for (status, headers, message, expected) in [
            (403, "retry-after=7", "", Some(7)),
            (
                503,
                "retry-after=Thu, 01 Jan 1970 00:02:00 GMT",
                "",
                Some(20),
            ),
            (
                403,
                "x-ratelimit-remaining=0;x-ratelimit-reset=130",
                "",
                Some(30),
            ),
            (
                201,
                "x-ratelimit-remaining=0;x-ratelimit-reset=130",
                "",
                Some(30),
            ),
            (
                429,
                "ratelimit-reset=130;date=Thu, 01 Jan 1970 00:00:50 GMT",
                "",
                Some(80),
            ),
            (
                403,
                "x-ratelimit-remaining=9;x-ratelimit-reset=130",
                "a rate limit",
                Some(60),
            ),
            (
                403,
                "x-ratelimit-remaining=9;x-ratelimit-reset=130",
                "no access",
                None,
            ),
            (429, "retry-after=soon", "", Some(60)),
            (429, "retry-after=-1", "", Some(1)),
            (429, "retry-after=9223372036854775807", "", Some(3_600)),
            (
                401,
                "x-ratelimit-remaining=0;x-ratelimit-reset=130",
                "",
                None,
            ),
            (502, "", "", None),
        ] {
            let pairs = headers.split(';').filter_map(|pair| pair.split_once('='));
            let map =
                pairs.map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap()));
            let status = StatusCode::from_u16(status).unwrap();
            let pause = requested_pause(status, &map.collect(), message, UnixMillis(100_000));
            assert_eq!(pause, expected, "{status} {headers}");
        }
    }
}
