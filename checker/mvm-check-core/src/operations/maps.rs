//! Reads a history whose entries are objects of JSON or maps of EDN, one after another or inside one pair of brackets.
//! Old histories of Knossos have vectors instead: `[process type f value error]`.
//!
//! Line ends mean nothing here. An entry is parsed straight from the window, and again if it reaches the window's end.

use std::borrow::Cow;

use super::{
    CutOff, Kind, ReadError, Value, atom,
    clock::Time,
    entries::{Entries, Entry, Field},
    scanner::{Scanner, Syntax, is_tag},
    window::Window,
};

/// The place of the reader in the structure of the file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Start,
    /// After an entry of a file without brackets.
    Bare,
    /// Inside the brackets, which `end` closes.
    Inside {
        end: u8,
        is_first: bool,
    },
    Closed,
}

/// One step through the file.
enum Step {
    Entry,
    /// A bracket of the file, or a tag before its first value.
    Punctuation,
    End,
}

/// Reads all entries.
pub(super) fn read(
    window: &mut Window<'_>,
    syntax: Syntax,
    entries: &mut Entries,
) -> Result<Option<CutOff>, ReadError> {
    let (mut state, mut is_one_per_line) = (State::Start, true);
    loop {
        let mut scanner = Scanner::new(window.rest(), syntax);
        let (mut next, mut entry) = (state, Entry::EMPTY);
        let step = step(&mut scanner, &mut next);
        let start = scanner;
        let step = step.and_then(|step| match step {
            Step::Entry => fields(&mut scanner, &mut entry).map(|()| Step::Entry),
            step => Ok(step),
        });
        let is_at_end = scanner.rest().is_empty();
        if is_at_end && !window.is_last() {
            window.grow()?;
            continue;
        }
        let line = window.line() + start.lines();
        match step {
            Ok(Step::Entry) => entries.push(entry, line)?,
            Ok(Step::Punctuation) => {}
            Ok(Step::End) => return Ok(None),
            Err(reason) => {
                // The last line is the last one with content.
                let line = match start.rest().is_empty() {
                    true => window.line(),
                    false => line,
                };
                window.consume(start.place(), start.lines());
                let is_cut_off = match (syntax, state) {
                    (Syntax::Json, State::Bare) if is_one_per_line => window.line_end()?.is_none(),
                    _ => is_at_end && !has_later_entry(window.rest()),
                };
                return match is_cut_off && !entries.is_empty() {
                    true => Ok(Some(CutOff { line })),
                    false => Err(ReadError::at(line, reason)),
                };
            }
        }
        is_one_per_line &= scanner.lines() == start.lines();
        state = next;
        window.consume(scanner.place(), scanner.lines());
    }
}

/// Passes a bracket of the file, or everything before the next entry.
fn step(scanner: &mut Scanner<'_>, state: &mut State) -> Result<Step, String> {
    let (next, step) = match (*state, scanner.peek_value()?) {
        (State::Inside { end, is_first }, _) => match scanner.has_item(end, is_first)? {
            true => {
                let is_first = false;
                (State::Inside { end, is_first }, Step::Entry)
            }
            false => (State::Closed, Step::Punctuation),
        },
        (_, None) => (State::Closed, Step::End),
        (State::Start, Some(open @ (b'[' | b'('))) if !is_vector(scanner.rest()) => {
            scanner.advance(1);
            let (end, is_first) = (if open == b'[' { b']' } else { b')' }, true);
            (State::Inside { end, is_first }, Step::Punctuation)
        }
        (State::Start, Some(b'#' | b'^')) if decoration(scanner)? => {
            (State::Start, Step::Punctuation)
        }
        (State::Start | State::Bare, Some(_)) => (State::Bare, Step::Entry),
        (State::Closed, Some(_)) => return Err(scanner.expected("the end of the history")),
    };
    if let Step::Entry = step {
        scanner.peek();
    }
    *state = next;
    Ok(step)
}

/// Passes the tag of a record, or metadata, if one is next.
fn decoration(scanner: &mut Scanner<'_>) -> Result<bool, String> {
    match (scanner.peek_value()?, scanner.syntax) {
        (Some(b'#'), Syntax::Edn) => match scanner.word() {
            word if is_tag(word) => Ok(true),
            word => Err(format!("expected a map, found {}", atom::excerpt(word))),
        },
        (Some(b'^'), Syntax::Edn) => {
            scanner.advance(1);
            scanner.skip().map(|()| true)
        }
        _ => Ok(false),
    }
}

/// Parses the fields that are needed, and skips the others.
fn fields<'a>(scanner: &mut Scanner<'a>, entry: &mut Entry<'a>) -> Result<(), String> {
    while decoration(scanner)? {}
    if scanner.syntax == Syntax::Edn && scanner.eat(b'[') {
        return vector(scanner, entry);
    }
    if !scanner.eat(b'{') {
        return Err(scanner.expected("\"{\""));
    }
    let (mut is_first, mut follows_value) = (true, false);
    while scanner.has_item(b'}', is_first)? {
        is_first = false;
        let Some(name) = scanner.name()? else {
            stray_word(scanner, entry, follows_value)?;
            continue;
        };
        scanner.colon()?;
        follows_value = *name == *b"value";
        match &*name {
            b"process" => entry.process = Field::scan(scanner)?,
            b"type" => entry.kind = Field::scan(scanner)?,
            b"f" => entry.function = Field::scan(scanner)?,
            b"node" => entry.node = Field::scan(scanner)?,
            b"key" => entry.key = scanner.value_or_skip()?,
            b"value" => entry.value = scanner.value_or_skip()?,
            b"index" => entry.index = natural(scanner)?,
            b"time" => entry.time = Time::scan(scanner)?,
            b"error" => entry.error = error(scanner)?.or(entry.error.take()),
            b"exception" => entry.error = entry.error.take().or(error(scanner)?),
            b"final?" | b"final" => {
                entry.is_final |= scanner.value_or_skip()? == Ok(Value::Bool(true));
            }
            b"seek-to-beginning?" | b"seek-to-beginning" => {
                entry.seeks_to_beginning |= scanner.value_or_skip()? == Ok(Value::Bool(true));
            }
            b"rebalance-log" => entry.rebalances = scanner.value_or_skip()?.ok().map(Box::new),
            _ => scanner.skip()?,
        }
    }
    Ok(())
}

/// Whether some bytes begin as `[3 :invoke` does.
pub(super) fn is_vector(bytes: &[u8]) -> bool {
    let mut scanner = Scanner::new(bytes, Syntax::Edn);
    let is_open = scanner.eat(b'[');
    let mut word = || scanner.peek().map(|_| scanner.word()).unwrap_or_default();
    is_open && !word().is_empty() && word().strip_prefix(b":").and_then(Kind::parse).is_some()
}

/// Parses the fields of a vector, after its opening bracket.
fn vector<'a>(scanner: &mut Scanner<'a>, entry: &mut Entry<'a>) -> Result<(), String> {
    entry.process = Field::scan(scanner)?;
    entry.kind = Field::scan(scanner)?;
    entry.function = Field::scan(scanner)?;
    entry.value = scanner.value_or_skip()?;
    while scanner.has_item(b']', false)? {
        entry.error = entry.error.take().or(error(scanner)?);
    }
    Ok(())
}

/// Passes a word in the place of a key. Clojure prints a keyword that contains blanks as several words.
fn stray_word(
    scanner: &mut Scanner<'_>,
    entry: &mut Entry<'_>,
    follows_value: bool,
) -> Result<(), String> {
    let reason = scanner.expected("the name of a field");
    if scanner.syntax == Syntax::Json {
        return Err(reason);
    }
    match scanner.word() {
        [] => return Err(reason),
        b"..." => entry.value = Err(atom::TRUNCATED.to_owned()),
        _ if follows_value => entry.value = Err(reason),
        _ => {}
    }
    Ok(())
}

/// Jepsen writes -1 for an index that is not known.
fn natural(scanner: &mut Scanner<'_>) -> Result<Option<u64>, String> {
    Ok(match scanner.value_or_skip()? {
        Ok(Value::Int(number)) => number.try_into().ok(),
        _ => None,
    })
}

/// Passes an error. Returns the content of a string or keyword, and any other value but nil as it
/// is written.
fn error<'a>(scanner: &mut Scanner<'a>) -> Result<Option<Cow<'a, [u8]>>, String> {
    if let Some(name) = scanner.name()? {
        return Ok(Some(name));
    }
    let rest = scanner.rest();
    let is_nil = matches!({ *scanner }.word(), b"nil" | b"null");
    scanner.skip()?;
    Ok((!is_nil).then(|| rest[..rest.len() - scanner.rest().len()].into()))
}

/// Whether a later line begins as an entry does. An entry that takes the rest of such a file lacks a bracket or a quote, and the
/// file is damaged rather than cut off.
fn has_later_entry(rest: &[u8]) -> bool {
    (rest.split(|byte| *byte == b'\n').skip(1))
        .any(|line| matches!(line, [b'{' | b'#', ..] | [b' ', b'{' | b'#', ..]) || is_vector(line))
}
