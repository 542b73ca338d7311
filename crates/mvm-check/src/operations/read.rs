//! Reads a history in any of the known forms, which its first bytes tell apart.

use std::io::{self, BufRead, Read as _};

use mvm_text::quoted;

use super::{
    Builder, Event, Function, History, HistoryLimits, Kind, PairError, Value,
    parse::{Syntax, parse},
    pieces::{PIECE_BYTES_MAX, Pieces},
};

/// Why a history cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The stream failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A line is no event.
    #[error("line {line}: {reason}")]
    Line {
        /// Which, from 1.
        line: usize,
        /// What is wrong with it.
        reason: String,
    },
    /// An event does not fit those before it, or is one too many.
    #[error("line {line}: {error}")]
    Pair {
        /// Which, from 1.
        line: usize,
        /// Why.
        error: PairError,
    },
    /// There is no event.
    #[error("it has no operations")]
    Empty,
}

/// The last line was not written to its end, and is left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CutOff {
    /// Which, from 1.
    pub line: usize,
}

#[derive(Clone, Copy)]
enum Form {
    Json,
    Edn,
    Log,
}

/// Reads a history: JSON lines, Jepsen's EDN, or the lines of its log. A last line that was cut off is left out and told.
pub fn read(
    mut input: impl BufRead,
    limits: HistoryLimits,
) -> Result<(History, Option<CutOff>), ReadError> {
    // A byte order mark and the first word.
    let mut head = Vec::new();
    input.by_ref().take(512).read_to_end(&mut head)?;
    let skip = if head.starts_with(b"\xef\xbb\xbf") {
        3
    } else {
        0
    };
    let form = form(&head[skip..]);
    let mut pieces = Pieces::new(io::Cursor::new(head.split_off(skip)).chain(input));
    let (mut builder, mut piece, mut cut_off) = (Builder::new(limits), Vec::new(), None);
    let (mut events, mut seen) = (0, 0);
    while let Some(place) = match form {
        Form::Edn => pieces.map(&mut piece)?,
        Form::Json | Form::Log => pieces.line(&mut piece)?,
    } {
        let line = place.line;
        let wrong = |reason: String| ReadError::Line { line, reason };
        if place.too_long {
            return Err(wrong(format!("it is longer than {PIECE_BYTES_MAX} bytes")));
        }
        let parsed = match std::str::from_utf8(&piece) {
            Ok(text) if text.trim().is_empty() => continue,
            Ok(text) => match form {
                Form::Json => parse(text, Syntax::Json).and_then(|value| event(&value, seen)),
                Form::Edn => parse(text, Syntax::Edn).and_then(|value| event(&value, seen)),
                Form::Log => log_line(text, seen),
            },
            Err(_) => Err("it is not UTF-8".to_owned()),
        };
        seen += 1;
        match parsed {
            // Of 12, a 1 may be left, which is a value, too. Other forms have brackets around each event.
            Ok(_) if !place.whole && matches!(form, Form::Log) && events > 0 => {
                cut_off = Some(CutOff { line });
            }
            Ok(Some(event)) => {
                builder
                    .push(event)
                    .map_err(|error| ReadError::Pair { line, error })?;
                events += 1;
            }
            Ok(None) => {}
            // Only the last piece has no end.
            Err(_) if !place.whole && events > 0 => cut_off = Some(CutOff { line }),
            Err(reason) => return Err(wrong(reason)),
        }
    }
    match events {
        0 => Err(ReadError::Empty),
        _ => Ok((builder.finish(), cut_off)),
    }
}

fn form(head: &[u8]) -> Form {
    let mut bytes = head.iter().filter(|byte| !byte.is_ascii_whitespace());
    match bytes.next() {
        Some(b'{') => match bytes.next() {
            Some(b'"' | b'}') => Form::Json,
            _ => Form::Edn,
        },
        Some(b'[' | b'#' | b';' | b'(') => Form::Edn,
        _ => Form::Log,
    }
}

/// Nothing if it is no client's event.
fn event(map: &Value, place: u64) -> Result<Option<Event>, String> {
    let Value::Map(fields) = map else {
        return Err("it is not a map".to_owned());
    };
    let mut found: [Option<&Value>; 9] = [None; 9];
    const NAMES: [&str; 9] = [
        "process", "type", "f", "value", "index", "time", "key", "node", "error",
    ];
    for (name, value) in fields {
        let name = name.as_text().unwrap_or_default();
        if let Some(field) = NAMES.iter().position(|known| *known == name) {
            found[field] = Some(value);
        }
    }
    let [
        process,
        kind,
        function,
        value,
        index,
        time,
        key,
        node,
        error,
    ] = found;
    let process = process.ok_or("it has no process")?;
    if process.as_text() == Some("nemesis") {
        return Ok(None);
    }
    let number = |value: Option<&Value>| value.and_then(Value::as_int)?.try_into().ok();
    let word = |value: Option<&Value>| {
        value
            .and_then(Value::as_text)
            .unwrap_or_default()
            .to_owned()
    };
    Ok(Some(Event {
        index: number(index).unwrap_or(place),
        time: number(time).unwrap_or(0),
        process: number(Some(process))
            .ok_or_else(|| format!("process {process} is not a number"))?,
        kind: kind_of(&word(kind))?,
        function: function_of(&word(function))?,
        key: key.cloned(),
        value: value.cloned().unwrap_or_default(),
        node: node.and_then(Value::as_text).map(Into::into),
        error: error.filter(|error| **error != Value::Nil).cloned(),
    }))
}

fn kind_of(word: &str) -> Result<Kind, String> {
    Kind::parse(word)
        .ok_or_else(|| format!("type {} is not invoke, ok, fail or info", quoted(word)))
}

fn function_of(word: &str) -> Result<Function, String> {
    Function::parse(word).ok_or_else(|| format!("no model knows the operation {}", quoted(word)))
}

/// A line as `INFO  jepsen.util - 0 :invoke :read nil`, with tabs after the process; lines of another kind say nothing.
fn log_line(line: &str, place: u64) -> Result<Option<Event>, String> {
    let line = line.trim_end_matches(['\r', '\n']);
    let said = line.split_once(" - ").map_or(line, |(_, said)| said);
    let fields: Vec<&str> = said.split('\t').map(str::trim).collect();
    let logged = line.len() != said.len();
    let [process, kind, function, value, rest @ ..] = fields.as_slice() else {
        return match logged && fields.len() == 1 {
            true => Ok(None),
            false => Err("it is neither JSON, EDN nor a line of Jepsen's log".to_owned()),
        };
    };
    if *process == ":nemesis" {
        return Ok(None);
    }
    let value = parse(value, Syntax::Edn)?;
    // Instead of a value, an unknown outcome has its reason.
    let reason = match &value {
        Value::Text(_) if *kind != ":invoke" && *kind != ":ok" => Some(value.clone()),
        _ => rest.first().map(|error| Value::text(*error)),
    };
    Ok(Some(Event {
        index: place,
        time: 0,
        process: process
            .parse()
            .map_err(|_| format!("process {} is not a number", quoted(process)))?,
        kind: kind_of(kind.trim_start_matches(':'))?,
        function: function_of(function.trim_start_matches(':'))?,
        key: None,
        value,
        node: None,
        error: reason,
    }))
}
