//! Access control of the HTTP interface. Its files are reloaded when they change.

use std::{net::SocketAddr, path::PathBuf, sync::Arc};

use super::ServeError;
use crate::{
    auth::{Tokens, local},
    config::{AccessConfig, Auth, Config},
    http::{Guard, Names, RateLimiter},
    reload::Watch,
    tls::{ClientTls, ServerTls},
};

/// Tokens and certificates in use.
pub(super) struct AccessControl {
    /// The tokens. An open node has them too, because a reload can close it.
    pub(super) tokens: Arc<Tokens>,
    /// The certificate for clients.
    pub(super) server: Option<Arc<ServerTls>>,
    /// The certificate for other nodes.
    pub(super) nodes: Option<Arc<ServerTls>>,
    /// Verifies the certificates of other nodes.
    pub(super) client: Option<Arc<ClientTls>>,
    /// The allowed origins of web pages. Without tokens, only its origin identifies a page.
    pub(super) names: Option<Names>,
    rate: RateLimiter,
    watch: Watch,
    /// Whether the last read of the certificates failed.
    has_stale_certificates: bool,
}

impl AccessControl {
    /// Reads all files, and fails if one is invalid.
    pub(super) fn open(config: &Config) -> Result<Self, ServeError> {
        let access = &config.access;
        let watch = Watch::new(files(access));
        let tokens = Arc::new(Tokens::of(config)?);
        let (mut server, mut nodes, mut client) = (None, None, None);
        if config.cluster_tls {
            nodes = Some(Arc::new(ServerTls::for_secret(&config.secret_raft)?));
            client = Some(Arc::new(ClientTls::for_secret(&config.secret_raft)?));
        }
        if let Some(tls) = &access.tls {
            server = Some(Arc::new(ServerTls::open(&tls.cert, &tls.key)?));
            if let Some(ca) = &tls.ca {
                let hosts = config.members.iter().map(|member| member.host.clone());
                let of_nodes = ServerTls::for_members(&tls.cert, &tls.key, ca, hosts.collect())?;
                nodes = Some(Arc::new(of_nodes));
                client = Some(Arc::new(ClientTls::open(ca, &tls.cert, &tls.key)?));
            }
        }
        let names = (!tokens.are_required()).then(|| {
            let members = config.members.iter().map(|member| member.host.clone());
            let allowed = access.allowed_hosts.iter().cloned();
            let setting = "allowed_hosts; the node then requires a token, unless auth = \"none\"";
            let names = Names::new(allowed, setting).with_members(members);
            names.until_required(Arc::clone(&tokens))
        });
        Ok(Self {
            tokens,
            server,
            nodes,
            client,
            names,
            rate: RateLimiter::changing(access.rate_limit_per_s),
            watch,
            has_stale_certificates: false,
        })
    }

    /// Returns the checks for client requests.
    pub(super) fn guard(&self) -> Guard {
        Guard {
            tokens: Some(Arc::clone(&self.tokens)),
            rate: Some(self.rate.clone()),
        }
    }

    /// Waits a moment, and reads the files if one has changed or their last read failed. Returns
    /// whether all are valid. A failure is logged once for each change. Cancel safe.
    pub(super) async fn follow_files(&mut self) -> bool {
        let is_changed = self.watch.poll().await;
        if self.tokens.are_required() && (is_changed || self.tokens.are_stale()) {
            match self.tokens.reload() {
                Ok(count) => tracing::info!(count, "reloaded the tokens"),
                Err(error) if is_changed => {
                    tracing::error!(%error, "could not reload the tokens; the previous ones stay in use");
                }
                Err(_) => {}
            }
        }
        if is_changed || self.has_stale_certificates {
            let mut servers = [&self.server, &self.nodes].into_iter().flatten();
            let shown = servers.try_for_each(|server| server.reload());
            let client = self.client.as_ref();
            let loaded = shown.and(client.map_or(Ok(()), |client| client.reload()));
            self.has_stale_certificates = loaded.is_err();
            match loaded {
                Ok(()) if self.server.is_some() => tracing::info!("reloaded the certificates"),
                Err(error) if is_changed => {
                    tracing::error!(%error, "could not reload the certificates; the previous ones stay in use");
                }
                Ok(()) | Err(_) => {}
            }
        }
        !self.tokens.are_stale() && !self.has_stale_certificates
    }

    /// Applies a reloaded configuration. An error changes nothing.
    pub(super) fn configure(&mut self, config: &Config) -> Result<(), ServeError> {
        let next = Self::open(config)?;
        // Before the new names are allowed.
        self.tokens.take_over(&next.tokens);
        // A reload does not switch TLS on or off, so each certificate has a successor.
        for (server, next) in [(&self.server, &next.server), (&self.nodes, &next.nodes)] {
            if let (Some(server), Some(next)) = (server, next) {
                server.take_over(next);
            }
        }
        if let (Some(client), Some(next)) = (&self.client, &next.client) {
            client.take_over(next);
        }
        if let Some(names) = &self.names {
            names.allow(config.access.allowed_hosts.iter().cloned());
        }
        self.rate.set(config.access.rate_limit_per_s);
        self.watch = next.watch;
        Ok(())
    }
}

fn files(access: &AccessConfig) -> Vec<PathBuf> {
    let mut files = Vec::new();
    if let Auth::Tokens(path) = &access.auth {
        files.push(path.clone());
    }
    if let Some(tls) = &access.tls {
        files.extend([tls.cert.clone(), tls.key.clone()]);
        files.extend(tls.ca.clone());
    }
    files
}

/// Warns about risky settings of a node that other hosts can reach.
pub(super) fn warn(config: &Config, listen: SocketAddr) {
    if config.access.auth == local::auth(&config.data_dir) {
        tracing::warn!(
            file = %config.data_dir.join(mvm_api_core::local::FILE).display(),
            "public_url or allowed_hosts shows that other hosts reach this node, so all requests but webhooks and health checks need \
             the token in this file; mvm-ci finds it on this host. Set tokens = \"PATH\" for tokens of your own (`mvm-ci token new`), \
             or auth = \"none\" to allow every request"
        );
    }
    if listen.ip().to_canonical().is_loopback() {
        return;
    }
    match (&config.access.auth, &config.access.tls) {
        (Auth::None, _) if config.slots > 0 => tracing::warn!(
            %listen,
            "auth = \"none\": any client that can reach this address can run commands on this host"
        ),
        (Auth::None, _) => tracing::warn!(
            %listen,
            "auth = \"none\": any client that can reach this address can submit, see and change jobs"
        ),
        (Auth::Tokens(_), None) => tracing::warn!(
            %listen,
            "without tls_cert and tls_key, tokens are sent over the network unencrypted"
        ),
        (Auth::Tokens(_), Some(_)) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Sources;

    #[tokio::test(start_paused = true)]
    async fn a_failed_read_is_repeated_without_a_visible_change() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut config = Config::load(Sources::default()).unwrap();
        config.access.auth = Auth::Tokens(file.path().into());
        let mut access = AccessControl::open(&config).unwrap();
        std::fs::write(&file, "nonsense").unwrap();
        assert!(!access.follow_files().await && access.tokens.are_stale());
        access.watch = Watch::new(Vec::new());
        std::fs::write(&file, "").unwrap();
        assert!(access.follow_files().await && !access.tokens.are_stale());
    }
}
