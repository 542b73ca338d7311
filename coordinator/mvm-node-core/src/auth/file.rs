//! The file of tokens: a TOML list of names, scopes and hashes, which people and `mvm-ci token`
//! edit.

use std::{
    collections::BTreeSet,
    fs::{File, Permissions},
    io::{self, Write},
    ops::Range,
    os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown},
    path::{Path, PathBuf},
};

use jiff::Timestamp;
use mvm_queue_core::UnixMillis;
use serde::{Deserialize, Serialize};
use toml::de::DeTable;

use super::{Scope, TokenHash};

const NAME_BYTES_MAX: usize = 64;

/// Readable by its owner only.
const MODE: u32 = 0o600;
/// With this, its group may read it, too.
const GROUP_READS: u32 = 0o040;

/// An error from reading or writing a token file.
#[derive(Debug, thiserror::Error)]
pub enum TokenFileError {
    /// The file cannot be read.
    #[error("could not read the tokens in {path}: {source}")]
    Read {
        /// The file's path.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The file is invalid.
    #[error("could not read the tokens in {path}: {problem}")]
    Malformed {
        /// The file's path.
        path: PathBuf,
        /// The problem and its location.
        problem: String,
    },
    /// The file cannot be replaced.
    #[error("could not write the tokens to {path}: {source}")]
    Write {
        /// The file's path.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Content {
    #[serde(default)]
    token: Vec<Entry>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    scopes: Vec<Scope>,
    #[serde(skip_serializing_if = "Option::is_none")]
    labels: Option<BTreeSet<String>>,
    hash: String,
    created_at: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<String>,
}

/// A token that is to be added.
#[derive(Clone, Debug)]
pub struct NewGrant {
    /// The token's owner or purpose, which appears in logs.
    pub name: String,
    /// The token's scopes; at least one.
    pub scopes: Vec<Scope>,
    /// The only labels that a worker with this token may offer; `None` allows any.
    pub labels: Option<BTreeSet<String>>,
    /// The token's hash.
    pub hash: TokenHash,
    /// The creation time.
    pub created_at: Timestamp,
    /// The expiry time, if any.
    pub expires_at: Option<Timestamp>,
}

impl NewGrant {
    /// The entry for the file.
    pub fn entry(&self) -> String {
        let content = Content {
            token: vec![Entry {
                name: self.name.clone(),
                scopes: self.scopes.clone(),
                labels: self.labels.clone(),
                hash: self.hash.to_string(),
                created_at: self.created_at.to_string(),
                expires_at: self.expires_at.map(|time| time.to_string()),
            }],
        };
        toml::to_string(&content).unwrap_or_else(|error| unreachable!("strings are TOML: {error}"))
    }
}

/// The permissions of one entry of the file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Grant {
    /// The token's name, which is unique in its file.
    pub name: String,
    /// The token's scopes.
    pub scopes: Vec<Scope>,
    /// The only labels that a worker with this token may offer; `None` allows any.
    pub labels: Option<BTreeSet<String>>,
    pub(super) hash: TokenHash,
    /// The creation time.
    pub created_at: UnixMillis,
    /// The expiry time, if any.
    pub expires_at: Option<UnixMillis>,
}

/// Reads a file of tokens.
pub fn read_grants(path: &Path) -> Result<Vec<Grant>, TokenFileError> {
    let text = mvm_text::read(path).map_err(unreadable(path))?;
    parse(&text).map_err(malformed(path))
}

/// Adds a [`NewGrant::entry`] to a file, which is created if necessary and replaced atomically.
pub fn append_entry(path: &Path, entry: &str) -> Result<(), TokenFileError> {
    let (_lock, before) = match read_locked(path) {
        Ok((lock, text)) => (Some(lock), text),
        Err(error) if error.kind() == io::ErrorKind::NotFound => (None, String::new()),
        Err(error) => return Err(unreadable(path)(error)),
    };
    let gap = if before.is_empty() { "" } else { "\n" };
    let after = format!("{before}{gap}{entry}");
    parse(&after).map_err(malformed(path))?;
    replace(&target(path), &after).map_err(unwritable(path))
}

/// Follows links, also to a file that does not exist yet. Replacing a link would cut its readers
/// off from later revocations.
fn target(path: &Path) -> PathBuf {
    /// The limit of Linux.
    const LINKS_MAX: usize = 40;
    (0..LINKS_MAX).fold(path.to_owned(), |path, _| match path.read_link() {
        Ok(next) => path.with_file_name(next),
        Err(_) => path,
    })
}

/// Removes a token from a file, and keeps the other lines. Returns whether the file had the name.
pub fn revoke(path: &Path, name: &str) -> Result<bool, TokenFileError> {
    let target = target(path);
    let (_lock, mut text) = read_locked(&target).map_err(unreadable(path))?;
    let mut grants = parse(&text).map_err(malformed(path))?;
    let Some(index) = grants.iter().position(|grant| grant.name == name) else {
        return Ok(false);
    };
    grants.remove(index);
    text.replace_range(entry_span(&text, index).unwrap_or_default(), "");
    if parse(&text) != Ok(grants) {
        let problem = format!("token {name:?}: its entry has an unusual form; remove it by hand");
        return Err(malformed(path)(problem));
    }
    replace(&target, &text).map_err(unwritable(path))?;
    Ok(true)
}

/// Returns the bytes of an entry, with the blanks or the comma after it.
fn entry_span(text: &str, index: usize) -> Option<Range<usize>> {
    let file = DeTable::parse(text).ok()?;
    let entry = file
        .get_ref()
        .get("token")?
        .get_ref()
        .as_array()?
        .get(index)?;
    // The span of a `[[token]]` covers only its header.
    let ends = entry
        .get_ref()
        .as_table()?
        .values()
        .map(|value| value.span().end);
    let rest = text.get(ends.fold(entry.span().end, usize::max)..)?;
    let rest = rest.trim_start().trim_start_matches(',');
    Some(entry.span().start..text.len() - rest.len())
}

/// Reads a file and excludes other editors, one of which could write a revoked token back.
fn read_locked(path: &Path) -> io::Result<(File, String)> {
    loop {
        let file = File::open(path)?;
        // Some network file systems have no locks. The previous holder may have replaced the file.
        if file.lock().is_err() || file.metadata()?.ino() == path.metadata()?.ino() {
            return Ok((file, mvm_text::read(path)?));
        }
    }
}

fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> TokenFileError {
    let path = path.to_owned();
    |source| TokenFileError::Read { path, source }
}

fn malformed(path: &Path) -> impl FnOnce(String) -> TokenFileError {
    let path = path.to_owned();
    |problem| TokenFileError::Malformed { path, problem }
}

fn unwritable(path: &Path) -> impl FnOnce(io::Error) -> TokenFileError {
    let path = path.to_owned();
    |source| TokenFileError::Write { path, source }
}

pub(super) fn replace(path: &Path, text: &str) -> io::Result<()> {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}", std::process::id()));
    let temporary = path.with_file_name(name);
    // A killed process may have left one. It must be new: root may write it where others can place
    // links.
    let _ = std::fs::remove_file(&temporary);
    let mut file = File::options()
        .write(true)
        .create_new(true)
        .mode(MODE)
        .open(&temporary)?;
    if let Ok(before) = path.metadata() {
        // Keep the owner and group, so that the node can still read the file after root adds a
        // token. Other users cannot change the owner, and need not.
        let mode = MODE | (before.mode() & GROUP_READS);
        let _ = fchown(&file, Some(before.uid()), Some(before.gid()))
            .and_then(|()| file.set_permissions(Permissions::from_mode(mode)));
    }
    let written = file
        .write_all(text.as_bytes())
        .and_then(|()| file.sync_all())
        .and_then(|()| std::fs::rename(&temporary, path));
    if written.is_err() {
        // The first error is reported, not that of the clean-up.
        let _ = std::fs::remove_file(&temporary);
    }
    written?;
    // A revoked token must not return after a power loss.
    let folder = File::open(path.with_file_name("."));
    folder.map_or(Ok(()), |folder| folder.sync_all())
}

fn parse(text: &str) -> Result<Vec<Grant>, String> {
    let content: Content = toml::from_str(text).map_err(|error| {
        let before = error.span().map_or(0, |span| span.start);
        let lines = text.as_bytes().iter().take(before);
        let line = 1 + lines.filter(|byte| **byte == b'\n').count();
        format!("line {line}: {}", error.message().replace('\n', ", "))
    })?;
    let mut grants: Vec<Grant> = Vec::new();
    for entry in content.token {
        let name = entry.name.clone();
        let grant = grant(entry).map_err(|problem| format!("token {name:?}: {problem}"))?;
        if grants.iter().any(|other| other.name == grant.name) {
            return Err(format!("token {name:?}: the name is used twice"));
        }
        grants.push(grant);
    }
    Ok(grants)
}

/// Checks that a token with these scopes can be limited to these labels. The error is a message for
/// the user.
pub fn check_labels(scopes: &[Scope], labels: &BTreeSet<String>) -> Result<(), String> {
    if !scopes.contains(&Scope::Worker) || scopes.contains(&Scope::Admin) {
        return Err("labels limit only tokens that have the scope worker, and not admin".into());
    }
    let valid = mvm_queue_core::validate_offer("worker", 1, labels, &BTreeSet::new());
    valid.map_err(|invalid| invalid.to_string())
}

fn grant(entry: Entry) -> Result<Grant, String> {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-@".contains(&byte);
    let name = entry.name;
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(plain) {
        return Err(format!(
            "a name must be 1 to {NAME_BYTES_MAX} letters, digits or . _ - @"
        ));
    }
    if entry.scopes.is_empty() {
        return Err("it has no scopes".into());
    }
    if let Some(labels) = &entry.labels {
        check_labels(&entry.scopes, labels)?;
    }
    let time = |key: &str, text: &str| {
        let time = text.parse::<Timestamp>();
        time.map_err(|_| format!("{key} {text:?} is not a time like 2026-01-31T12:00:00Z"))
    };
    let created_at = time("created_at", &entry.created_at)?;
    let expires_at = entry.expires_at.map(|text| time("expires_at", &text));
    Ok(Grant {
        name,
        scopes: entry.scopes,
        labels: entry.labels,
        hash: TokenHash::parse(&entry.hash).ok_or("its hash is not 64 hexadecimal digits")?,
        created_at: UnixMillis(created_at.as_millisecond()),
        expires_at: expires_at
            .transpose()?
            .map(|time| UnixMillis(time.as_millisecond())),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::Token;

    fn new_grant(name: &str) -> NewGrant {
        NewGrant {
            name: name.into(),
            scopes: vec![Scope::Read, Scope::Worker],
            labels: None,
            hash: Token::generate().unwrap().hash(),
            created_at: Timestamp::UNIX_EPOCH,
            expires_at: Some(Timestamp::from_second(90).unwrap()),
        }
    }

    #[test]
    fn a_token_is_added_behind_links() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        std::os::unix::fs::symlink("inner", path("outer")).unwrap();
        std::os::unix::fs::symlink(path("shared"), path("inner")).unwrap();
        for name in ["one", "two"] {
            append_entry(&path("outer"), &new_grant(name).entry()).unwrap();
        }
        assert_eq!(read_grants(&path("shared")).unwrap().len(), 2);
    }

    #[test]
    fn what_is_added_is_read_and_the_rest_stays() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("tokens.toml");
        let (one, two) = (new_grant("one"), new_grant("two"));
        append_entry(&path, &one.entry()).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::write(&path, format!("# mine\n{text}")).unwrap();
        append_entry(&path, &two.entry()).unwrap();
        let grants = read_grants(&path).unwrap();
        let found: Vec<_> = grants
            .iter()
            .map(|grant| (&*grant.name, grant.hash))
            .collect();
        assert_eq!(found, [("one", one.hash), ("two", two.hash)]);
        assert_eq!(grants[0].expires_at, Some(UnixMillis(90_000)));
        assert!(
            std::fs::read_to_string(&path)
                .unwrap()
                .starts_with("# mine")
        );
        let mode = path.metadata().unwrap().mode();
        assert_eq!(mode & 0o777, 0o600);
        let error = append_entry(&path, &new_grant("two").entry())
            .unwrap_err()
            .to_string();
        assert!(
            error.ends_with("token \"two\": the name is used twice"),
            "{error}"
        );
        assert_eq!(directory.path().read_dir().unwrap().count(), 1);
    }

    #[test]
    fn a_node_can_read_the_file_after_root_has_added_a_token() {
        const SERVICE: u32 = 65_534;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("tokens.toml");
        let file = File::create(&path).unwrap();
        file.set_permissions(Permissions::from_mode(0o644)).unwrap();
        // Only root can do that.
        let _ = fchown(&file, Some(SERVICE), Some(SERVICE));
        let before = path.metadata().unwrap();
        append_entry(&path, &new_grant("one").entry()).unwrap();
        let after = path.metadata().unwrap();
        assert_eq!((after.uid(), after.gid()), (before.uid(), before.gid()));
        assert_eq!(after.mode() & 0o777, 0o640);
    }

    #[test]
    fn revoking_removes_only_the_entry() {
        let directory = tempfile::tempdir().unwrap();
        let [path, link] = ["tokens", "link"].map(|name| directory.path().join(name));
        std::os::unix::fs::symlink(&path, &link).unwrap();
        let [a, b] = ["a", "b"].map(|name| new_grant(name).entry());
        let [inline_a, inline_b] =
            [&a, &b].map(|entry| Vec::from_iter(entry.lines().skip(1)).join(","));
        for (before, after) in [
            (a.clone(), String::new()),
            (format!("# é\n{a}\n# Bob\n{b}"), format!("# é\n# Bob\n{b}")),
            (format!("{b}{a}# end"), format!("{b}# end")),
            (
                format!("token = [{{{inline_a}}},{{{inline_b}}}]"),
                format!("token = [{{{inline_b}}}]"),
            ),
        ] {
            std::fs::write(&path, before).unwrap();
            assert!(revoke(&link, "a").unwrap() && !revoke(&link, "a").unwrap());
            assert_eq!(std::fs::read_to_string(&path).unwrap(), after);
        }
    }

    #[test]
    fn concurrent_edits_are_all_kept() {
        let directory = tempfile::tempdir().unwrap();
        let path = &directory.path().join("tokens");
        File::create(path).unwrap();
        std::thread::scope(|scope| {
            for name in ["a", "b", "c", "d"] {
                scope.spawn(move || {
                    append_entry(path, &new_grant(name).entry()).unwrap();
                    assert!(revoke(path, name).unwrap());
                });
            }
        });
        assert_eq!(read_grants(path).unwrap(), []);
    }

    #[test]
    fn mistakes_are_named() {
        let entry = new_grant("a").entry();
        let hash = new_grant("b").hash.to_string();
        for (text, expected) in [
            (
                entry.replace("name = \"a\"", "name = \"a b\""),
                "a name must be 1 to 64",
            ),
            (entry.replace("\"read\", \"worker\"", ""), "no scopes"),
            (entry.replace("worker", "root"), "unknown variant `root`"),
            (
                entry.replace("hash = \"", "hash = \"x"),
                "not 64 hexadecimal digits",
            ),
            (
                entry.replace("1970-01-01T00:01:30Z", "soon"),
                "expires_at \"soon\"",
            ),
            (format!("{entry}\ntoken = \"{hash}\""), "line 8"),
        ] {
            let error = parse(&text).unwrap_err();
            assert!(error.contains(expected), "{error} in {text}");
        }
        assert_eq!(parse(""), Ok(vec![]));
    }
}
