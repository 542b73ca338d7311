//! The patterns of `paths`. One that silently matched nothing would skip its job for ever, so the
//! syntax of other tools is refused.

use glob::{MatchOptions, Pattern};
use mvm_text::quoted;

pub(super) fn check(patterns: &[String]) -> Result<(), String> {
    if patterns.is_empty() {
        return Err("`paths` is empty, so no change would start the job".into());
    }
    for text in patterns {
        let (_, body) = parse(text);
        let problem = if body.split('/').any(|it| matches!(it, "" | "." | "..")) {
            "must be relative to the repository's root, without ./ or ../"
        } else if body.contains(['{', '\\', '|']) || body.starts_with('^') || body.ends_with('$') {
            "can use only *, **, ?, [...] and a leading !; list alternatives separately"
        } else if body.trim() != body {
            "has spaces at its ends"
        } else if let Err(error) = Pattern::new(body) {
            &format!("is invalid: {}, as in **/*.md", error.msg)
        } else {
            continue;
        };
        return Err(format!("the path {} {problem}", quoted(text)));
    }
    Ok(())
}

/// Returns whether a changed path concerns a job. The last pattern that matches decides, and a list
/// that begins with an exclusion includes all other paths.
pub(super) fn includes(patterns: &[String], path: &str) -> bool {
    let mut all = patterns.iter().map(|it| parse(it));
    let default = all.clone().next().is_some_and(|(includes, _)| !includes);
    // The change of a submodule names only its directory.
    let is_inside = |body: &str| {
        body.strip_prefix(path)
            .is_some_and(|it| it.starts_with('/'))
    };
    all.rfind(|(includes, body)| matches(body, path) || *includes && is_inside(body))
        .map_or(default, |(includes, _)| includes)
}

/// Returns the including patterns that match none of a repository's files.
pub(super) fn unused<'a>(patterns: &'a [String], files: &[&str]) -> Vec<&'a String> {
    let is_unused = |text: &&String| {
        let one = std::slice::from_ref(*text);
        parse(text).0 && !files.iter().any(|file| includes(one, file))
    };
    patterns.iter().filter(is_unused).collect()
}

/// A pattern that matches a directory matches all that is in it.
fn matches(body: &str, path: &str) -> bool {
    let options = MatchOptions {
        require_literal_separator: true,
        ..MatchOptions::new()
    };
    let directories = path.match_indices('/').map(|(end, _)| &path[..end]);
    let pattern = Pattern::new(body).unwrap_or_default();
    directories
        .chain([path])
        .any(|it| it == body || pattern.matches_with(it, options))
}

/// Returns whether a pattern includes, and its glob.
fn parse(text: &str) -> (bool, &str) {
    let body = text.strip_prefix('!').unwrap_or(text);
    (body == text, body.strip_suffix('/').unwrap_or(body))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(text: &str) -> Vec<String> {
        text.split(',').map(String::from).collect()
    }

    #[test]
    fn the_last_matching_pattern_decides() {
        for (patterns, included, excluded) in [
            ("src", "src/a/b.rs", "src2/a"),
            ("src/", "src/.env", "lib/src/a"),
            ("src/**", "src/a", "src.rs"),
            ("*.toml", "Cargo.toml", "a/Cargo.toml"),
            ("**/*.md", "README.md", "a/md"),
            ("src,!**/*.md", "src/a.rs", "src/a.md"),
            ("!docs", "Makefile", "docs/a"),
            ("!docs,docs/api", "docs/api/a", "docs/a"),
            ("vendor/module/src/**", "vendor/module", "vendor/mod"),
            ("pages/[id]", "pages/[id]/a.ts", "pages/x/a.ts"),
        ] {
            let patterns = list(patterns);
            assert_eq!(check(&patterns), Ok(()));
            assert!(includes(&patterns, included), "{patterns:?}");
            assert!(!includes(&patterns, excluded), "{patterns:?}");
        }
    }

    #[test]
    fn patterns_that_would_never_match_are_refused() {
        for text in [
            "", "!", "/src", "./src", "*.{c", "**.md", "a\\b", "^a", "a ",
        ] {
            assert!(check(&list(text)).is_err(), "{text}");
        }
        assert!(check(&[]).is_err());
        assert_eq!(unused(&list("src,scr,!x"), &["src/a"]), ["scr"]);
    }
}
