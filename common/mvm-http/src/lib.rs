//! HTTP client helpers.
//!
//! [`Connection`] is for callers that open their own streams, or that must know whether a failed
//! request can have reached the server. Other callers use reqwest, whose TLS set-up is behind the
//! feature `reqwest`. Timeouts, connection pools and retries are left to the caller.

mod causes;
mod connection;
#[cfg(feature = "reqwest")]
mod tls;

pub use http_body_util::Full;
pub use hyper::{Request, Response, body::Bytes};

#[cfg(feature = "reqwest")]
pub use self::tls::{build_client, crypto_provider, install_crypto_provider};
pub use self::{
    causes::with_causes,
    connection::{Connection, SendError},
};
