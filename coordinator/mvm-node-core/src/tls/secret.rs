//! Nodes without certificates know each other by a key that they all derive from the secret they share.
//!
//! Both ends show it (RFC 7250) and sign with it, so who does not have the secret can neither connect nor answer.

use std::sync::Arc;

use mvm_http::crypto_provider;
use tokio_rustls::rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme,
    client::{
        AlwaysResolvesClientRawPublicKeys,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key},
    pki_types::{
        CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer,
        UnixTime,
    },
    server::{
        AlwaysResolvesServerRawPublicKeys,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::CertifiedKey,
    version::TLS13,
};

use crate::config::Secret;

/// What is before the 32 bytes of an Ed25519 key in PKCS #8 (RFC 8410).
const ED25519: [u8; 16] = [
    0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20,
];

/// What connections of nodes to nodes are made with.
pub(super) struct Shared {
    key: Arc<CertifiedKey>,
    known: Arc<Known>,
}

impl Shared {
    pub(super) fn new(secret: &Secret) -> Result<Self, Error> {
        let seed = blake3::derive_key(
            "mvm-ci: the key of a cluster's nodes",
            secret.expose().as_bytes(),
        );
        let private = PrivatePkcs8KeyDer::from([&ED25519[..], &seed].concat());
        let provider = crypto_provider();
        let key = provider
            .key_provider
            .load_private_key(PrivateKeyDer::Pkcs8(private))?;
        let public = key
            .public_key()
            .ok_or_else(|| Error::General("the key pair has no public key".into()))?
            .into_owned();
        let shown = CertificateDer::from(public.to_vec());
        Ok(Self {
            key: Arc::new(CertifiedKey::new(vec![shown], key)),
            known: Arc::new(Known {
                public,
                algorithms: provider.signature_verification_algorithms,
            }),
        })
    }

    pub(super) fn client(&self) -> Result<ClientConfig, Error> {
        let shown = AlwaysResolvesClientRawPublicKeys::new(Arc::clone(&self.key));
        let config = ClientConfig::builder_with_provider(crypto_provider())
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&self.known) as _)
            .with_client_cert_resolver(Arc::new(shown));
        Ok(config)
    }

    pub(super) fn server(&self) -> Result<ServerConfig, Error> {
        let shown = AlwaysResolvesServerRawPublicKeys::new(Arc::clone(&self.key));
        let config = ServerConfig::builder_with_provider(crypto_provider())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(Arc::clone(&self.known) as _)
            .with_cert_resolver(Arc::new(shown));
        Ok(config)
    }
}

/// Knows the one key.
#[derive(Debug)]
struct Known {
    public: SubjectPublicKeyInfoDer<'static>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Known {
    fn check(&self, shown: &CertificateDer<'_>) -> Result<(), Error> {
        match **shown == *self.public {
            true => Ok(()),
            false => Err(Error::General(
                "the other node has a different secret_raft".into(),
            )),
        }
    }

    fn signed(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &self.public, signed, &self.algorithms)
    }
}

fn no_tls12() -> Error {
    Error::General("nodes must use TLS 1.3".into())
}

impl ServerCertVerifier for Known {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(end_entity)
            .map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(no_tls12())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        _cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signed(message, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

impl ClientCertVerifier for Known {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(end_entity)
            .map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(no_tls12())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        _cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signed(message, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::{TcpListener, TcpStream},
    };

    use crate::{
        config::Secret,
        tls::{ClientTls, ServerTls},
    };

    /// Whether a word of the client, with its secret, is heard by the server, with its own.
    async fn is_heard(client: &str, server: &str) -> bool {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = ServerTls::for_secret(&Secret::from(server.to_owned())).unwrap();
        let client = ClientTls::for_secret(&Secret::from(client.to_owned())).unwrap();
        let hearing = async {
            let (stream, _) = listener.accept().await.unwrap();
            let mut stream = server.acceptor().accept(stream).await.ok()?;
            let mut word = [0; 4];
            stream.read_exact(&mut word).await.ok()?;
            Some(word)
        };
        let speaking = async {
            let stream = TcpStream::connect(address).await.unwrap();
            let mut stream = client.connect("any.host", stream).await.ok()?;
            stream.write_all(b"word").await.ok()?;
            stream.flush().await.ok()
        };
        tokio::join!(hearing, speaking).0 == Some(*b"word")
    }

    #[tokio::test]
    async fn only_who_has_the_secret_is_heard() {
        assert!(is_heard("a secret of theirs", "a secret of theirs").await);
        assert!(!is_heard("another secret here", "a secret of theirs").await);
    }
}
