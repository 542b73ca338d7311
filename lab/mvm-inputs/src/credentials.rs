//! Recognizes files that a user should know of before sharing a pack.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
    sync::LazyLock,
};

use regex::bytes::Regex;

/// Only this much of a file is searched.
const SEARCHED_BYTES: u64 = 16 << 20;

static NAMES: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r"(?ix-u) \.(env|key|p12|pfx|jks|keytab|netrc|pgpass|npmrc|pypirc|my\.cnf)$ | /\.env\.
        | /\.(ssh|aws|kube|docker|gnupg)/
        | (credential|secret|password|token)s? (\.(txt|json|ya?ml|toml))?$ | /\.?secrets/",
    )
});
static TEXTS: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r#"(?x-u) PRIVATE\ KEY(\ BLOCK)?----- | ://[^/\s:@"]*:[^/\s@"]+@
        | \b(AKIA|gh[pousr]_|github_pat_|glpat-|xox[abp]-)[\w-]{16} | Bearer\ [\w.-]{8}
        | (?im: ^[\ \t]* (requirepass|masterauth|[\w.-]*(password|passwd|[_-]pass|secret))
            [\ \t]+ \S+ [\ \t\r]*$ | --(requirepass|masterauth) )
        | (?i: (password|passwd|secret|token|(api|access|secret|private)[_-]?key)
            ( \\?["']?\ *[:=]\ *\\?["'][^"'\\\s] | (=|:\ +|\ =\ )[\w/+]{3} ))"#,
    )
});

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the pattern is valid")
}

/// A reason to look at a file before sharing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Concern {
    /// Its name or its text suggests a password, token or key. Has the first such line.
    Credentials(Option<usize>),
    /// It has the memory of a process.
    Core,
}

/// Returns the passwords in the JSON of a run's settings.
pub fn passwords(json: &[u8]) -> Vec<String> {
    let key = pattern(r#"(?-u)"password":\s*("([^"\\]|\\.)+")"#);
    let found = key.captures_iter(json);
    Vec::from_iter(found.filter_map(|it| serde_json::from_slice(&it[1]).ok()))
}

/// Examines the file `content`, which was called `name`.
pub fn concern(name: &str, content: &Path, passwords: &[String]) -> io::Result<Option<Concern>> {
    let mut bytes = Vec::new();
    File::open(content)?
        .take(SEARCHED_BYTES)
        .read_to_end(&mut bytes)?;
    if bytes.starts_with(b"\x7fELF") && bytes.get(16..18) == Some(&[4, 0]) {
        return Ok(Some(Concern::Core));
    }
    // Programs and installed libraries are full of such words.
    let is_library = name.starts_with("/usr/lib/") || name.contains("/site-packages/");
    let is_text = !is_library && !bytes[..bytes.len().min(4096)].contains(&0);
    let text = String::from_utf8_lossy(if is_text { &bytes } else { &[] });
    let own = passwords.iter().filter_map(|it| text.find(it)).min();
    let at = own.or_else(|| Some(TEXTS.find(text.as_bytes())?.start()));
    let line = at.map(|at| text.as_bytes()[..at].split(|it| *it == b'\n').count());
    let is_suspect = NAMES.is_match(name.as_bytes()) || line.is_some();
    Ok(is_suspect.then_some(Concern::Credentials(line)))
}
