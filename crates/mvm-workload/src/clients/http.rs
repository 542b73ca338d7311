//! JSON over HTTP on one connection, without retries.

use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    Request,
    body::Bytes,
    client::conn::http1::{SendRequest, handshake},
};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;

use super::Trouble;

const BODY_BYTES_MAX: usize = 64 << 20;

/// A server, and the connection to it while there is one.
pub(super) struct Http {
    address: String,
    sender: Option<SendRequest<Full<Bytes>>>,
}

impl Http {
    pub(super) fn new(address: impl Into<String>) -> Http {
        Http {
            address: address.into(),
            sender: None,
        }
    }

    async fn connected(&mut self) -> Result<SendRequest<Full<Bytes>>, String> {
        if let Some(mut sender) = self.sender.take()
            && sender.ready().await.is_ok()
        {
            return Ok(sender);
        }
        let stream = TcpStream::connect(&self.address).await;
        let stream = stream.map_err(|error| error.to_string())?;
        let (mut sender, connection) = handshake(TokioIo::new(stream))
            .await
            .map_err(|error| error.to_string())?;
        tokio::spawn(connection);
        sender.ready().await.map_err(|error| error.to_string())?;
        Ok(sender)
    }

    /// Sends a body, or asks without one; returns status and body.
    pub(super) async fn send(
        &mut self,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(u16, Value), Trouble> {
        let mut sender = self.connected().await.map_err(Trouble::NotDone)?;
        let method = if body.is_some() { "POST" } else { "GET" };
        let text = body.map(Value::to_string).unwrap_or_default();
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", &self.address)
            .header("content-type", "application/json")
            .body(Full::new(Bytes::from(text)))
            .map_err(|error| Trouble::NotDone(error.to_string()))?;
        let unknown = |error: String| Trouble::Unknown(error);
        let response = sender.send_request(request).await;
        let response = response.map_err(|error| unknown(error.to_string()))?;
        let status = response.status().as_u16();
        let body = Limited::new(response.into_body(), BODY_BYTES_MAX);
        let body = body.collect().await;
        let body = body.map_err(|error| unknown(error.to_string()))?.to_bytes();
        self.sender = Some(sender);
        match serde_json::from_slice(&body) {
            Ok(body) => Ok((status, body)),
            // It would be taken for a key without a value, or for a no.
            Err(error) if status == 200 => Err(unknown(format!("the answer is not JSON: {error}"))),
            Err(_) => Ok((status, Value::Null)),
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::json;
    use tokio::{
        io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
        net::TcpListener,
    };

    use super::*;

    /// Answers one request, and returns its body; null if it has none.
    pub(in crate::clients) async fn answer(listener: &TcpListener, answer: &str) -> Value {
        let (stream, _) = listener.accept().await.unwrap();
        let mut stream = BufReader::new(stream);
        let (mut line, mut length) = (String::new(), 0);
        while line != "\r\n" {
            line.clear();
            assert_ne!(stream.read_line(&mut line).await.unwrap(), 0);
            if let Some(told) = line.to_lowercase().strip_prefix("content-length:") {
                length = told.trim().parse().unwrap();
            }
        }
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await.unwrap();
        let length = answer.len();
        let head = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {length}");
        let answer = format!("{head}\r\n\r\n{answer}");
        stream.write_all(answer.as_bytes()).await.unwrap();
        serde_json::from_slice(&body).unwrap_or_default()
    }

    #[tokio::test]
    async fn what_is_no_json_is_no_answer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut http = Http::new(listener.local_addr().unwrap().to_string());
        let body = json!({});
        let (_, told) = tokio::join!(answer(&listener, "{\"kvs\":["), http.send("/", Some(&body)));
        assert!(matches!(told, Err(Trouble::Unknown(_))), "{told:?}");
    }
}
