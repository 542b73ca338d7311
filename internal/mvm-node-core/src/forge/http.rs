//! The client for requests to a forge.

use std::time::Duration;

use reqwest::{Client, redirect::Policy};

const TIMEOUT: Duration = Duration::from_secs(20);
const USER_AGENT: &str = concat!("mvm-ci/", env!("CARGO_PKG_VERSION"));

pub(super) fn client() -> reqwest::Result<Client> {
    // A redirect would turn a POST into a GET, which succeeds and posts nothing.
    mvm_http::build_client(|| {
        Client::builder()
            .timeout(TIMEOUT)
            .redirect(Policy::none())
            .user_agent(USER_AGENT)
    })
}

pub(super) fn describe(error: &reqwest::Error) -> String {
    let text = mvm_http::with_causes(error);
    match text.contains("UnknownIssuer") {
        true => text + "; for a private certificate authority, set SSL_CERT_FILE",
        false => text,
    }
}
