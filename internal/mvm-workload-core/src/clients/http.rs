//! JSON over HTTP on one connection, without retries.

use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    Request,
    body::Bytes,
    client::conn::http1::{SendRequest, handshake},
};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::{net::TcpStream, task::JoinSet};

use super::{Trouble, deadline::Deadline};

const BODY_BYTES_MAX: usize = 64 << 20;

/// A server, and the connection to it while there is one.
pub(super) struct Http {
    address: String,
    /// A harmless path to request first on each connection. A forwarded port also accepts connections while its server is down or
    /// paused, and each change that is sent there would end as `info`.
    greeting: &'static str,
    connection: Option<Connection>,
}

struct Connection {
    sender: SendRequest<Full<Bytes>>,
    /// Dropping this closes the socket.
    _driver: JoinSet<hyper::Result<()>>,
}

impl Http {
    pub(super) fn new(address: &str, greeting: &'static str) -> Http {
        Http {
            address: address.to_owned(),
            greeting,
            connection: None,
        }
    }

    /// Sends a POST with a body, or a GET without one, and returns the response's status and body. Only a success keeps the connection.
    pub(super) async fn send(
        &mut self,
        path: &str,
        body: Option<&Value>,
        deadline: Deadline,
    ) -> Result<(u16, Value), Trouble> {
        let mut connection = deadline.connect(self.connect()).await?;
        let (status, body) = deadline
            .request(connection.exchange(&self.address, path, body))
            .await?;
        let is_success = (200..300).contains(&status);
        match serde_json::from_slice(&body) {
            Ok(body) => {
                self.connection = is_success.then_some(connection);
                Ok((status, body))
            }
            // It would be taken for a key without a value, or for a failed comparison.
            Err(error) if is_success => Err(Trouble::Unknown(format!(
                "the response is not JSON: {error}"
            ))),
            Err(_) => Ok((status, Value::Null)),
        }
    }

    async fn connect(&mut self) -> Result<Connection, Trouble> {
        if let Some(mut connection) = self.connection.take()
            && connection.sender.ready().await.is_ok()
        {
            return Ok(connection);
        }
        let stream = TcpStream::connect(&self.address)
            .await
            .map_err(Trouble::unknown)?;
        let (sender, driver) = handshake(TokioIo::new(stream))
            .await
            .map_err(Trouble::unknown)?;
        let mut connection = Connection {
            sender,
            _driver: JoinSet::from_iter([driver]),
        };
        connection
            .exchange(&self.address, self.greeting, None)
            .await?;
        Ok(connection)
    }
}

impl Connection {
    async fn exchange(
        &mut self,
        host: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(u16, Bytes), Trouble> {
        let request = Request::builder()
            .method(if body.is_some() { "POST" } else { "GET" })
            .uri(path)
            .header("host", host)
            .header("content-type", "application/json")
            .body(Full::from(body.map(Value::to_string).unwrap_or_default()))
            .map_err(|error| Trouble::NotDone(error.to_string()))?;
        let ready = self.sender.ready().await;
        ready.map_err(|error| Trouble::NotDone(error.to_string()))?;
        let response = self
            .sender
            .send_request(request)
            .await
            .map_err(Trouble::unknown)?;
        let status = response.status().as_u16();
        let body = Limited::new(response.into_body(), BODY_BYTES_MAX)
            .collect()
            .await;
        Ok((status, body.map_err(Trouble::unknown)?.to_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{
        super::mock::{Mock, Reply, brief, patient},
        *,
    };

    #[tokio::test]
    async fn a_response_that_is_not_json_is_unknown() {
        let server = Mock::http(|_, _| Reply::with("{\"kvs\":[")).await;
        let sent = Http::new(&server.address, "/")
            .send("/put", None, patient())
            .await;
        assert!(matches!(sent, Err(Trouble::Unknown(_))), "{sent:?}");
    }

    #[tokio::test]
    async fn nothing_is_sent_to_a_server_that_is_down_or_paused() {
        for reply in [Reply::Close, Reply::Silence] {
            let server = Mock::http(move |_, _| reply.clone()).await;
            let sent = Http::new(&server.address, "/")
                .send("/put", None, brief())
                .await;
            assert!(matches!(sent, Err(Trouble::NotDone(_))), "{sent:?}");
        }
    }

    #[tokio::test]
    async fn a_connection_is_kept_until_a_timeout() {
        let server = Mock::http(|path, _| match path {
            "/slow" => Reply::Silence,
            _ => Reply::with("1"),
        })
        .await;
        let mut http = Http::new(&server.address, "/");
        for connections in [1, 2] {
            for _ in 0..2 {
                assert_eq!(
                    http.send("/get", None, patient()).await,
                    Ok((200, json!(1)))
                );
            }
            assert_eq!(server.connections(), connections);
            let sent = http.send("/slow", None, brief()).await;
            assert!(matches!(sent, Err(Trouble::Unknown(_))), "{sent:?}");
        }
    }
}
