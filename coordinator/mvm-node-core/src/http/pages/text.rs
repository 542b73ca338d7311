//! Times, sizes, links and long strings, as pages show them.

use std::time::Duration;

use maud::{Html, html};
use mvm_queue_core::{Attempt, JobId, UnixMillis};
use url::form_urlencoded;

use crate::id;

pub(super) fn cut(text: &str, chars_max: usize) -> String {
    let mut shown: String = text.chars().take(chars_max).collect();
    if shown.len() < text.len() {
        shown.push('…');
    }
    shown
}

pub(super) fn time(millis: i64) -> String {
    match jiff::Timestamp::from_millisecond(millis) {
        Ok(time) => format!("{time:.3}"),
        Err(_) => format!("{millis} ms"),
    }
}

pub(super) fn date(millis: i64) -> String {
    jiff::Timestamp::from_millisecond(millis).map_or_else(
        |_| time(millis),
        |time| time.strftime("%F %T UTC").to_string(),
    )
}

pub(super) fn ago(at: UnixMillis) -> Html {
    html! { span title=(date(at.0)) { (age(id::now().0.saturating_sub(at.0))) } }
}

/// The clocks of two nodes may disagree, so an age may be negative.
fn age(millis: i64) -> String {
    match millis / 1_000 {
        ..60 => "just now".into(),
        seconds @ 60..7_200 => format!("{} min ago", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h ago", seconds / 3_600),
        seconds => format!("{} d ago", seconds / 86_400),
    }
}

/// The time that an attempt has taken so far, with its preparation.
pub(super) fn run_time(attempt: &Attempt) -> String {
    between(
        attempt.claimed_at_ms,
        attempt.ended_at_ms.unwrap_or_else(id::now),
    )
}

pub(super) fn between(start: UnixMillis, end: UnixMillis) -> String {
    let millis = end.0.saturating_sub(start.0);
    duration(Duration::from_millis(millis.try_into().unwrap_or(0)))
}

pub(super) fn duration(duration: Duration) -> String {
    format!("{:.0}", mvm_text::duration::show(duration))
}

pub(super) fn size(bytes: u64) -> String {
    match bytes {
        ..1_024 => format!("{bytes} B"),
        1_024..1_048_576 => format!("{:.1} KiB", bytes as f64 / 1_024.0),
        _ => format!("{:.1} MiB", bytes as f64 / 1_048_576.0),
    }
}

pub(super) fn words<'a>(words: impl IntoIterator<Item = &'a String>) -> String {
    Vec::from_iter(words.into_iter().map(String::as_str)).join(", ")
}

pub(super) fn job_href(job: &JobId) -> String {
    format!("/jobs/{job}")
}

/// A link with a query, without the parameters that are empty.
pub(super) fn href<'a>(
    path: &str,
    parameters: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> String {
    let given = parameters
        .into_iter()
        .filter(|(_, value)| !value.is_empty());
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(given)
        .finish();
    format!("{path}?{query}")
}

/// A parameter of a query; empty if it is missing. Others are ignored, because mail and chat programs add their own to links.
pub(super) fn parameter(query: Option<&str>, name: &str) -> String {
    let mut pairs = form_urlencoded::parse(query.unwrap_or_default().as_bytes());
    pairs
        .find(|(key, _)| key == name)
        .unwrap_or_default()
        .1
        .trim()
        .to_owned()
}

#[cfg(test)]
mod tests {
    #[test]
    fn ages_are_rounded_down() {
        let ages = [-5_000, 59_999, 119_999, 7_200_000, 172_800_000].map(super::age);
        assert_eq!(
            ages,
            ["just now", "just now", "1 min ago", "2 h ago", "2 d ago"]
        );
    }
}
