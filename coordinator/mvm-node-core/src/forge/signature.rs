//! Verifies that a webhook's sender has a repository's secret. All comparisons take constant time.

use std::borrow::Cow;

use axum::http::HeaderMap;
use data_encoding::{BASE64, HEXLOWER_PERMISSIVE};
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

use super::secret;
use crate::{
    id,
    repository::{Forge, Repository},
};

/// The distance from this node's clock at which a signed time counts as a replay.
const TOLERANCE_SECONDS: u64 = 300;

pub(super) fn is_verified(repository: &Repository, headers: &HeaderMap, body: &[u8]) -> bool {
    let names: &[&str] = match repository.forge {
        Forge::GitHub => &["x-hub-signature-256"],
        Forge::Gitea => &["x-forgejo-signature", "x-gitea-signature"],
        Forge::GitLab => &["x-gitlab-token", "webhook-signature"],
    };
    let Some(proof) = header(headers, names) else {
        return false;
    };
    let secret = match secret("webhook_secret_file", &repository.webhook_secret_file) {
        Ok(secret) => secret,
        Err(problem) => {
            tracing::error!(repository = %repository.url, "{problem}");
            return false;
        }
    };
    let signs = |hex: &str, signed: &[u8]| {
        let signature = HEXLOWER_PERMISSIVE
            .decode(hex.as_bytes())
            .unwrap_or_default();
        Hmac::<Sha256>::new_from_slice(secret.as_bytes())
            .is_ok_and(|mac| mac.chain_update(signed).verify_slice(&signature).is_ok())
    };
    match repository.forge {
        // GitHub signs a whole form, and Gitea the JSON within it.
        Forge::GitHub => proof
            .strip_prefix("sha256=")
            .is_some_and(|hex| signs(hex, body)),
        Forge::Gitea => signs(proof, &json(body)),
        Forge::GitLab => {
            blake3::hash(proof.as_bytes()) == blake3::hash(secret.as_bytes())
                || verify_signing_token(&secret, headers, body).is_some()
        }
    }
}

/// GitLab's signing token follows the Standard Webhooks specification.
fn verify_signing_token(secret: &str, headers: &HeaderMap, body: &[u8]) -> Option<()> {
    let key = BASE64
        .decode(secret.strip_prefix("whsec_")?.as_bytes())
        .ok()?;
    let delivery = header(headers, &["webhook-id"])?;
    let time: i64 = header(headers, &["webhook-timestamp"])?.parse().ok()?;
    if key.is_empty() || time.abs_diff(id::now().0 / 1_000) > TOLERANCE_SECONDS {
        return None;
    }
    let mac = Hmac::<Sha256>::new_from_slice(&key)
        .ok()?
        .chain_update(format!("{delivery}.{time}."))
        .chain_update(body);
    header(headers, &["webhook-signature"])?
        .split(' ')
        .filter_map(|signature| {
            BASE64
                .decode(signature.strip_prefix("v1,")?.as_bytes())
                .ok()
        })
        .find_map(|signature| mac.clone().verify_slice(&signature).ok())
}

/// Returns the JSON of a body, which GitHub by default sends in a form.
pub(super) fn json(body: &[u8]) -> Cow<'_, [u8]> {
    let field = body
        .starts_with(b"payload=")
        .then(|| url::form_urlencoded::parse(body).next());
    field.flatten().map_or(body.into(), |(_, value)| {
        value.into_owned().into_bytes().into()
    })
}

/// Returns the first of these headers that is present.
pub(super) fn header<'a>(headers: &'a HeaderMap, names: &[&str]) -> Option<&'a str> {
    names
        .iter()
        .find_map(|name| headers.get(*name)?.to_str().ok())
}
