//! Who may do what over HTTP: tokens, the scopes they carry, and the file in which their hashes are kept.
//!
//! Which route needs which scope is in [`crate::http::routes`]. How nodes know one another is not here:
//! they share secrets, see [`crate::config::Config::secret_store`].

mod admission;
mod file;
pub(crate) mod local;
mod scope;
mod token;
mod tokens;

pub(crate) use self::admission::Admission;
pub use self::{
    file::{Grant, NewGrant, TokenFileError, append_entry, check_labels, read_grants, revoke},
    scope::{Scope, UnknownScope},
    token::{Token, TokenHash},
    tokens::{Denied, Identity, Tokens},
};
