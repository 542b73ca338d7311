//! Reports the expiry of the certificates in use, as metrics and in the log.

use std::{sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};

use crate::{metrics::Metrics, tls::ServerTls};

/// Certificates are reloaded at this interval, too.
const INTERVAL: Duration = Duration::from_secs(1);
/// Automatic renewal usually happens earlier than this.
const WARNING_PERIOD: SignedDuration = SignedDuration::from_hours(14 * 24);
const DAY_SECONDS: i64 = 24 * 3_600;

/// Watches the certificates of the ports for clients and for nodes. Runs until dropped.
pub(super) async fn watch(
    clients: Arc<ServerTls>,
    nodes: Option<Arc<ServerTls>>,
    metrics: Arc<Metrics>,
) {
    let mut logged = [None; 2];
    loop {
        let authorities = nodes.as_ref().and_then(|nodes| nodes.expiry().authorities);
        let files = [
            (
                "tls_cert",
                clients.expiry().chain,
                &metrics.host.certificate_expiry,
            ),
            ("tls_ca", authorities, &metrics.host.ca_expiry),
        ];
        for ((setting, expiry, gauge), logged) in files.into_iter().zip(&mut logged) {
            gauge.set(expiry.map_or(0, Timestamp::as_second));
            let Some(expiry) = expiry else { continue };
            let left = Timestamp::now().duration_until(expiry);
            // One line for each day, counted from the moment of expiry.
            let days_left = left.as_secs().div_euclid(DAY_SECONDS);
            if left >= WARNING_PERIOD || logged.replace(days_left) == Some(days_left) {
                continue;
            }
            if days_left < 0 {
                tracing::error!(setting, %expiry, "a certificate has expired; replace it in its file");
            } else {
                tracing::warn!(setting, %expiry, "a certificate expires soon; replace it in its file");
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
