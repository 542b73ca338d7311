//! A value in a history, as JSON and EDN have them.

use std::fmt::{self, Write as _};

/// A value of an operation. Keywords of EDN are texts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum Value {
    /// Nothing; `null` or `nil`.
    #[default]
    Nil,
    /// True or false.
    Bool(bool),
    /// A whole number.
    Int(i64),
    /// Any other number, by its bits, so that values can be compared.
    Real(u64),
    /// A text.
    Text(Box<str>),
    /// Several values in order.
    List(Box<[Value]>),
    /// Pairs in the order in which they were written.
    Map(Box<[(Value, Value)]>),
}

impl Value {
    /// A text.
    pub fn text(text: impl Into<Box<str>>) -> Value {
        Value::Text(text.into())
    }

    /// A list.
    pub fn list(items: impl IntoIterator<Item = Value>) -> Value {
        Value::List(items.into_iter().collect())
    }

    /// A number with a fraction. Some programs write 7 as `7.0`, and mean the same.
    pub fn real(number: f64) -> Value {
        /// Up to here, each whole number is a float of its own.
        const WHOLE_MAX: f64 = 9_007_199_254_740_992.0;
        match number.fract() == 0.0 && number.abs() < WHOLE_MAX {
            true => Value::Int(number as i64),
            false => Value::Real(number.to_bits()),
        }
    }

    /// The number, if it is a whole one.
    pub const fn as_int(&self) -> Option<i64> {
        match self {
            Value::Int(number) => Some(*number),
            _ => None,
        }
    }

    /// The text, if it is one.
    pub fn as_text(&self) -> Option<&str> {
        match self {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The items, if it is a list.
    pub fn as_list(&self) -> Option<&[Value]> {
        match self {
            Value::List(items) => Some(items),
            _ => None,
        }
    }

    /// What a map has under a name.
    pub fn get(&self, name: &str) -> Option<&Value> {
        match self {
            Value::Map(pairs) => pairs
                .iter()
                .find(|(key, _)| key.as_text() == Some(name))
                .map(|(_, value)| value),
            _ => None,
        }
    }

    /// How many bytes it takes beside its own place.
    pub fn heap_bytes(&self) -> usize {
        match self {
            Value::Nil | Value::Bool(_) | Value::Int(_) | Value::Real(_) => 0,
            Value::Text(text) => text.len(),
            Value::List(items) => items
                .iter()
                .map(|item| size_of::<Value>() + item.heap_bytes())
                .sum(),
            Value::Map(pairs) => pairs
                .iter()
                .map(|(key, value)| 2 * size_of::<Value>() + key.heap_bytes() + value.heap_bytes())
                .sum(),
        }
    }
}

/// Writes a text as JSON does.
fn quoted(formatter: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    formatter.write_char('"')?;
    for character in text.chars() {
        match character {
            '"' => formatter.write_str("\\\"")?,
            '\\' => formatter.write_str("\\\\")?,
            '\n' => formatter.write_str("\\n")?,
            character if character.is_control() => {
                write!(formatter, "\\u{:04x}", u32::from(character))?;
            }
            character => formatter.write_char(character)?,
        }
    }
    formatter.write_char('"')
}

/// Writes JSON. A key that is no text becomes one.
impl fmt::Display for Value {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Nil => formatter.write_str("null"),
            Value::Bool(value) => write!(formatter, "{value}"),
            Value::Int(number) => write!(formatter, "{number}"),
            Value::Real(bits) => match f64::from_bits(*bits) {
                // Debug format: it keeps the point of 1.0, as JSON needs it.
                number if number.is_finite() => write!(formatter, "{number:?}"),
                _ => formatter.write_str("null"),
            },
            Value::Text(text) => quoted(formatter, text),
            Value::List(items) => {
                formatter.write_char('[')?;
                for (place, item) in items.iter().enumerate() {
                    let comma = if place == 0 { "" } else { "," };
                    write!(formatter, "{comma}{item}")?;
                }
                formatter.write_char(']')
            }
            Value::Map(pairs) => {
                formatter.write_char('{')?;
                for (place, (key, value)) in pairs.iter().enumerate() {
                    if place > 0 {
                        formatter.write_char(',')?;
                    }
                    match key {
                        Value::Text(key) => quoted(formatter, key)?,
                        key => quoted(formatter, &key.to_string())?,
                    }
                    write!(formatter, ":{value}")?;
                }
                formatter.write_char('}')
            }
        }
    }
}
