//! Certificates of registries, with the rules of Docker and Podman.
//!
//! In `certs.d/HOST`, `*.crt` adds to the host's certificate authorities, and `NAME.cert` with
//! `NAME.key` is a client certificate.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use mvm_http::crypto_provider;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{WebPkiServerVerifier, verify_server_name};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    self, AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore,
    SignatureScheme,
};

use super::failure::Failure;

/// Returns the settings for connections to `host`. The authorities of `registry` also count for its
/// token service and its redirects, but its client certificate does not go there.
pub(super) fn config(
    folders: &[PathBuf],
    host: &str,
    registry: &str,
) -> Result<ClientConfig, Failure> {
    let native = rustls_native_certs::load_native_certs();
    for error in native.errors {
        tracing::warn!("skipped certificates of the host: {error}");
    }
    let mut trusted = native.certs;
    for path in [host, registry]
        .iter()
        .flat_map(|host| files(folders, host, "crt"))
    {
        match certificates(&path) {
            Ok(more) => trusted.extend(more),
            Err(error) => tracing::warn!("skipped {}: {error}", path.display()),
        }
    }
    let verifier = Verifier::new(trusted).ok_or_else(|| Failure::Untrusted(host.to_owned()))?;
    let builder = ClientConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    for path in files(folders, host, "cert") {
        let config = certificates(&path).and_then(|chain| {
            let key = PrivateKeyDer::from_pem_file(path.with_extension("key"))?;
            Ok(builder.clone().with_client_auth_cert(chain, key)?)
        });
        match config {
            Ok(config) => return Ok(config),
            Err(error) => tracing::warn!("skipped {} and its key: {error}", path.display()),
        }
    }
    Ok(builder.with_no_client_auth())
}

/// Returns the failure for an error that a certificate caused.
pub(super) fn failure(mut error: &(dyn Error + 'static), host: &str) -> Option<Failure> {
    while !error.is::<rustls::Error>() {
        error = match error.downcast_ref::<io::Error>() {
            // Its `source` skips the error that it wraps.
            Some(wrapper) => wrapper.get_ref()?,
            None => error.source()?,
        };
    }
    let host = host.to_owned();
    match error.downcast_ref()? {
        rustls::Error::InvalidCertificate(why) if lacks_authority(why) => {
            Some(Failure::Untrusted(host))
        }
        rustls::Error::InvalidCertificate(why) => {
            Some(Failure::InvalidCertificate(host, why.to_string()))
        }
        rustls::Error::AlertReceived(
            AlertDescription::CertificateRequired
            | AlertDescription::BadCertificate
            | AlertDescription::UnknownCA,
        ) => Some(Failure::ClientCertificate(host)),
        _ => None,
    }
}

fn files(folders: &[PathBuf], host: &str, extension: &str) -> Vec<PathBuf> {
    // A URL omits the default port, but an image's name and its folder may have it.
    let listings = folders
        .iter()
        .flat_map(|folder| [folder.join(host), folder.join(format!("{host}:443"))])
        .filter_map(|folder| fs::read_dir(folder).ok());
    let paths = listings.flatten().flatten().map(|entry| entry.path());
    paths
        .filter(|path| path.extension().is_some_and(|found| found == extension))
        .collect()
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Box<dyn Error>> {
    let found: Vec<_> = CertificateDer::pem_file_iter(path)?.collect::<Result<_, _>>()?;
    match found.is_empty() {
        true => Err("it has no certificate in PEM format".into()),
        false => Ok(found),
    }
}

/// Whether no known authority has issued the certificate, or it is an authority's own. webpki
/// reports these only after it has checked the certificate's dates.
fn lacks_authority(error: &CertificateError) -> bool {
    match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => true,
        CertificateError::Other(other) => matches!(
            other.0.downcast_ref(),
            Some(webpki::Error::CaUsedAsEndEntity)
        ),
        _ => false,
    }
}

/// Also accepts a server's certificate that is itself trusted, such as that of `openssl req -x509`.
#[derive(Debug)]
struct Verifier {
    standard: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl Verifier {
    /// Returns `None` if no certificate is trusted.
    fn new(trusted: Vec<CertificateDer<'static>>) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let standard = WebPkiServerVerifier::builder_with_provider(roots.into(), crypto_provider())
            .build()
            .ok()?;
        Some(Self { standard, trusted })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        match self
            .standard
            .verify_server_cert(certificate, chain, name, ocsp, now)
        {
            Err(rustls::Error::InvalidCertificate(why))
                if lacks_authority(&why) && self.trusted.contains(certificate) =>
            {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.standard
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.standard
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}
