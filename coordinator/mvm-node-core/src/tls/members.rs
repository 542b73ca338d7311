//! Other nodes connect with a certificate for the host of a member, by the authority that all share.
//!
//! It is the one that the node shows as a server, so nodes need no second one, and one for somebody else opens nothing.

use std::{path::Path, sync::Arc};

use mvm_http::crypto_provider;
use parking_lot::RwLock;
use tokio::sync::Notify;
use tokio_rustls::rustls::{
    CertificateError::{NotValidForName, NotValidForNameContext},
    DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};

use super::files::{TlsError, authorities};

/// The part of a verifier that changes while the node runs.
#[derive(Debug, Default)]
pub(super) struct RecordedHosts {
    /// The hosts in the cluster's own record of its members.
    pub(super) hosts: RwLock<Vec<ServerName<'static>>>,
    /// Notified when a certificate is refused only because its host is no known member.
    pub(super) unlisted: Notify,
}

/// Knows the nodes of a cluster.
#[derive(Debug)]
pub(super) struct Members {
    hosts: Vec<ServerName<'static>>,
    recorded: Arc<RecordedHosts>,
    verifier: Arc<WebPkiServerVerifier>,
}

impl Members {
    /// Nodes on these hosts, certified by the authorities of a file.
    pub(super) fn new(
        ca: &Path,
        hosts: &[String],
        recorded: Arc<RecordedHosts>,
    ) -> Result<Self, TlsError> {
        let verifier = WebPkiServerVerifier::builder_with_provider(
            Arc::new(authorities(ca)?),
            crypto_provider(),
        );
        let hosts = hosts.iter().map(|host| ServerName::try_from(host.clone()));
        Ok(Self {
            recorded,
            verifier: verifier.build().map_err(|error| TlsError::new(ca, error))?,
            hosts: hosts
                .collect::<Result<_, _>>()
                .map_err(|error| TlsError::new(ca, error))?,
        })
    }
}

impl ClientCertVerifier for Members {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let mut refused = Error::General("no member has this certificate".into());
        for host in self.hosts.iter().chain(&*self.recorded.hosts.read()) {
            let verified =
                self.verifier
                    .verify_server_cert(end_entity, intermediates, host, &[], now);
            match verified {
                Ok(_) => return Ok(ClientCertVerified::assertion()),
                Err(error) => refused = error,
            }
        }
        // rustls checks the name only after the chain.
        if let Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }) = refused
        {
            self.recorded.unlisted.notify_one();
        }
        Err(refused)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier.verify_tls12_signature(message, cert, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier.verify_tls13_signature(message, cert, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.supported_verify_schemes()
    }
}
