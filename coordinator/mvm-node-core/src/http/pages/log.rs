//! The log on a job's page: numbered lines with their times.
//!
//! Numbers and times are attributes that the style sheet shows, so browsers neither copy nor search
//! them.

use std::ops::Range;

use maud::{Html, html};
use mvm_queue_core::{Attempt, JobId};

use super::{
    terminal::{Received, Terminal},
    text,
};

/// A log may have a million lines, and each takes two elements.
const LINES_SHOWN: usize = 10_000;
/// A browser lays out only the blocks that are on the screen.
const BLOCK_LINES: usize = 250;

/// Changes when an attempt's log grows.
pub(super) fn version(attempt: &Attempt) -> String {
    format!("{}-{}", attempt.token, attempt.log_next)
}

/// Shows the log from about the line `from`, or else its end.
pub(super) fn section(
    job: &JobId,
    attempt: Option<&Attempt>,
    output: &Terminal,
    from: Option<usize>,
) -> Html {
    let Some(attempt) = attempt else {
        return html! { section #output data-live {} };
    };
    let total = output.lines().count();
    let shown = window(total, from);
    let numbered = (1_usize..).zip(output.lines());
    let lines = Vec::from_iter(numbered.skip(shown.start).take(shown.len()));
    let pager = pager(attempt, &shown, total);
    let start_ms = attempt.claimed_at_ms.0;
    let last_time = lines
        .last()
        .map(|(_, line)| elapsed(start_ms, line.received()));
    let gutter = shown.end.to_string().len() + last_time.unwrap_or_default().chars().count();
    html! {
        section #output data-live data-version=(version(attempt))
            data-attempt=(attempt.token) data-from=(shown.start + 1) {
            div.row.heading {
                h2 { "Log" @if attempt.token.0 > 1 { " of attempt " (attempt.token) } }
                small { "Times count from " (text::date(start_ms)) }
                a #plain .end href={ (text::job_href(job)) "/log?attempt=" (attempt.token) } {
                    "Plain text"
                }
            }
            div { (omissions(job, attempt, output)) (pager) }
            div #lines data-list style={ "--gutter:" (gutter) "ch" } {
                @for block in lines.chunks(BLOCK_LINES) {
                    div id={ "B" (block[0].0) } {
                        @for (number, line) in block {
                            @let time = elapsed(start_ms, line.received());
                            div id={ "L" (number) } {
                                a href={ "#L" (number) } data-n=(number) data-t=(time) {}
                                (line)
                            }
                        }
                    }
                }
            }
            (pager)
        }
    }
}

/// Returns the indexes of the lines to show. They begin at a block, so blocks keep their lines.
fn window(total: usize, from: Option<usize>) -> Range<usize> {
    let last = total.saturating_sub(LINES_SHOWN).div_ceil(BLOCK_LINES);
    let asked = from.map_or(last, |line| line.saturating_sub(1) / BLOCK_LINES);
    let start = asked.min(last) * BLOCK_LINES;
    start..total.min(start + LINES_SHOWN)
}

fn pager(attempt: &Attempt, shown: &Range<usize>, total: usize) -> Html {
    let last = format!("?attempt={}", attempt.token);
    let from = |index: usize| format!("{last}&from={}", index + 1);
    html! {
        @if shown.len() < total {
            p.row.note {
                span { "Lines " (shown.start + 1) " to " (shown.end) " of " (total) }
                @if shown.start > 0 {
                    a href=(from(0)) { "First" }
                    a rel="prev" href=(from(shown.start.saturating_sub(LINES_SHOWN))) { "Earlier" }
                }
                @if shown.end < total {
                    a rel="next" href=(from(shown.end)) { "Later" }
                    a href=(last) { "Last" }
                }
            }
        }
    }
}

/// Two nodes may have taken the times, and their clocks may disagree.
fn elapsed(start_ms: i64, received: Received) -> String {
    let seconds = received.at_ms.saturating_sub(start_ms).max(0) / 1_000;
    let bound = if received.is_late { "≤" } else { "" };
    match (seconds / 3_600, seconds / 60 % 60, seconds % 60) {
        (0, minutes, seconds) => format!("{bound}{minutes}:{seconds:02}"),
        (hours, minutes, seconds) => format!("{bound}{hours}:{minutes:02}:{seconds:02}"),
    }
}

/// A worker that shortens the log writes the path of the longer output into it.
fn omissions(job: &JobId, attempt: &Attempt, output: &Terminal) -> Html {
    html! {
        @for stream in ["stdout", "stderr"] {
            @let path = format!("/api/v1/jobs/{job}/attempts/{}/{stream}", attempt.token);
            @if output.text().contains(&path) {
                p.note { "The output is shortened. " a href=(path) { "Download " (stream) } }
            }
        }
        @if attempt.log_dropped_bytes > 0 {
            p.note { (text::size(attempt.log_dropped_bytes)) " of output exceeded the log's limit." }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_has_the_requested_line_or_the_last() {
        for (total, from, expected) in [
            (0, None, 0..0),
            (10_000, Some(9_000), 0..10_000),
            (10_001, None, 250..10_001),
            (50_000, Some(0), 0..10_000),
            (50_000, Some(250), 0..10_000),
            (50_000, Some(251), 250..10_250),
            (50_000, Some(usize::MAX), 40_000..50_000),
        ] {
            assert_eq!(window(total, from), expected, "{total} {from:?}");
        }
    }

    #[test]
    fn times_count_from_the_start() {
        let times = [(0, false), (70_999, false), (3_667_000, true)];
        let shown = times.map(|(at_ms, is_late)| elapsed(5_000, Received { at_ms, is_late }));
        assert_eq!(shown, ["0:00", "1:05", "≤1:01:02"]);
    }
}
