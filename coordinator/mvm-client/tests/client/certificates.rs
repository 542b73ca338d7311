//! Servers whose certificates are not accepted: to ask them again would not help.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use mvm_client::{Cause, Client, ClientError, Consistency, Options, Stats};
use rcgen::{CertificateParams, KeyPair};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::{
    TlsAcceptor,
    rustls::{ServerConfig, pki_types::PrivatePkcs8KeyDer},
};

/// A new certificate for a host, and what serves with it.
fn certified(host: &str) -> (String, TlsAcceptor) {
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec![host.to_owned()]).unwrap();
    let certificate = params.self_signed(&key).unwrap();
    let private = PrivatePkcs8KeyDer::from(key.serialize_der());
    let config = ServerConfig::builder_with_provider(mvm_http::crypto_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], private.into())
        .unwrap();
    (certificate.pem(), TlsAcceptor::from(Arc::new(config)))
}

async fn serve(acceptor: &TlsAcceptor, stream: TcpStream) -> std::io::Result<()> {
    let mut stream = acceptor.accept(stream).await?;
    stream.read_buf(&mut Vec::new()).await?;
    let body = r#"{"counts": {}, "total": 0}"#;
    let length = body.len();
    let head = format!("HTTP/1.1 200 X\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
    stream.write_all((head + body).as_bytes()).await?;
    stream.shutdown().await
}

/// Asks a server on 127.0.0.1 that has this certificate; returns how often it was connected to as well.
async fn ask(acceptor: TlsAcceptor, trusted: &str) -> (Result<Stats, ClientError>, usize) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let connections = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&connections);
    let server = tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            count.fetch_add(1, Ordering::Relaxed);
            // Who does not accept the certificate leaves.
            let _ = serve(&acceptor, stream).await;
        }
    });
    let options = Options {
        ca_pem: Some(trusted.into()),
        ..Options::new(vec![url.parse().unwrap()])
    };
    let client = Client::new(options).unwrap();
    let answer = client.stats(Consistency::Linearizable).await;
    server.abort();
    (answer, connections.load(Ordering::Relaxed))
}

#[tokio::test]
async fn a_server_that_cannot_be_trusted_is_asked_once() {
    let (own, acceptor) = certified("127.0.0.1");
    let (other, elsewhere) = certified("elsewhere.test");
    let (answer, _) = ask(acceptor.clone(), &own).await;
    assert_eq!(answer.unwrap().total, 0);
    for (acceptor, trusted) in [(acceptor, &other), (elsewhere, &other)] {
        let (answer, connections) = ask(acceptor, trusted).await;
        let error = answer.unwrap_err();
        let ClientError::Unreachable { causes, .. } = &error else {
            panic!("{error:?}");
        };
        assert!(
            matches!(causes[0].cause, Cause::Untrusted { .. }),
            "{causes:?}"
        );
        assert_eq!(connections, 1, "{error}");
    }
}
