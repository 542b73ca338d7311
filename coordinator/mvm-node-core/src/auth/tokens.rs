//! The tokens that a node knows.

use std::{
    collections::BTreeSet,
    panic::{RefUnwindSafe, UnwindSafe},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use mvm_queue_core::UnixMillis;
use parking_lot::{Mutex, RwLock};
use serde_json::json;

use super::{
    Scope, Token, TokenFileError, TokenHash,
    file::{self, Grant},
    local,
};
use crate::{
    config::{Auth, Config},
    reload::{Stamp, stamp},
};

/// Who sent a request, and what that one may do.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Identity {
    /// The token's name; the token itself is never told.
    pub name: String,
    scopes: Vec<Scope>,
    /// The labels that its worker may offer; any, if nothing.
    pub(crate) labels: Option<BTreeSet<String>>,
    pub(super) hash: TokenHash,
}

impl Identity {
    /// Whether this one may do what needs a scope.
    pub fn may(&self, needed: Scope) -> bool {
        self.scopes.iter().any(|scope| scope.includes(needed))
    }
}

/// Why nobody is behind a token.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Denied {
    /// Text of another form.
    #[error("the token is malformed: it is truncated, mistyped or not a token")]
    Malformed,
    /// No such token, or not any more.
    #[error("the token is not known")]
    Unknown,
    /// Its time is over.
    #[error("the token has expired")]
    Expired,
}

/// The tokens of a file, as they were when it was last read.
#[derive(Debug)]
pub struct Tokens(State);

#[derive(Debug)]
struct State {
    known: RwLock<Arc<Known>>,
    /// The file's state at the last unknown token. Each update holds this lock, so that an older
    /// read cannot bring a revoked token back.
    checked: Mutex<Stamp>,
    is_stale: AtomicBool,
}

#[derive(Debug)]
struct Known {
    source: Source,
    grants: Vec<Grant>,
}

#[derive(Clone, Debug)]
enum Source {
    /// The node requires no token, until a reload changes that.
    None,
    File(PathBuf),
    Local(PathBuf),
}

// This type was released with these traits, which parking_lot's locks lack.
impl UnwindSafe for Tokens {}
impl RefUnwindSafe for Tokens {}

impl Tokens {
    /// Reads a file of tokens, which must exist.
    pub fn open(path: &Path) -> Result<Self, TokenFileError> {
        Self::read(Source::File(path.into()))
    }

    /// Reads the tokens of a node, and creates its local token if it needs one.
    pub(crate) fn of(config: &Config) -> Result<Self, TokenFileError> {
        let source = match &config.access.auth {
            Auth::None => Source::None,
            auth @ Auth::Tokens(path) if *auth == local::auth(&config.data_dir) => {
                local::provide(path, config)?;
                Source::Local(path.clone())
            }
            Auth::Tokens(path) => Source::File(path.clone()),
        };
        Self::read(source)
    }

    fn read(source: Source) -> Result<Self, TokenFileError> {
        Ok(Self(State {
            known: RwLock::new(Known::read(source)?),
            checked: Mutex::default(),
            is_stale: AtomicBool::new(false),
        }))
    }

    /// Whether requests need a token.
    pub(crate) fn are_required(&self) -> bool {
        !matches!(self.known().source, Source::None)
    }

    /// Whether the only token is the node's local one.
    pub(crate) fn are_local(&self) -> bool {
        matches!(self.known().source, Source::Local(_))
    }

    /// Says how a refused client gets the local token, if the node has one.
    pub(crate) fn local_remedy(&self) -> Option<&'static str> {
        self.are_local().then_some(local::REMEDY)
    }

    /// Whether the last reload failed, so that earlier tokens are in effect.
    pub(crate) fn are_stale(&self) -> bool {
        self.0.is_stale.load(Ordering::Relaxed)
    }

    /// Returns the number of the tokens in effect, and a hash of their permissions. It is public.
    pub(crate) fn digest(&self) -> String {
        let known = self.known();
        match known.source {
            Source::None => return "none".into(),
            // A hash of this token would let a reader test guesses of `secret_store`.
            Source::Local(_) => return "local".into(),
            Source::File(_) => {}
        }
        let entries = BTreeSet::from_iter(known.grants.iter().map(|grant| {
            let scopes = Scope::ALL.map(|scope| grant.scopes.contains(&scope));
            json!([
                grant.hash.to_string(),
                scopes,
                grant.labels,
                grant.expires_at
            ])
            .to_string()
        }));
        let hash = blake3::hash(String::from_iter(entries).as_bytes()).to_hex();
        format!("{} ({hash:.12})", known.grants.len())
    }

    /// Reads the file again. With an error the tokens stay as they were.
    pub fn reload(&self) -> Result<usize, TokenFileError> {
        let _updating = self.0.checked.lock();
        let known = Known::read(self.known().source.clone())
            .inspect_err(|_| self.0.is_stale.store(true, Ordering::Relaxed))?;
        let count = known.grants.len();
        self.set(known);
        Ok(count)
    }

    /// Knows from now on what `next` knows, by the same file.
    pub(crate) fn take_over(&self, next: &Self) {
        let _updating = self.0.checked.lock();
        self.set(next.known());
    }

    /// Reads the file if it has changed. The periodic reload reports errors.
    fn refresh(&self) {
        let mut checked = self.0.checked.lock();
        let source = self.known().source.clone();
        let Source::File(path) = &source else { return };
        let current = stamp(path);
        if std::mem::replace(&mut *checked, current) != current
            && let Ok(known) = Known::read(source)
        {
            self.set(known);
        }
    }

    fn known(&self) -> Arc<Known> {
        Arc::clone(&self.0.known.read())
    }

    fn set(&self, known: Arc<Known>) {
        *self.0.known.write() = known;
        self.0.is_stale.store(false, Ordering::Relaxed);
    }

    /// Tells whose token this is. A token that was just added to the file is found too.
    pub fn identify(&self, presented: &str, now: UnixMillis) -> Result<Identity, Denied> {
        let hash = Token::parse(presented).ok_or(Denied::Malformed)?.hash();
        match self.look_up(hash, now) {
            Err(Denied::Unknown) => {
                self.refresh();
                self.look_up(hash, now)
            }
            found => found,
        }
    }

    pub(super) fn look_up(&self, hash: TokenHash, now: UnixMillis) -> Result<Identity, Denied> {
        let known = self.known();
        // All are compared, so that the time does not tell which one it was.
        let found = known.grants.iter().fold(None, |found, grant| {
            if grant.hash == hash {
                Some(grant)
            } else {
                found
            }
        });
        let grant = found.ok_or(Denied::Unknown)?;
        if grant.expires_at.is_some_and(|end| end <= now) {
            return Err(Denied::Expired);
        }
        Ok(Identity {
            name: grant.name.clone(),
            scopes: grant.scopes.clone(),
            labels: grant.labels.clone(),
            hash,
        })
    }
}

impl Known {
    fn read(source: Source) -> Result<Arc<Self>, TokenFileError> {
        let grants = match &source {
            Source::None => Vec::new(),
            Source::File(path) => file::read_grants(path)?,
            Source::Local(path) => vec![Grant {
                name: "local".into(),
                scopes: vec![Scope::Admin],
                labels: None,
                hash: local::read(path)?.hash(),
                created_at: UnixMillis(0),
                expires_at: None,
            }],
        };
        Ok(Arc::new(Self { source, grants }))
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::auth::{NewGrant, append_entry};

    #[test]
    fn a_token_is_known_until_it_expires_or_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("tokens.toml");
        let token = Token::generate().unwrap();
        let grant = NewGrant {
            name: "ann".into(),
            scopes: vec![Scope::Submit],
            labels: None,
            hash: token.hash(),
            created_at: Timestamp::UNIX_EPOCH,
            expires_at: Some(Timestamp::from_second(1).unwrap()),
        };
        append_entry(&path, &grant.entry()).unwrap();
        let tokens = Tokens::open(&path).unwrap();
        let ask = |text: &str, at| tokens.identify(text, UnixMillis(at));
        let ann = ask(token.expose(), 999).unwrap();
        assert_eq!(ann.name, "ann");
        assert!(ann.may(Scope::Read) && ann.may(Scope::Submit) && !ann.may(Scope::Worker));
        assert_eq!(ask(token.expose(), 1_000), Err(Denied::Expired));
        let other = Token::generate().unwrap();
        assert_eq!(ask(other.expose(), 0), Err(Denied::Unknown));
        assert_eq!(ask("secret", 0), Err(Denied::Malformed));

        std::fs::write(&path, "nonsense").unwrap();
        tokens.reload().unwrap_err();
        assert!(ask(token.expose(), 0).is_ok(), "the last good file counts");
        std::fs::write(&path, "").unwrap();
        assert_eq!(tokens.reload().unwrap(), 0);
        assert_eq!(ask(token.expose(), 0), Err(Denied::Unknown));

        let moved = directory.path().join("moved.toml");
        append_entry(&moved, &grant.entry()).unwrap();
        tokens.take_over(&Tokens::open(&moved).unwrap());
        assert!(ask(token.expose(), 0).is_ok());
        std::fs::write(&moved, "").unwrap();
        assert_eq!(tokens.reload().unwrap(), 0, "the file that counts now");
        append_entry(&moved, &grant.entry()).unwrap();
        assert!(ask(token.expose(), 0).is_ok(), "it needs no reload");
    }
}
