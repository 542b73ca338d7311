//! The patterns of branches and tags, for jobs and for permissions.

use glob::{MatchOptions, Pattern};
use mvm_text::quoted;

/// `.*` alone is no sign, since `v1.*` is a good pattern.
const REGEX_SIGNS: [&str; 9] = ["]+", ".+", "/.*", "-.*", "\\", "|", "$", "{", " "];

/// How well a list of patterns matches a name.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Match {
    No,
    /// A negation or a regular expression may be meant to match.
    Unknown,
    /// A wildcard matches a `/`, or a negation excludes the name. This selects and restricts.
    Wide,
    /// It matches as in a forge's protection rules. Only this grants.
    Narrow,
}

impl Match {
    pub(super) fn of(patterns: &[String], name: &str) -> Self {
        let best = patterns.iter().map(|it| Self::of_one(it, name)).max();
        let mut negated = patterns.iter().filter_map(|it| it.strip_prefix('!'));
        match (
            best.unwrap_or(Self::No),
            negated.any(|it| Self::of_one(it, name) > Self::No),
        ) {
            (Self::Narrow, true) => Self::Wide,
            (best, _) => best,
        }
    }

    /// A pattern matches its own text, which can thus stand for the refs that it selects.
    fn of_one(text: &str, name: &str) -> Self {
        let narrow = MatchOptions {
            require_literal_separator: text != "*",
            ..MatchOptions::new()
        };
        match Pattern::new(text) {
            Ok(pattern) if text == name || pattern.matches_with(name, narrow) => Self::Narrow,
            Ok(pattern) if pattern.matches(name) => Self::Wide,
            Ok(_) if mistake(text).is_none() || text.strip_prefix('!') == Some(name) => Self::No,
            _ => Self::Unknown,
        }
    }
}

/// Checks the syntax. The error has the key that is wrong.
pub(super) fn check(branches: &[String], tags: &[String]) -> Result<(), (&'static str, String)> {
    for (key, kind, prefix, patterns) in [
        ("branches", "branch", "refs/heads/", branches),
        ("tags", "tag", "refs/tags/", tags),
    ] {
        for pattern in patterns {
            let shown = quoted(pattern);
            if pattern.starts_with("refs/") {
                return Err((key, format!("write the {kind} {shown} without {prefix}")));
            }
            Pattern::new(pattern)
                .map_err(|error| (key, format!("{kind} pattern {shown}: {}", error.msg)))?;
        }
    }
    Ok(())
}

/// Returns whether it is certainly in the syntax of another CI system.
pub(super) fn is_foreign(pattern: &str) -> bool {
    pattern.starts_with(['!', '^', '/'])
}

/// Describes a pattern that is unlikely to match what its author means.
pub(super) fn mistake(pattern: &str) -> Option<String> {
    let problem = if is_foreign(pattern) {
        "cannot be a negation or a regular expression; use *, ? and [...]"
    } else if pattern.starts_with(".*") || REGEX_SIGNS.iter().any(|it| pattern.contains(it)) {
        "looks like a regular expression or a list; only *, ? and [...] are special"
    } else {
        return None;
    };
    Some(format!("the pattern {} {problem}", quoted(pattern)))
}

/// Returns a pattern for the deeper names that this one selects but does not grant, if it has any.
pub(super) fn widened(pattern: &str) -> Option<String> {
    if pattern == "*" || !pattern.replace("**", "").contains('*') || pattern.ends_with("**") {
        return None;
    }
    let parts = pattern
        .split('/')
        .map(|it| if it == "*" { "**" } else { it });
    let wide = Vec::from_iter(parts).join("/");
    Some(if wide == pattern { wide + "/**" } else { wide })
}

/// Says what to write so that patterns which nearly match a name grant it something.
pub(super) fn advice(patterns: &[String], name: &str) -> Option<String> {
    if matches!(Match::of(patterns, name), Match::No | Match::Narrow) {
        return None;
    }
    if let Some(wrong) = patterns.iter().find(|it| mistake(it).is_some()) {
        return Some(format!(
            "replace {} with names or * patterns on the node",
            quoted(wrong)
        ));
    }
    let near = patterns
        .iter()
        .find(|it| Match::of_one(it, name) == Match::Wide)?;
    let wide = widened(near).filter(|it| Match::of_one(it, name) == Match::Narrow);
    Some(format!(
        "add {} on the node, as {} stops at /",
        quoted(wide.as_deref().unwrap_or(name)),
        quoted(near)
    ))
}
