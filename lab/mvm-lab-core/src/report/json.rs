//! Events as JSON lines, as in the run folder, and with its path.

use std::io::Write;

use serde::Serialize;

use crate::event::{Listener, TimedEvent};

/// Writes each event to `output` as a line of JSON. The first event has the format version.
pub fn json_lines(output: impl Write + Send + 'static) -> Listener {
    lines(None, output)
}

/// As [`json_lines`], with a key `test` in each line, for runs that share an output.
pub fn json_lines_of(test: &str, output: impl Write + Send + 'static) -> Listener {
    lines(Some(test.to_owned()), output)
}

#[derive(Serialize)]
struct Line<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    test: Option<&'a str>,
    #[serde(flatten)]
    event: &'a TimedEvent,
    #[serde(skip_serializing_if = "Option::is_none")]
    folder: Option<&'a str>,
}

fn lines(test: Option<String>, mut output: impl Write + Send + 'static) -> Listener {
    let mut folder = None;
    Box::new(move |event| {
        folder = event.details.folder.clone().or(folder.take());
        let (test, folder) = (test.as_deref(), folder.as_deref());
        let line = Line {
            test,
            event,
            folder,
        };
        let mut line = serde_json::to_vec(&line).expect("events serialize");
        line.push(b'\n');
        // A write error, such as a broken pipe, must not end the run.
        let _ = output.write_all(&line).and_then(|()| output.flush());
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_manual_lists_all_events() {
        let (_, source) = include_str!("../event.rs")
            .split_once("pub enum Event {")
            .unwrap();
        let variants = source.lines().take_while(|line| *line != "}");
        let variants = variants.filter_map(|line| line.trim().strip_suffix(" {"));
        let mut events = Vec::from_iter(variants.chain(["HuntEnded"]).map(str::to_lowercase));
        let (_, table) = include_str!("../../../../docs/events.md")
            .split_once("## Events")
            .unwrap();
        let cells = table.lines().filter_map(|row| row.split('|').nth(1));
        let names = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
        let mut listed = Vec::from_iter(names.map(|name| name.replace('_', "")));
        events.sort();
        listed.sort();
        assert_eq!(listed, events);
    }
}
