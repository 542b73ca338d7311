//! The output of a model's or a checker's process.

use std::{fs::File, os::unix::fs::FileExt as _};

const TAIL_BYTES: u64 = 1 << 20;

/// Returns the end of a file, without trailing blank lines and without escape sequences.
pub(super) fn tail(file: &File) -> String {
    let length = file.metadata().map_or(0, |metadata| metadata.len());
    let mut bytes = vec![0; length.min(TAIL_BYTES) as usize];
    _ = file.read_exact_at(&mut bytes, length.saturating_sub(TAIL_BYTES));
    let text = String::from_utf8_lossy(&bytes);
    (text.trim_end()).replace(|letter: char| letter.is_control() && letter != '\n', " ")
}
