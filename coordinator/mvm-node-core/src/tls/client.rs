//! Connections to other nodes.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use mvm_http::crypto_provider;
use parking_lot::RwLock;
use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{ClientConfig, pki_types::ServerName},
};

use super::{
    files::{TlsError, authorities, identity},
    secret::Shared,
};
use crate::config::Secret;

/// Knows other nodes by certificates of an authority, and by their host's name in them; and shows them its own. Or by the
/// secret that they share.
#[derive(Debug)]
pub(crate) struct ClientTls(RwLock<Known>);

#[derive(Clone, Debug)]
struct Known {
    /// Nothing where a secret takes their place.
    files: Option<Files>,
    config: Arc<ClientConfig>,
}

#[derive(Clone, Debug)]
struct Files {
    ca: PathBuf,
    cert: PathBuf,
    key: PathBuf,
}

impl ClientTls {
    /// Reads the authorities' certificates, and this node's with its key.
    pub(crate) fn open(ca: &Path, cert: &Path, key: &Path) -> Result<Self, TlsError> {
        let files = Files {
            ca: ca.to_owned(),
            cert: cert.to_owned(),
            key: key.to_owned(),
        };
        Ok(Self(RwLock::new(Known {
            config: files.config()?,
            files: Some(files),
        })))
    }

    /// Knows who has the same secret.
    pub(crate) fn for_secret(secret: &Secret) -> Result<Self, TlsError> {
        let config = Shared::new(secret).and_then(|shared| shared.client());
        let config = config.map_err(|error| TlsError::new(Path::new("secret_raft"), error))?;
        Ok(Self(RwLock::new(Known {
            files: None,
            config: Arc::new(config),
        })))
    }

    /// Reads them again, for connections to come. With an error they stay as they were.
    pub(crate) fn reload(&self) -> Result<(), TlsError> {
        let mut next = self.known();
        if let Some(files) = &next.files {
            next.config = files.config()?;
            self.set(next);
        }
        Ok(())
    }

    /// Knows others from now on as `next` does, by the same files.
    pub(crate) fn take_over(&self, next: &Self) {
        self.set(next.known());
    }

    fn known(&self) -> Known {
        self.0.read().clone()
    }

    fn set(&self, known: Known) {
        *self.0.write() = known;
    }

    /// Makes sure that the other end is `host`, and encrypts. The error is for people.
    pub(crate) async fn connect(
        &self,
        host: &str,
        stream: TcpStream,
    ) -> Result<TlsStream<TcpStream>, String> {
        let name = ServerName::try_from(host.to_owned()).map_err(|error| error.to_string())?;
        let connecting = TlsConnector::from(self.known().config).connect(name, stream);
        connecting.await.map_err(|error| error.to_string())
    }
}

impl Files {
    fn config(&self) -> Result<Arc<ClientConfig>, TlsError> {
        let Self { ca, cert, key } = self;
        let (chain, private) = identity(cert, key)?;
        let mut config = ClientConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| TlsError::new(ca, error))?
            .with_root_certificates(authorities(ca)?)
            .with_client_auth_cert(chain, private)
            .map_err(|error| TlsError::new(cert, error))?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }
}
