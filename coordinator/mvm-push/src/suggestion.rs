//! Suggests a known name for a misspelt one.

use strsim::levenshtein;

const EDITS_MAX: usize = 3;

/// Returns the most similar known name, if any is close enough.
pub fn nearest<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    let candidates = known.iter().copied();
    let nearest = candidates.min_by_key(|candidate| levenshtein(name, candidate));
    nearest.filter(|candidate| levenshtein(name, candidate) <= EDITS_MAX.min(name.len() / 2))
}
