//! Splits a stream into messages of bounded size.
//!
//! A message has the form `{"kind": {"field": value, ...}}`. A field's value that is too long, too
//! deep or not JSON, such as details with Python's `NaN`, becomes a string. So the other fields
//! survive it, in whichever order they come.

use serde_json::Value;

/// Leaves room for all fields of an assertion at their longest.
const MESSAGE_BYTES_MAX: usize = 64 * 1024;
/// A longer value is cut to half of this, so that it still fits with its quotes escaped.
const VALUE_BYTES_MAX: usize = 8 * 1024;
/// Files embed the values, and serde_json reads only 128 levels.
const DEPTH_MAX: usize = 32;
/// The number of open braces around a field.
const FIELD_DEPTH: usize = 2;

/// The unfinished message of a stream of JSON objects, each on one line or pretty-printed.
#[derive(Debug, Default)]
pub struct LineBuffer {
    message: Vec<u8>,
    /// The value of the current field, which is not yet in `message`.
    value: Option<Vec<u8>>,
    is_value_deep: bool,
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
    /// The last byte that was not white space.
    previous: u8,
    is_at_line_start: bool,
    is_multiline: bool,
}

impl LineBuffer {
    /// Takes the next bytes, and returns the messages that they complete. A malformed line is
    /// returned too, for the parser to refuse.
    pub fn push(&mut self, bytes: &[u8]) -> Vec<Vec<u8>> {
        let mut messages = Vec::new();
        for &byte in bytes {
            // Nested objects are indented, so this begins a message after an unfinished one.
            if self.is_at_line_start && byte == b'{' {
                messages.extend(self.finish());
            }
            if self.advance(byte) {
                messages.extend(self.finish());
            }
        }
        messages
    }

    /// Returns whether the stream is between two messages.
    pub fn is_empty(&self) -> bool {
        self.message.is_empty()
    }

    /// Returns the unfinished message at the end of the stream, and empties the buffer.
    pub fn finish(&mut self) -> Option<Vec<u8>> {
        let LineBuffer {
            mut message, value, ..
        } = std::mem::take(self);
        message.extend(value.unwrap_or_default());
        message.truncate(MESSAGE_BYTES_MAX);
        (!message.is_empty()).then_some(message)
    }

    /// Returns whether `byte` ends a message.
    fn advance(&mut self, byte: u8) -> bool {
        self.is_at_line_start = byte == b'\n';
        if byte == b'\n' {
            self.is_multiline |= b"{[,:".contains(&self.previous);
            return self.is_in_string || self.depth == 0 || !self.is_multiline;
        }
        if self.is_in_string {
            self.is_in_string = self.is_escaped || byte != b'"';
            self.is_escaped = !self.is_escaped && byte == b'\\';
            self.keep(byte);
            return false;
        }
        let is_blank = byte.is_ascii_whitespace() || byte == 0;
        if is_blank && (self.depth > 0 || self.message.is_empty()) {
            return false;
        }
        if self.depth == FIELD_DEPTH && b",}".contains(&byte) {
            self.end_value();
        }
        self.previous = byte;
        self.keep(byte);
        match byte {
            b'"' => self.is_in_string = true,
            b':' if self.depth == FIELD_DEPTH && self.value.is_none() => {
                self.value = Some(Vec::new());
            }
            b'{' | b'[' => {
                self.depth += 1;
                self.is_value_deep |= self.depth > DEPTH_MAX;
            }
            b'}' | b']' => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
        byte == b'}' && self.depth == 0
    }

    fn keep(&mut self, byte: u8) {
        match &mut self.value {
            Some(value) if value.len() <= VALUE_BYTES_MAX => value.push(byte),
            None if self.message.len() < MESSAGE_BYTES_MAX => self.message.push(byte),
            Some(_) | None => {}
        }
    }

    fn end_value(&mut self) {
        let is_deep = std::mem::take(&mut self.is_value_deep);
        let Some(value) = self.value.take() else {
            return;
        };
        let mut text = String::from_utf8_lossy(&value).into_owned();
        let is_unfit = is_deep || text.len() > VALUE_BYTES_MAX || text.parse::<Value>().is_err();
        // A string is a true condition. That suits `NaN` and `[NaN]`, but not a script's `False`.
        let is_true =
            text.starts_with(['"', '[', '{']) || text.parse().is_ok_and(|it: f64| it != 0.0);
        if is_unfit && (is_true || !self.message.ends_with(b"\"condition\":")) {
            let excerpt = shortened(text.trim_matches('"'), VALUE_BYTES_MAX / 2);
            text = Value::String(excerpt.replace(char::is_control, " ")).to_string();
        }
        self.message.extend(text.as_bytes());
        self.message.truncate(MESSAGE_BYTES_MAX);
    }
}

/// Cuts `text` to `bytes_max`, including the dots that mark a cut.
pub(crate) fn shortened(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    format!("{}...", &text[..text.floor_char_boundary(bytes_max - 3)])
}
