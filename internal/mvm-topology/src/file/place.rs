//! Places in a topology's file: what errors lead people to.

use std::{
    fmt,
    path::{Path, PathBuf},
};

use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

/// Where in a file a mistake is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilePlace {
    /// The file.
    pub path: PathBuf,
    /// The line, from 1; 0 for a mistake of the whole file.
    pub line: usize,
    /// The key, such as `machines.node1.memory_mib`; empty where there is none.
    pub key: String,
}

impl fmt::Display for FilePlace {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => write!(formatter, "{}", self.path.display())?,
            line => write!(formatter, "{}:{line}", self.path.display())?,
        }
        match self.key.is_empty() {
            true => Ok(()),
            false => write!(formatter, ": {}", self.key),
        }
    }
}

impl FilePlace {
    /// The place of a key whose text begins after so many bytes.
    pub(super) fn at(text: &str, path: &Path, start: usize, key: String) -> FilePlace {
        let before = text.as_bytes().iter().take(start);
        FilePlace {
            path: path.to_owned(),
            line: 1 + before.filter(|byte| **byte == b'\n').count(),
            key,
        }
    }

    /// The place that the file has of several, as near as its keys lead. What is in a list is found by its word, and the last of
    /// several that are alike is the one too many.
    pub(super) fn of(text: &str, path: &Path, places: &[Vec<String>]) -> FilePlace {
        let Ok(root) = DeTable::parse(text) else {
            return FilePlace::at(text, path, 0, String::new());
        };
        let root = DeValue::Table(root.into_inner());
        let found = places.iter().map(|keys| follow(&root, keys));
        let found = found.min_by_key(|found| found.left);
        let Found { start, key, .. } = found.unwrap_or_default();
        FilePlace::at(text, path, start, key)
    }
}

/// Where keys lead.
#[derive(Default)]
struct Found {
    start: usize,
    /// As people write it, with numbers for what is in lists.
    key: String,
    /// How many keys the file does not have.
    left: usize,
}

fn follow(root: &DeValue<'_>, keys: &[String]) -> Found {
    let mut found = Found {
        left: keys.len(),
        ..Found::default()
    };
    let mut value = root;
    for wanted in keys {
        let next = match value {
            DeValue::Table(table) => {
                let entry = table.get_key_value(wanted.as_str());
                let group = || {
                    table
                        .iter()
                        .find(|(key, value)| is_group_of(key.get_ref(), value, wanted))
                };
                entry.or_else(group).map(|(key, value)| {
                    let dot = if found.key.is_empty() { "" } else { "." };
                    (key.span().start, format!("{dot}{}", key.get_ref()), value)
                })
            }
            DeValue::Array(list) => {
                let place = list.iter().rposition(|value| says(value, wanted));
                place.map(|place| (list[place].span().start, format!("[{place}]"), &list[place]))
            }
            _ => None,
        };
        let Some((start, step, inner)) = next else {
            break;
        };
        found.start = start;
        found.key.push_str(&step);
        found.left -= 1;
        value = inner.get_ref();
    }
    found
}

/// Returns whether the table `name` is a group that has this machine.
fn is_group_of(name: &str, table: &Spanned<DeValue<'_>>, machine: &str) -> bool {
    let number = machine.strip_prefix(name);
    number.is_some_and(|number| number.parse::<u8>().is_ok())
        && table.get_ref().get("count").is_some()
}

fn says(value: &Spanned<DeValue<'_>>, word: &str) -> bool {
    match value.get_ref() {
        DeValue::String(text) => text == word,
        DeValue::Integer(number) => number.as_str() == word,
        _ => false,
    }
}
