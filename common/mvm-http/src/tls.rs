//! The TLS set-up of reqwest clients.

use std::sync::Arc;

use reqwest::{Client, ClientBuilder};
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};

use crate::causes::with_causes;

/// Builds a client. On a host without root certificates, such as a small guest, the client trusts
/// no HTTPS server, but plain HTTP still works.
pub fn build_client(builder: impl Fn() -> ClientBuilder) -> Result<Client, reqwest::Error> {
    install_crypto_provider();
    builder().build().or_else(|error| {
        tracing::warn!(
            error = with_causes(&error),
            "no https server will be trusted"
        );
        builder().tls_certs_only([]).build()
    })
}

/// Selects ring for TLS, unless the process already has a provider. reqwest needs one to build a
/// client.
pub fn install_crypto_provider() {
    let _ = Arc::unwrap_or_clone(crypto_provider()).install_default();
}

/// Returns the cryptography for TLS.
#[expect(
    deprecated,
    reason = "iroh and rcgen use ring, and a second library takes long to build"
)]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
