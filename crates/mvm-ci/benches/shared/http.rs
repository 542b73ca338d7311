//! One HTTP connection to a node, which is kept.

use std::net::Ipv4Addr;

use axum::http::{Method, StatusCode, header::CONTENT_TYPE, request::Builder};
use mvm_http::{Bytes, Connection, Full, Request};
use serde_json::Value;
use tokio::net::TcpStream;

/// A connection.
pub(crate) struct Http {
    connection: Connection,
}

impl Http {
    /// Connects to a port on loopback; nothing if nobody listens there.
    pub(crate) async fn connect(port: u16) -> Option<Self> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.ok()?;
        stream.set_nodelay(true).unwrap();
        let connection = Connection::open(stream).await.unwrap();
        Some(Self { connection })
    }

    pub(crate) async fn get(&mut self, path: &str) -> (StatusCode, Bytes) {
        self.call(Method::GET, path, Bytes::new()).await
    }

    /// Posts JSON, and reads the JSON of an answer that is a success.
    pub(crate) async fn post(&mut self, path: &str, body: &Value) -> Value {
        serde_json::from_slice(&self.post_text(path, body.to_string()).await).unwrap()
    }

    /// Posts JSON as text, and returns an answer that is a success.
    pub(crate) async fn post_text(&mut self, path: &str, body: String) -> Bytes {
        let (status, answer) = self.call(Method::POST, path, body.into()).await;
        assert!(
            status.is_success(),
            "POST {path}: {status}: {}",
            String::from_utf8_lossy(&answer)
        );
        answer
    }

    /// Posts JSON, again and again under one name until it is known to have been done; says how often it had to be repeated.
    pub(crate) async fn post_surely(&mut self, path: &str, body: &Value, name: &str) -> u64 {
        let body = Bytes::from(body.to_string());
        let mut repeats = 0;
        loop {
            let request = Self::request(Method::POST, path).header("idempotency-key", name);
            let (status, answer) = self.send(request, body.clone()).await;
            if status.is_success() {
                return repeats;
            }
            let told = String::from_utf8_lossy(&answer);
            let may_be_repeated = [StatusCode::SERVICE_UNAVAILABLE, StatusCode::GATEWAY_TIMEOUT];
            assert!(
                may_be_repeated.contains(&status),
                "POST {path}: {status}: {told}"
            );
            repeats += 1;
        }
    }

    pub(crate) fn request(method: Method, path: &str) -> Builder {
        Request::builder()
            .method(method)
            .uri(path)
            .header("host", "localhost")
            .header(CONTENT_TYPE, "application/json")
    }

    async fn call(&mut self, method: Method, path: &str, body: Bytes) -> (StatusCode, Bytes) {
        self.send(Self::request(method, path), body).await
    }

    pub(crate) async fn send(&mut self, request: Builder, body: Bytes) -> (StatusCode, Bytes) {
        let request = request.body(Full::new(body)).unwrap();
        let response = self.connection.send(request, usize::MAX).await.unwrap();
        (response.status(), response.into_body())
    }
}
