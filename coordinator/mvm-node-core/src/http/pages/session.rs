//! The cookie of a login: the token and an expiry time, encrypted with a key that all nodes derive from the store's secret.
//!
//! Browsers send a host's cookies to all of its ports, so the cookie must not reveal the token, which may allow much more.

use axum::http::{HeaderMap, header};
use data_encoding::BASE64URL_NOPAD;
use mvm_queue_core::UnixMillis;
use ring::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    rand::{SecureRandom as _, SystemRandom},
};

use crate::http::problem::Problem;

const PREFIX: &str = "mvm_ci_session=";
/// With `Strict`, every link from a forge would lead to the login.
const ATTRIBUTES: &str = "Path=/; HttpOnly; SameSite=Lax";
const LIFETIME_S: i64 = 7 * 24 * 3_600;

/// Returns the `Set-Cookie` of a login, or nothing if the kernel has no random bytes.
pub(super) fn begin(secret: &blake3::Hash, token: &str, now: UnixMillis) -> Option<String> {
    let mut nonce = [0; NONCE_LEN];
    SystemRandom::new().fill(&mut nonce).ok()?;
    let mut sealed = format!("{} {token}", now.0 + LIFETIME_S * 1_000).into_bytes();
    key(secret)?
        .seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::empty(),
            &mut sealed,
        )
        .ok()?;
    let value = BASE64URL_NOPAD.encode(&[&nonce[..], &sealed].concat());
    Some(format!(
        "{PREFIX}{value}; Max-Age={LIFETIME_S}; {ATTRIBUTES}"
    ))
}

/// Returns the `Set-Cookie` of a logout.
pub(super) fn end() -> String {
    format!("{PREFIX}; Max-Age=0; {ATTRIBUTES}")
}

/// Returns the token of a request's session, unless that has expired.
pub(in crate::http) fn token(
    secret: &blake3::Hash,
    headers: &HeaderMap,
    now: UnixMillis,
) -> Option<String> {
    // The cookies of other programs on this host need not be ASCII.
    let cookies = headers
        .get_all(header::COOKIE)
        .iter()
        .flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    cookies
        .filter_map(|cookie| cookie.trim_ascii().strip_prefix(PREFIX.as_bytes()))
        .find_map(|value| open(secret, value, now))
}

fn open(secret: &blake3::Hash, value: &[u8], now: UnixMillis) -> Option<String> {
    let mut bytes = BASE64URL_NOPAD.decode(value).ok()?;
    let (nonce, sealed) = bytes.split_first_chunk_mut()?;
    let plain = key(secret)?
        .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), sealed)
        .ok()?;
    let (expiry, token) = str::from_utf8(plain).ok()?.split_once(' ')?;
    (now.0 < expiry.parse::<i64>().ok()?).then(|| token.to_owned())
}

fn key(secret: &blake3::Hash) -> Option<LessSafeKey> {
    let key = blake3::derive_key("mvm-ci session cookie 1", secret.as_bytes());
    UnboundKey::new(&CHACHA20_POLY1305, &key)
        .ok()
        .map(LessSafeKey::new)
}

/// Refuses a form unless a page of this node sent it. `SameSite` alone would admit other ports and sibling domains.
pub(in crate::http) fn check_form(headers: &HeaderMap) -> Result<(), Problem> {
    let given = |name| headers.get(name).and_then(|value| value.to_str().ok());
    // Browsers send the first header only over HTTPS and to loopback.
    let is_own = match (
        given("sec-fetch-site"),
        given("origin").and_then(|origin| origin.split_once("://")),
    ) {
        (Some(site), _) => site == "same-origin",
        (None, Some((_, page))) => {
            given("host").is_some_and(|host| host.eq_ignore_ascii_case(page))
        }
        (None, None) => false,
    };
    is_own.then_some(()).ok_or_else(|| {
        Problem::foreign("the form was not sent by a page of this node")
            .hint("a proxy must pass on the Host header")
    })
}

/// Refuses a read by which another origin embeds a response. Its links are followed.
pub(in crate::http) fn check_read(headers: &HeaderMap) -> Result<(), Problem> {
    let is_own = headers
        .get("sec-fetch-site")
        .is_none_or(|site| site == "same-origin" || site == "none");
    let is_link = headers
        .get("sec-fetch-dest")
        .is_some_and(|target| target == "document");
    (is_own || is_link)
        .then_some(())
        .ok_or_else(|| Problem::foreign("pages of other origins cannot use this login"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&str, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), value.as_bytes().try_into().unwrap()))
            .collect()
    }

    #[test]
    fn a_cookie_holds_in_its_cluster_until_it_expires() {
        let secret = blake3::hash(b"ours");
        let cookie = begin(&secret, "mvm_x", UnixMillis(0)).unwrap();
        let sent = headers(&[("cookie", &format!("other=ü; {PREFIX}AAAA; {cookie}"))]);
        assert_eq!(token(&secret, &sent, UnixMillis(1)).unwrap(), "mvm_x");
        assert_eq!(token(&secret, &sent, UnixMillis(LIFETIME_S * 1_000)), None);
        assert_eq!(token(&blake3::hash(b"theirs"), &sent, UnixMillis(1)), None);
    }

    #[test]
    fn only_forms_of_the_same_origin_pass() {
        for (header, passes) in [
            (("origin", "http://ci:3020"), true),
            (("origin", "http://ci:3000"), false),
            (("origin", "null"), false),
            (("sec-fetch-site", "same-origin"), true),
            (("sec-fetch-site", "same-site"), false),
            (("accept", "*/*"), false),
        ] {
            assert_eq!(
                check_form(&headers(&[("host", "ci:3020"), header])).is_ok(),
                passes,
                "{header:?}"
            );
        }
    }
}
