//! Suggestions for misspelt words.

/// A word this much like a known one is taken for a slip of it; 1 is the same word.
const LIKENESS_MIN: f64 = 0.8;

/// The known word that an unknown one may be a slip of.
pub(crate) fn nearest<'a>(
    unknown: &str,
    known: impl IntoIterator<Item = &'a str>,
) -> Option<String> {
    let likeness = |word: &&str| strsim::jaro_winkler(unknown, word);
    let nearest = known
        .into_iter()
        .max_by(|one, other| likeness(one).total_cmp(&likeness(other)))?;
    (likeness(&nearest) >= LIKENESS_MIN).then(|| nearest.to_owned())
}
