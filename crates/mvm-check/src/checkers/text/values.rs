//! Values and numbers in sentences.

use std::fmt::{self, Write as _};

use mvm_text::quoted;

use crate::operations::Value;

/// A number with commas between its thousands.
pub(in crate::checkers) fn grouped(number: usize) -> String {
    match number {
        0..1000 => number.to_string(),
        _ => format!("{},{:03}", grouped(number / 1000), number % 1000),
    }
}

/// As in `1 operation` and `1,312 operations`.
pub(in crate::checkers) fn operations(count: usize) -> String {
    match count {
        1 => "1 operation".to_owned(),
        _ => format!("{} operations", grouped(count)),
    }
}

/// So many characters of a value are shown at most.
const SHOWN: usize = 120;

/// A value as JSON, cut if it is long: texts in their middle, since appends show at the end.
pub(in crate::checkers) fn short(value: &Value) -> String {
    if let Value::Text(text) = value
        && text.len() > 2 * SHOWN
    {
        let begin: String = text.chars().take(SHOWN / 2).collect();
        let mut end: Vec<char> = text.chars().rev().take(SHOWN / 2).collect();
        end.reverse();
        let end: String = end.into_iter().collect();
        return format!(
            "{} ... {} ({} bytes)",
            quoted(&begin),
            quoted(&end),
            text.len()
        );
    }
    let mut shown = Shown(String::new());
    match write!(shown, "{value}") {
        Ok(()) => shown.0,
        Err(fmt::Error) => shown.0 + "...",
    }
}

/// Ends the writing of a long value early: a list may have a million elements.
struct Shown(String);

impl fmt::Write for Shown {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for character in text.chars() {
            if self.0.len() >= 2 * SHOWN {
                return Err(fmt::Error);
            }
            self.0.push(character);
        }
        Ok(())
    }
}
