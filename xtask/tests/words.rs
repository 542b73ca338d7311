//! Keeps banned phrases out of everything that users read: pages, schemas, help and messages.
//!
//! Comments, names and tests are not examined, except the doc comments that become `--help` and Python's docstrings. The comments
//! of some crates have a test of their own.

// Helpers of tests may unwrap as tests do.
#![allow(clippy::unwrap_used)]

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Banned phrases, which match whole words in any case, and what to write instead.
const BANNED: [(&[&str], &str); 20] = [
    (
        &["promise", "promises", "promised"],
        "consistency model, guarantee",
    ),
    (
        &[
            "convict",
            "convicts",
            "convicted",
            "convicting",
            "conviction",
            "convictions",
        ],
        "find a violation, violation",
    ),
    (&["innocent"], "correct"),
    (&["judge", "judges", "judged"], "check, the checker"),
    (&["a text", "texts"], "a string, strings"),
    (&["stand still", "stands still", "stood still"], "is paused"),
    (&["card", "cards"], "network interface"),
    (&["put back", "puts back"], "revert"),
    (
        &["make a fault", "makes a fault", "faults are made"],
        "inject a fault",
    ),
    (&["go on", "goes on", "went on"], "continue"),
    (
        &["is told", "was told", "are told", "tells"],
        "reports, prints",
    ),
    (
        &["was answered", "is served", "are served", "was served"],
        "read, gets a response, succeeds",
    ),
    (&["sign of life", "signs of life"], "heartbeat"),
    (&["translator"], "emulator"),
    (&["how often"], "how many times, interval"),
    (&["millionths"], "ppm"),
    (&["processors", "one processor", "processor time"], "CPU"),
    (&["folders", "a folder", "the folder"], "directory"),
    (&["mend", "mends", "mended"], "fix"),
    (
        &["nobody", "somebody", "whoever", "lest"],
        "a plain sentence that names the process, client or user",
    ),
];

/// Exceptions: a file, a part of the string or line that has the phrase, and the reason.
const ALLOWED: [(&str, &str, &str); 7] = [
    (
        "lab/mvm-machine-core/src/debian/recipe.rs",
        "Folders",
        "a comment in a script; a change would rebuild every cached image",
    ),
    ("docs/network.md", "[\"cards\"]", "a released JSON key"),
    (
        "lab/mvm-report/src/bands/version1.rs",
        "put back: ",
        "reads run folders of format 1",
    ),
    (
        "lab/mvm-machine-core/src/image.rs",
        "nobody:",
        "the Unix user in /etc/passwd",
    ),
    (
        "lab/mvm-machine-core/src/debian/mod.rs",
        "somebody else's",
        "a comment in a unit file; a change would rebuild every cached image",
    ),
    (
        "guests/compat/src/everything.rs",
        "nobody waits",
        "a test module that must match its committed build",
    ),
    (
        "guests/ping-pong/src/lib.rs",
        "nobody introduced",
        "a test module that must match its committed build",
    ),
];

/// Names of files and folders with tests, their data and their mocks. Released files are kept there as they were.
const TESTS: [&str; 7] = [
    "tests",
    "tests.rs",
    "test_driver.py",
    "mock.rs",
    "simulated.rs",
    "simulation_tests.rs",
    "fuzz",
];

/// Folders that builds and runs create.
const OUTPUT: [&str; 4] = ["target", "runs", "mvm-ci-runs", "mvm-ci-data"];

/// Derives that turn doc comments into help.
const CLAP: [&str; 4] = ["Parser", "Args", "Subcommand", "ValueEnum"];

/// Something that a user reads, and the number of its first line.
type Passage = (usize, String);

/// Returns the banned phrases in a passage, each with its replacement.
fn banned(passage: &str) -> Vec<(&'static str, &'static str)> {
    // The longest word of each phrase. Most passages have none, and need no search.
    static KEYWORDS: LazyLock<HashSet<&str>> = LazyLock::new(|| {
        BANNED
            .iter()
            .flat_map(|(phrases, _)| phrases.iter().copied())
            .filter_map(|phrase| phrase.split(' ').max_by_key(|word| word.len()))
            .collect()
    });
    // Punctuation stays, so that a phrase does not span two sentences.
    let mut spaced = String::new();
    for character in passage.to_lowercase().chars() {
        match character.is_alphanumeric() || character == '_' {
            true => spaced.push(character),
            false => spaced.extend([' ', character, ' ']),
        }
    }
    let words = Vec::from_iter(spaced.split_whitespace());
    if !words.iter().any(|word| KEYWORDS.contains(*word)) {
        return Vec::new();
    }
    let words = format!(" {} ", words.join(" "));
    BANNED
        .iter()
        .flat_map(|(phrases, instead)| phrases.iter().map(move |phrase| (*phrase, *instead)))
        .filter(|(phrase, _)| words.contains(&format!(" {phrase} ")))
        .collect()
}

/// Returns the paragraphs of a page without inline code. Blocks of code count: they quote output and have comments.
fn markdown(page: &str) -> Vec<Passage> {
    let mut passages: Vec<Passage> = Vec::new();
    let (mut is_block, mut continues) = (false, false);
    for (number, line) in (1..).zip(page.lines().map(str::trim)) {
        let is_fence = line.starts_with("```");
        is_block ^= is_fence;
        let is_prose = !is_block && !is_fence && !line.is_empty() && !line.starts_with('|');
        match passages.last_mut() {
            Some((_, paragraph)) if continues && is_prose => paragraph.extend([" ", line]),
            _ if is_fence => {}
            _ if is_block => passages.push((number, line.replace('`', "'"))),
            _ => passages.push((number, line.to_owned())),
        }
        continues = is_prose;
    }
    let prose = |(number, text): Passage| (number, without_code(&text));
    passages.into_iter().map(prose).collect()
}

fn without_code(text: &str) -> String {
    Vec::from_iter(text.split('`').step_by(2)).join("``")
}

/// Removes escapes and placeholders such as `{card}` from the body of a string literal.
fn printed(literal: &str) -> String {
    let mut text = String::new();
    let mut rest = literal;
    while let Some(character) = rest.chars().next() {
        rest = &rest[character.len_utf8()..];
        let placeholder = rest
            .split_once('}')
            .filter(|(name, _)| !name.contains([' ', '\n', '{']));
        match (character, placeholder) {
            ('{', Some((_, after))) => {
                text.push_str("{}");
                rest = after;
            }
            ('\\', _) if rest.starts_with(['n', 'r', 't', '\n', '\\']) => {
                text.push(' ');
                rest = &rest[1..];
            }
            _ => text.push(character),
        }
    }
    text
}

/// Splits `text` around the first `quote` that no backslash escapes.
fn split_at_quote<'a>(text: &'a str, quote: &str) -> (&'a str, &'a str) {
    let mut characters = text.char_indices();
    while let Some((index, character)) = characters.next() {
        if let Some(rest) = text[index..].strip_prefix(quote) {
            return (&text[..index], rest);
        }
        if character == '\\' {
            characters.next();
        }
    }
    (text, "")
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_at(text.find('\n').unwrap_or(text.len()))
}

/// Returns the strings of a Python file, including docstrings.
fn python(source: &str) -> Vec<Passage> {
    let mut passages = Vec::new();
    let mut rest = source;
    while let Some(index) = rest.find(['#', '"', '\'']) {
        rest = &rest[index..];
        let quotes = ["\"\"\"", "'''", "\"", "'"];
        let Some(quote) = quotes.into_iter().find(|quote| rest.starts_with(quote)) else {
            rest = split_line(rest).1;
            continue;
        };
        let (body, after) = split_at_quote(&rest[quote.len()..], quote);
        passages.push((line_of(source, rest), without_code(&printed(body))));
        rest = after;
    }
    passages
}

/// Returns the number of the line at which `rest`, an end of `source`, begins.
fn line_of(source: &str, rest: &str) -> usize {
    source[..source.len() - rest.len()].matches('\n').count() + 1
}

/// As much of Rust's syntax as this test needs.
#[derive(Clone, Copy)]
enum Token<'a> {
    String(&'a str),
    Doc(&'a str),
    /// A word or a punctuation mark.
    Code(&'a str),
    /// A comment, a character literal or white space.
    Other,
}

/// Returns the first token of `text`, which must not be empty, and the rest.
fn token(text: &str) -> (Token<'_>, &str) {
    if let Some(doc) = text.strip_prefix("///") {
        let (line, rest) = split_line(doc);
        return (Token::Doc(line), rest);
    }
    if text.starts_with("//") {
        return (Token::Other, split_line(text).1);
    }
    if text.starts_with("/*") {
        return (Token::Other, text.split_once("*/").unwrap().1);
    }
    if let Some(body) = text.strip_prefix('"') {
        let (body, rest) = split_at_quote(body, "\"");
        return (Token::String(body), rest);
    }
    if let Some(raw) = text.strip_prefix("br").or(text.strip_prefix('r')) {
        let (hashes, quoted) = raw.split_at(raw.len() - raw.trim_start_matches('#').len());
        if let Some(body) = quoted.strip_prefix('"') {
            let (body, rest) = body.split_once(&format!("\"{hashes}")).unwrap();
            return (Token::String(body), rest);
        }
    }
    // A lifetime has no closing quote.
    if text.starts_with("'\\") || (text.starts_with('\'') && text.chars().nth(2) == Some('\'')) {
        return (Token::Other, split_at_quote(&text[1..], "'").1);
    }
    let first = text.chars().next().unwrap();
    let word = text.find(|each: char| !each.is_alphanumeric() && each != '_');
    let (code, rest) = text.split_at(word.unwrap_or(text.len()).max(first.len_utf8()));
    match first.is_whitespace() {
        true => (Token::Other, rest),
        false => (Token::Code(code), rest),
    }
}

/// Returns what follows the attribute, item or field at the start of `text`.
fn after_item(text: &str) -> &str {
    let is_attribute = text.starts_with('#');
    let (mut rest, mut depth) = (text, 0);
    while !rest.is_empty() {
        let (token, after) = token(rest);
        match token {
            Token::Code("(" | "[" | "{") => depth += 1,
            Token::Code(")" | "]" | "}") if depth == 0 => return rest,
            Token::Code("}") if depth == 1 => return after,
            Token::Code("]") if depth == 1 && is_attribute => return after,
            Token::Code(")" | "]" | "}") => depth -= 1,
            Token::Code(";") if depth == 0 => return after,
            Token::Code(",") if depth == 0 && after.starts_with('\n') => return after,
            _ => {}
        }
        rest = after;
    }
    rest
}

/// Returns what follows the item at the start of `text` and all its attributes.
fn after_attributed_item(mut text: &str) -> &str {
    while text.starts_with('#') {
        text = after_item(text).trim_start();
    }
    after_item(text)
}

/// Returns the string literals of a Rust file and the doc comments of its clap types, outside `#[cfg(test)]`.
fn rust(source: &str) -> Vec<Passage> {
    let mut passages = Vec::new();
    let mut doc: Option<Passage> = None;
    // The length of what follows the current clap type.
    let mut after_help = usize::MAX;
    let mut rest = source;
    while !rest.is_empty() {
        let (token, mut after) = token(rest);
        match token {
            Token::String(body) => {
                passages.push((line_of(source, rest), without_code(&printed(body))))
            }
            Token::Doc(line) => {
                let (_, text) = doc.get_or_insert_with(|| (line_of(source, rest), String::new()));
                text.push_str(line);
            }
            Token::Code(_) => {
                let starts = |names: &[&str]| names.iter().any(|name| rest.starts_with(name));
                if starts(&["#[cfg(test)]"]) {
                    after = after_attributed_item(rest);
                } else if starts(&["#[expect(", "#[allow(", "#![expect(", "#![allow("]) {
                    after = after_item(rest);
                } else if starts(&["#[derive("]) {
                    let derived = rest.split_once(']').unwrap().0;
                    if CLAP.iter().any(|name| derived.contains(name)) {
                        after_help = after_attributed_item(rest).len();
                    }
                }
                let help = doc.take().filter(|_| rest.len() > after_help);
                passages.extend(help.map(|(number, text)| (number, without_code(&text))));
            }
            Token::Other => {}
        }
        rest = after;
    }
    passages
}

/// Returns the passages of a file that users read; `path` is relative to the root.
fn passages(path: &Path, read: impl Fn() -> String) -> Vec<Passage> {
    let is_test = TESTS
        .iter()
        .any(|name| path.iter().any(|part| part == *name));
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("md") => markdown(&read()),
        _ if is_test => Vec::new(),
        Some("rs") => rust(&read()),
        Some("py") => python(&read()),
        // JSON's strings are Python's too.
        Some("json") if path.starts_with("docs") => python(&read()),
        _ => Vec::new(),
    }
}

/// Returns the files below `folder`, without hidden files and build output.
fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().to_string_lossy().into_owned();
        let kind = entry.file_type().unwrap();
        let is_scenario = folder.parent().is_some_and(|it| it.ends_with("scenarios"));
        let is_output = OUTPUT.contains(&name.as_str())
            || name.starts_with("target-")
            || is_scenario && name == "build";
        if kind.is_dir() && !is_output && !name.starts_with('.') {
            found.extend(files(&entry.path()));
        } else if kind.is_file() {
            found.push(entry.path());
        }
    }
    found.sort();
    found
}

#[test]
fn users_read_no_banned_phrase() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut complaints = Vec::new();
    let mut unused = ALLOWED.to_vec();
    let mut examined = 0;
    for file in files(root) {
        let path = file.strip_prefix(root).unwrap();
        for (number, mut text) in passages(path, || fs::read_to_string(&file).unwrap()) {
            examined += 1;
            for entry @ (allowed_path, part, _) in &ALLOWED {
                if path == Path::new(allowed_path) && text.contains(part) {
                    text = text.replace(part, "_");
                    unused.retain(|other| other != entry);
                }
            }
            complaints.extend(banned(&text).into_iter().map(|(phrase, instead)| {
                format!(
                    "{}:{number}: \"{phrase}\"; write: {instead}",
                    path.display()
                )
            }));
        }
    }
    let stale = |(path, part, _): (&str, &str, &str)| {
        format!("{path}: \"{part}\" is gone; remove it from ALLOWED")
    };
    complaints.extend(unused.into_iter().map(stale));
    assert!(examined > 10_000, "only {examined} passages were examined");
    assert!(
        complaints.is_empty(),
        "{} complaints:\n  {}",
        complaints.len(),
        complaints.join("\n  ")
    );
}

/// The crates whose comments have all been reviewed. New crates belong here.
const PLAIN_COMMENTS: [&str; 16] = [
    "lab/mvm-inputs",
    "crates/mvm-test",
    "cli/mvm-ci-core",
    "common/mvm-http",
    "coordinator/mvm-job-runner",
    "lab/mvm-lab-core",
    "lab/mvm-property",
    "lab/mvm-suite",
    "lab/mvm-verdict",
    "coordinator/mvm-push",
    "checker/mvm-queue-check",
    "lab/mvm-script",
    "subjects/mvm-selftest",
    "lab/mvm-share",
    "lab/mvm-topology",
    "lab/mvm-workload-core",
];

#[test]
fn comments_are_plain_and_fit_in_100_columns() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let sources = PLAIN_COMMENTS.map(|package| files(&root.join(package).join("src")));
    let is_rust = |file: &&PathBuf| file.extension().is_some_and(|extension| extension == "rs");
    let mut complaints = Vec::new();
    for file in sources.iter().flatten().filter(is_rust) {
        let source = fs::read_to_string(file).unwrap();
        for (number, line) in (1..).zip(source.lines()) {
            if !line.trim().starts_with("//") {
                continue;
            }
            // A schema keeps the line breaks of its descriptions.
            let may_be_wide = line.contains("///") && source.contains("JsonSchema");
            let is_wide = line.chars().count() > 100 && !may_be_wide;
            // Comments may follow the names in the code, which has `folder` and `processor`.
            let mut found = banned(&without_code(line));
            found.retain(|(_, instead)| !["directory", "CPU"].contains(instead));
            if is_wide || !found.is_empty() {
                complaints.push(format!("{}:{number}: {line}", file.display()));
            }
        }
    }
    assert!(complaints.is_empty(), "{}", complaints.join("\n"));
}

/// Returns each banned phrase of a file as `LINE PHRASE`.
fn found(path: &str, content: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (number, text) in passages(Path::new(path), || content.to_owned()) {
        found.extend(
            banned(&text)
                .iter()
                .map(|(phrase, _)| format!("{number} {phrase}")),
        );
    }
    found
}

#[test]
fn phrases_match_whole_words_in_any_case() {
    assert_eq!(
        found("a.md", "It Goes\n on. The card's MTU."),
        ["1 card", "1 goes on"]
    );
    assert_eq!(
        found(
            "a.md",
            "Discard, amend, card_count, go online. Let go. On time."
        ),
        [""; 0]
    );
}

#[test]
fn pages_are_examined_outside_inline_code() {
    let page = "The key `cards`, and `a\njudge`.\n\n| `card` | nobody |\n```\n` it went on\n```\nA promise.";
    assert_eq!(found("a.md", page), ["4 nobody", "6 went on", "8 promise"]);
}

#[test]
fn rust_strings_are_examined_outside_comments_and_tests() {
    let source = r##"// A "judge".
/// A promise.
fn card<'a>(card: &'a str) { f('"', '\'', "{card} {card:>4}", "a \"b\"\nnobody"); }
#[cfg(test)]
#[allow(unused)]
mod tests { fn f() { g('}', "} judge"); } }
struct A {
    #[cfg(test)]
    bug: Bug,
}
#[expect(unused, reason = "whoever")]
const A: [&str; 2] = [r#"a " card"#, "it goes \
    on"];
"##;
    assert_eq!(
        found("src/a.rs", source),
        ["3 nobody", "12 card", "12 goes on"]
    );
    assert_eq!(found("tests/a.rs", source), [""; 0]);
}

#[test]
fn doc_comments_are_examined_if_they_become_help() {
    let source = "/// It judges.
#[derive(Debug, clap::Args)]
#[command(name = \"a\")]
struct A {
    /// How
    /// often
    a: u8,
}
/// A promise.
#[derive(Debug)]
struct B {
    /// A card.
    b: u8,
}";
    assert_eq!(found("a.rs", source), ["1 judges", "5 how often"]);
}

#[test]
fn python_strings_and_schemas_are_examined() {
    let source = "# It's a judge.\ndef card():\n    \"\"\"A \"card\" in `cards`.\"\"\"\n    f(f'{card} # tells')";
    assert_eq!(found("a.py", source), ["3 card", "4 tells"]);
    let schema = "{\n\"description\": \"It's in\\nmillionths\"}";
    assert_eq!(found("docs/a.schema.json", schema), ["2 millionths"]);
}
