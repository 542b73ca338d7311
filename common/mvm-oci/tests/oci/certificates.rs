//! Registries with their own certificates.

use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{NoClientAuth, WebPkiClientVerifier};
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

use crate::build::{Place, TestImage};
use crate::mock::{Server, serve};

/// Makes a certificate as `openssl req -x509` does.
fn authority(name: &str, last_year: i32) -> CertifiedIssuer<'static, KeyPair> {
    mvm_http::install_crypto_provider();
    let mut parameters = CertificateParams::new([name.to_owned()]).unwrap();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.not_after = rcgen::date_time_ymd(last_year, 1, 1);
    CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap()
}

/// Starts a registry behind TLS. Returns its host, and a place that is also its `certs.d`.
async fn registry(
    certificate: &CertificateDer<'static>,
    key: &KeyPair,
    clients: Arc<dyn ClientCertVerifier>,
) -> (String, Place) {
    let plain = Server::start(|request| serve(&TestImage::with("x"), request)).await;
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let config = ServerConfig::builder_with_provider(mvm_http::crypto_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(clients)
        .with_single_cert(vec![certificate.clone()], key);
    let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let host = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        loop {
            if let Ok(mut outer) = acceptor.accept(listener.accept().await.unwrap().0).await {
                let mut inner = TcpStream::connect(&plain.host).await.unwrap();
                let _ = tokio::io::copy_bidirectional(&mut outer, &mut inner).await;
            }
        }
    });
    let mut place = Place::new();
    place.options.certificate_folders = vec![place.path("")];
    (host, place)
}

#[tokio::test]
async fn a_self_signed_certificate_must_be_trusted_for_its_host() {
    let own = authority("127.0.0.1", 4000);
    let (host, place) = registry(own.der(), own.key(), Arc::new(NoClientAuth)).await;
    let image = format!("{host}/a:1");
    place.write("other.test/ca.crt", own.pem());
    place.write(
        &format!("{host}/alike.crt"),
        authority("127.0.0.1", 4000).pem(),
    );
    let at_once = format!("from {host}: the certificate of {host} is not trusted; if you");
    place.refuses(&image, &at_once).await;
    place.write(&format!("{host}/ca.crt"), own.pem());
    assert_eq!(place.root(&image).await, ["f=x"]);
}

#[tokio::test]
async fn a_trusted_certificate_needs_the_right_name_and_dates() {
    for (own, why) in [
        (authority("other.test", 4000), "not valid for name"),
        (authority("127.0.0.1", 2000), "expired"),
    ] {
        let (host, place) = registry(own.der(), own.key(), Arc::new(NoClientAuth)).await;
        place.write(&format!("{host}/ca.crt"), own.pem());
        place.refuses(&format!("{host}/a:1"), why).await;
    }
}

#[tokio::test]
async fn a_private_authority_and_a_client_certificate_are_used() {
    let (issuer, key) = (authority("ca.test", 4000), KeyPair::generate().unwrap());
    let parameters = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let issued = parameters.signed_by(&key, &issuer).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(issuer.der().clone()).unwrap();
    let clients =
        WebPkiClientVerifier::builder_with_provider(roots.into(), mvm_http::crypto_provider())
            .build()
            .unwrap();
    let (host, place) = registry(issued.der(), &key, clients).await;
    place.write(&format!("{host}/ca.crt"), issuer.pem());
    place.write(&format!("{host}/client.cert"), issued.pem());
    place.write(&format!("{host}/client.key"), key.serialize_pem());
    assert_eq!(place.root(&format!("{host}/a:1")).await, ["f=x"]);
}
