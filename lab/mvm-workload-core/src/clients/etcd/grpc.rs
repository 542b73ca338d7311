//! gRPC calls to etcd on one connection, without retries. Callers limit the time of each.

use bytes::{Bytes, BytesMut};
use h2::{RecvStream, SendStream, client::SendRequest};
use hyper::{HeaderMap, Request};
use tokio::{net::TcpStream, task::JoinSet};

use super::protobuf::Message;
use crate::clients::ClientError;

/// Far above the 64 KiB of a call, so that calls that are not read do not hold up the others.
const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;
const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// Each message follows a flag for compression, and its length.
const PREFIX_BYTES: usize = 5;
/// The errors of a request that needs a new token, as after a restart of the server.
const TOKEN_ERRORS: [&str; 3] = [
    "user name is empty",
    "invalid auth token",
    "revision of auth store is old",
];
pub(super) const DENIED: &str = "permission denied";
const REFUSALS: [&str; 2] = ["authentication failed", DENIED];
/// A learner refuses all but local reads and its status.
pub(super) const LEARNER_ERROR: &str = "rpc not supported for learner";
/// The server reports these before it proposes a change. After others, such as a timeout or the
/// loss of its leader, the change may still be applied.
const UNPROPOSED: [&str; 3] = [LEARNER_ERROR, "too many requests", "request is too large"];

impl From<h2::Error> for ClientError {
    fn from(error: h2::Error) -> ClientError {
        ClientError::unknown(error)
    }
}

pub(super) struct Channel {
    requests: SendRequest<Bytes>,
    pub(super) token: Option<String>,
    /// Dropping this closes the socket.
    driver: JoinSet<Result<(), h2::Error>>,
}

impl Channel {
    pub(super) async fn open(address: &str, token: Option<String>) -> Result<Channel, ClientError> {
        let socket = TcpStream::connect(address).await;
        let socket = socket.map_err(ClientError::unknown)?;
        socket.set_nodelay(true).map_err(ClientError::unknown)?;
        let mut builder = h2::client::Builder::new();
        builder.initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        let (requests, connection) = builder.handshake::<_, Bytes>(socket).await?;
        Ok(Channel {
            requests,
            token,
            driver: JoinSet::from_iter([connection]),
        })
    }

    pub(super) fn is_closed(&mut self) -> bool {
        self.driver.try_join_next().is_some() || self.driver.is_empty()
    }

    /// Makes a call with one request and one response.
    pub(super) async fn unary(&self, method: &str, request: &[u8]) -> Result<Message, ClientError> {
        let mut rpc = self.start(method, request, true).await?;
        let response = rpc.receive().await?;
        rpc.finish().await?;
        Message::parse(&response)
    }

    /// Begins a call that streams in both directions.
    pub(super) async fn streaming(&self, method: &str, first: &[u8]) -> Result<Rpc, ClientError> {
        self.start(method, first, false).await
    }

    async fn start(&self, method: &str, first: &[u8], is_last: bool) -> Result<Rpc, ClientError> {
        let mut head = Request::post(format!("http://etcd/etcdserverpb.{method}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        if let Some(token) = &self.token {
            head = head.header("token", token);
        }
        let head = head.body(()).map_err(ClientError::unknown)?;
        let requests = self.requests.clone().ready().await;
        let mut requests = requests.map_err(|error| ClientError::NotDone(error.to_string()))?;
        let (response, mut output) = requests.send_request(head, false)?;
        output.send_data(framed(first), is_last)?;
        let response = response.await?;
        check_status(response.headers())?;
        Ok(Rpc {
            output,
            input: response.into_body(),
            buffer: BytesMut::new(),
        })
    }
}

/// A call in progress. Dropping it cancels the call.
pub(super) struct Rpc {
    output: SendStream<Bytes>,
    input: RecvStream,
    buffer: BytesMut,
}

impl Rpc {
    pub(super) fn send(&mut self, message: &[u8]) -> Result<(), ClientError> {
        Ok(self.output.send_data(framed(message), false)?)
    }

    /// Waits for the next message. Cancel safe.
    pub(super) async fn receive(&mut self) -> Result<Bytes, ClientError> {
        loop {
            if let Some(&[_, a, b, c, d]) = self.buffer.first_chunk::<PREFIX_BYTES>() {
                let length = u32::from_be_bytes([a, b, c, d]) as usize;
                if length > MESSAGE_BYTES_MAX {
                    return Err(ClientError::unknown("the response is too large"));
                }
                if self.buffer.len() >= PREFIX_BYTES + length {
                    let frame = self.buffer.split_to(PREFIX_BYTES + length);
                    return Ok(frame.freeze().slice(PREFIX_BYTES..));
                }
            }
            let Some(data) = self.input.data().await.transpose()? else {
                self.finish().await?;
                return Err(ClientError::unknown("the server ended the call"));
            };
            self.input.flow_control().release_capacity(data.len())?;
            self.buffer.extend_from_slice(&data);
        }
    }

    async fn finish(&mut self) -> Result<(), ClientError> {
        while self.input.data().await.transpose()?.is_some() {}
        check_status(&self.input.trailers().await?.unwrap_or_default())
    }
}

pub(super) fn framed(message: &[u8]) -> Bytes {
    let mut frame = vec![0_u8];
    frame.extend((message.len() as u32).to_be_bytes());
    frame.extend_from_slice(message);
    frame.into()
}

/// An error is in the trailers, or in the headers of a response without messages.
fn check_status(headers: &HeaderMap) -> Result<(), ClientError> {
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    match header("grpc-status") {
        None | Some("0") => Ok(()),
        Some(status) => {
            let message = header("grpc-message").unwrap_or("no reason given");
            Err(classify(format!("gRPC status {status}: {message}")))
        }
    }
}

fn classify(why: String) -> ClientError {
    if is_among(&why, &TOKEN_ERRORS) || is_among(&why, &REFUSALS) {
        ClientError::Unauthorized(why)
    } else if is_among(&why, &UNPROPOSED) {
        ClientError::NotDone(why)
    } else {
        ClientError::Unknown(why)
    }
}

pub(super) fn needs_token(error: &ClientError) -> bool {
    is_among(&error.to_string(), &TOKEN_ERRORS)
}

fn is_among(error: &str, messages: &[&str]) -> bool {
    let mut messages = messages.iter();
    messages.any(|message| error.contains(&format!("etcdserver: {message}")))
}
