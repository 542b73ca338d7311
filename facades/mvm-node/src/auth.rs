//! Tokens and their scopes.

#![allow(missing_docs, reason = "each type links to its documented counterpart")]

use std::{collections::BTreeSet, path::Path};

use jiff::Timestamp;
pub use mvm_node_core::auth::{
    Denied, Identity, Scope, Token, TokenFileError, TokenHash, Tokens, UnknownScope, append_entry,
    check_labels,
};

/// A token to add to a file: see [`mvm_node_core::auth::NewGrant`].
#[derive(Clone, Debug)]
pub struct NewGrant {
    pub name: String,
    pub scopes: Vec<Scope>,
    pub hash: TokenHash,
    pub created_at: Timestamp,
    pub expires_at: Option<Timestamp>,
}

impl NewGrant {
    /// Returns the entry for the file.
    pub fn entry(&self) -> String {
        self.entry_with_labels(None)
    }

    /// Returns the entry for a worker that may offer only these labels; `None` allows any.
    pub fn entry_with_labels(&self, labels: Option<&BTreeSet<String>>) -> String {
        let grant = mvm_node_core::auth::NewGrant {
            name: self.name.clone(),
            scopes: self.scopes.clone(),
            labels: labels.cloned(),
            hash: self.hash,
            created_at: self.created_at,
            expires_at: self.expires_at,
        };
        grant.entry()
    }
}

/// Adds a token to a file, which is created if necessary and replaced atomically.
pub fn append(path: &Path, grant: &NewGrant) -> Result<(), TokenFileError> {
    append_entry(path, &grant.entry())
}
