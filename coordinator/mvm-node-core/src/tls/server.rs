//! This node's certificate, and the authentication of its TLS clients.

use std::{
    panic::{RefUnwindSafe, UnwindSafe},
    path::{Path, PathBuf},
    sync::Arc,
};

use mvm_http::crypto_provider;
use parking_lot::RwLock;
use tokio_rustls::{TlsAcceptor, rustls::ServerConfig};

use super::{
    files::{TlsError, certificates, identity},
    members::{Members, RecordedHosts},
    secret::Shared,
    validity::{Expiry, earliest_expiry},
};
use crate::config::Secret;

/// Takes TLS connections, with the certificate that the files had when they were last read.
#[derive(Debug)]
pub struct ServerTls(RwLock<ActiveCertificate>);

#[derive(Clone, Debug)]
struct ActiveCertificate {
    /// `None` if the certificate derives from a secret.
    files: Option<Files>,
    config: Arc<ServerConfig>,
    expiry: Expiry,
    recorded: Arc<RecordedHosts>,
}

#[derive(Clone, Debug)]
struct Files {
    cert: PathBuf,
    key: PathBuf,
    /// The authorities and hosts of the members, if only they may connect.
    members: Option<(PathBuf, Vec<String>)>,
}

// This type was released with these traits, which parking_lot's locks lack.
impl UnwindSafe for ServerTls {}
impl RefUnwindSafe for ServerTls {}

impl ServerTls {
    /// Reads a certificate with its chain, and its key, both as PEM.
    pub fn open(cert: &Path, key: &Path) -> Result<Self, TlsError> {
        Self::of(Files {
            cert: cert.to_owned(),
            key: key.to_owned(),
            members: None,
        })
    }

    /// Like [`Self::open`], but accepts only nodes that an authority certified for these hosts.
    pub(crate) fn for_members(
        cert: &Path,
        key: &Path,
        ca: &Path,
        hosts: Vec<String>,
    ) -> Result<Self, TlsError> {
        Self::of(Files {
            cert: cert.to_owned(),
            key: key.to_owned(),
            members: Some((ca.to_owned(), hosts)),
        })
    }

    /// Accepts only clients that have the same secret.
    pub(crate) fn for_secret(secret: &Secret) -> Result<Self, TlsError> {
        let config = Shared::new(secret).and_then(|shared| shared.server());
        let config = config.map_err(|error| TlsError::new(Path::new("secret_raft"), error))?;
        Ok(Self(RwLock::new(ActiveCertificate {
            files: None,
            config: Arc::new(config),
            expiry: Expiry::default(),
            recorded: Arc::default(),
        })))
    }

    fn of(files: Files) -> Result<Self, TlsError> {
        Ok(Self(RwLock::new(files.load(Arc::default())?)))
    }

    /// Reads the files again, for connections to come. With an error the certificate stays as it
    /// was: one file may be written before the other.
    pub fn reload(&self) -> Result<(), TlsError> {
        let shown = self.shown();
        if let Some(files) = shown.files {
            self.show(files.load(shown.recorded)?);
        }
        Ok(())
    }

    /// Switches to the certificate and the files of `next`.
    pub fn take_over(&self, next: &Self) {
        self.show(next.shown());
    }

    /// Accepts these hosts as members, besides the configured ones. Reloads do not change them.
    pub(crate) fn set_member_hosts(&self, hosts: Vec<String>) {
        let names = hosts.into_iter().filter_map(|host| host.try_into().ok());
        *self.0.read().recorded.hosts.write() = names.collect();
    }

    /// Waits until a certified host has been refused because it is no known member. Refusals after
    /// a [`Self::take_over`] do not end a wait that began before it.
    pub(crate) async fn wait_for_unlisted_host(&self) {
        self.shown().recorded.unlisted.notified().await;
    }

    pub(crate) fn expiry(&self) -> Expiry {
        self.0.read().expiry
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        let shown = self.0.read();
        TlsAcceptor::from(Arc::clone(&shown.config))
    }

    fn shown(&self) -> ActiveCertificate {
        self.0.read().clone()
    }

    fn show(&self, shown: ActiveCertificate) {
        let mut active = self.0.write();
        let recorded = active.recorded.hosts.read().clone();
        *shown.recorded.hosts.write() = recorded;
        *active = shown;
    }
}

impl Files {
    fn load(self, recorded: Arc<RecordedHosts>) -> Result<ActiveCertificate, TlsError> {
        let (chain, private) = identity(&self.cert, &self.key)?;
        let mut expiry = Expiry {
            chain: earliest_expiry(&chain),
            authorities: None,
        };
        let builder = ServerConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| TlsError::new(Path::new("this host"), error))?;
        let builder = match &self.members {
            Some((ca, hosts)) => {
                expiry.authorities = earliest_expiry(&certificates(ca)?);
                let members = Members::new(ca, hosts, Arc::clone(&recorded))?;
                builder.with_client_cert_verifier(Arc::new(members))
            }
            None => builder.with_no_client_auth(),
        };
        let mut config = builder
            .with_single_cert(chain, private)
            .map_err(|error| TlsError::new(&self.cert, error))?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(ActiveCertificate {
            files: Some(self),
            config: Arc::new(config),
            expiry,
            recorded,
        })
    }
}
