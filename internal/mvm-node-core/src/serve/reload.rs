//! Reloads the configuration, and selects the changes that apply without a restart.

use tokio::signal::unix::Signal;

use crate::{
    auth::local,
    config::{AccessConfig, Auth, Config, ConfigError, Origin, Sources},
};

/// The trigger for reloading the configuration of a running node. The default never fires.
#[derive(Default)]
pub struct Reload(Option<(Origin, Signal)>);

impl Reload {
    /// Reloads from `sources` whenever `signal` arrives.
    pub fn new(sources: Sources, signal: Signal) -> Self {
        Self(Some((Origin::new(sources), signal)))
    }

    /// Waits for the signal. Cancel safe.
    pub(super) async fn wanted(&mut self) {
        let asked = match &mut self.0 {
            Some((_, signal)) => signal.recv().await,
            None => None,
        };
        if asked.is_none() {
            std::future::pending().await
        }
    }

    /// Returns the running configuration with the reloadable changes, and logs the other changes.
    pub(super) fn read(&self, running: &Config) -> Result<Config, ConfigError> {
        let Some((origin, _)) = &self.0 else {
            return Ok(running.clone());
        };
        let (mut wanted, mut changed) = origin.read()?;
        // A new data directory applies only after a restart.
        if wanted.access.auth == local::auth(&wanted.data_dir) {
            wanted.access.auth = local::auth(&running.data_dir);
        }
        let (access, possible) = possible(&running.access, wanted.access);
        changed.retain(|key| !possible.contains(key));
        if !changed.is_empty() {
            tracing::warn!(
                settings = changed.join(", "),
                "changes to these settings need a restart"
            );
        }
        Ok(Config {
            access,
            ..running.clone()
        })
    }
}

/// Returns the reloadable settings of `wanted`, and their keys. A running node cannot stop
/// requiring tokens, or switch TLS on or off.
fn possible(running: &AccessConfig, wanted: AccessConfig) -> (AccessConfig, Vec<&'static str>) {
    let mut keys = vec!["allowed_hosts", "rate_limit_per_s"];
    let mut access = AccessConfig {
        connections_max: running.connections_max,
        ..wanted
    };
    if access.auth != Auth::None || running.auth == Auth::None {
        keys.extend(["auth", "tokens"]);
    } else {
        access.auth = running.auth.clone();
    }
    let files = |access: &AccessConfig| access.tls.as_ref().map(|tls| tls.ca.is_some());
    if files(&access) == files(running) {
        keys.extend(["tls_cert", "tls_key", "tls_ca"]);
    } else {
        access.tls = running.tls.clone();
    }
    (access, keys)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::TlsFiles;

    fn access(auth: Auth, cert: Option<&str>) -> AccessConfig {
        AccessConfig {
            auth,
            tls: cert.map(|cert| TlsFiles {
                cert: cert.into(),
                key: "key".into(),
                ca: None,
            }),
            allowed_hosts: Vec::new(),
            rate_limit_per_s: 1,
            connections_max: 1,
        }
    }

    #[test]
    fn files_can_change_and_a_node_can_close_but_not_open() {
        let tokens = |path: &str| Auth::Tokens(path.into());
        let running = access(tokens("a"), None);
        let wanted = AccessConfig {
            allowed_hosts: vec!["ci.example.org".to_owned()],
            rate_limit_per_s: 2,
            connections_max: 2,
            ..access(tokens("b"), Some("cert"))
        };
        let expected = AccessConfig {
            connections_max: 1,
            tls: None,
            ..wanted.clone()
        };
        let (found, keys) = possible(&running, wanted);
        assert_eq!(found, expected);
        assert_eq!(
            keys,
            ["allowed_hosts", "rate_limit_per_s", "auth", "tokens"]
        );

        let running = access(Auth::None, Some("old"));
        let (found, keys) = possible(&running, access(tokens("a"), Some("new")));
        assert_eq!(found, access(tokens("a"), Some("new")));
        assert!(keys.contains(&"tls_cert") && keys.contains(&"tokens"));

        let (kept, keys) = possible(&found, access(Auth::None, Some("new")));
        assert_eq!(kept, found);
        assert!(!keys.contains(&"auth"));
    }
}
