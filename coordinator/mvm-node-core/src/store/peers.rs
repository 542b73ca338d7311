//! Requests from this node to another, over few and long-lived connections to its port for nodes.
//!
//! Callers must know whether a request was handed over. One that could not be written to any
//! connection was not ([`Exchange::NotSent`]); one that was written and not answered may have been
//! ([`Exchange::Lost`]).

use std::{
    collections::HashMap,
    future::Future,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use hyper::{StatusCode, header};
use mvm_http::{Connection, Full, Request, Response, SendError};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{net::TcpStream, time::timeout_at};

use mvm_queue_core::{Versioned, WIRE_VERSION};
use mvm_store_core::{Addresses, NoAnswer, Sending, Wire};

use super::dial::Dialer;
use crate::{
    config::Secret,
    metrics::{Forwarded, Metrics},
    protocol::{self, DEADLINE_HEADER, REQUEST_ID_HEADER, SECRET_HEADER, Standing},
    reload::Live,
    request,
    tls::ClientTls,
};

/// The time for each address. It is shorter than any deadline, so that an unreachable leader is
/// noticed while there is time to find its successor.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// How long another node may take to say what it is.
pub(super) const STANDING_TIMEOUT: Duration = Duration::from_millis(700);

/// A TLS handshake takes more than one round trip.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Idle connections kept per peer: as many as requests are commonly in flight to a leader.
const IDLE_MAX: usize = 64;

/// Connections that were idle for longer are not used again: the peer closes them some time later,
/// and a request that crosses that would be lost.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The largest answer taken from a peer: a full page of the largest jobs, and then some.
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The result of one request to a peer.
#[derive(Debug)]
pub(crate) enum Exchange<T> {
    /// The peer answered.
    Answered(T),
    /// The peer never got the request, or turned it away unread. It had no effect and never will.
    NotSent {
        /// The error message.
        detail: String,
    },
    /// The request was written and no answer came.
    Lost,
}

/// The connections to all peers.
#[derive(Debug)]
pub(crate) struct Peers {
    nodes: Mutex<HashMap<u64, Arc<Peer>>>,
    secret: Secret,
    /// Without it, peers speak plain HTTP.
    tls: Option<Arc<ClientTls>>,
    metrics: Arc<Metrics>,
}

impl Peers {
    /// Takes the host and port of each peer. Connections are opened on demand.
    pub(crate) fn new(
        addresses: HashMap<u64, (String, u16)>,
        secret: Secret,
        tls: Option<Arc<ClientTls>>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let peers = Self {
            nodes: Mutex::default(),
            secret,
            tls,
            metrics,
        };
        peers.set_addresses(addresses);
        peers
    }

    /// Returns separate connections with the same credentials.
    pub(crate) fn without_addresses(&self) -> Self {
        let (secret, tls) = (self.secret.clone(), self.tls.clone());
        Self::new(HashMap::new(), secret, tls, Arc::clone(&self.metrics))
    }

    /// Replaces the hosts and ports of all peers. An unchanged peer keeps its connections.
    pub(crate) fn set_addresses(&self, addresses: HashMap<u64, (String, u16)>) {
        let mut nodes = self.nodes.lock();
        nodes.retain(|node, peer| {
            let wanted = addresses.get(node);
            wanted.is_some_and(|(host, port)| *host == peer.host && *port == peer.port)
        });
        for (node, (host, port)) in addresses {
            nodes
                .entry(node)
                .or_insert_with(|| Arc::new(Peer::new(host, port)));
        }
    }

    /// Returns a node's standing, if that node answers at its address.
    pub(crate) async fn standing_of(&self, node: u64) -> Option<Standing> {
        let give_up_at = Instant::now() + STANDING_TIMEOUT;
        match self.call(node, protocol::STANDING, &(), give_up_at).await {
            Exchange::Answered(found) => Some(found).filter(|it: &Standing| it.node == node),
            Exchange::NotSent { .. } | Exchange::Lost => None,
        }
    }

    /// Sends `body` to a route of a peer and reads the answer, until `give_up_at`.
    pub(crate) async fn call<Q, A>(
        &self,
        peer: u64,
        path: &str,
        body: &Q,
        give_up_at: Instant,
    ) -> Exchange<A>
    where
        Q: Serialize + Sync,
        A: DeserializeOwned,
    {
        let exchange = self.exchange(peer, path, body, give_up_at).await;
        let result = match &exchange {
            Exchange::Answered(_) => Forwarded::Answered,
            Exchange::NotSent { .. } => Forwarded::NotSent,
            Exchange::Lost => Forwarded::Lost,
        };
        self.metrics.store.forwarded(path, result);
        exchange
    }

    async fn exchange<Q, A>(
        &self,
        peer: u64,
        path: &str,
        body: &Q,
        give_up_at: Instant,
    ) -> Exchange<A>
    where
        Q: Serialize + Sync,
        A: DeserializeOwned,
    {
        let body = match serde_json::to_vec(&Versioned::new(body)) {
            Ok(body) => Bytes::from(body),
            Err(error) => {
                return Exchange::NotSent {
                    detail: error.to_string(),
                };
            }
        };
        let answer = match self.raw(peer, path, body, give_up_at).await {
            Exchange::Answered(answer) => answer,
            Exchange::NotSent { detail } => return Exchange::NotSent { detail },
            Exchange::Lost => return Exchange::Lost,
        };
        match serde_json::from_slice::<Versioned<A>>(&answer) {
            Ok(Versioned {
                version: WIRE_VERSION,
                body,
            }) => Exchange::Answered(body),
            Ok(_) | Err(_) => Exchange::Lost,
        }
    }

    /// Sends bytes to a route of a peer, and reads the bytes of the answer.
    pub(crate) async fn raw(
        &self,
        peer: u64,
        path: &str,
        body: Bytes,
        give_up_at: Instant,
    ) -> Exchange<Bytes> {
        let Some(peer) = self.nodes.lock().get(&peer).cloned() else {
            let detail = format!("node {peer} is not configured");
            return Exchange::NotSent { detail };
        };
        let left = give_up_at.saturating_duration_since(Instant::now());
        let request = match self.request(&peer, path, body, left) {
            Ok(request) => request,
            Err(detail) => return Exchange::NotSent { detail },
        };
        let response = match self.deliver(&peer, request, give_up_at).await {
            Ok(response) => response,
            Err(Failure::NotSent(detail)) => return Exchange::NotSent { detail },
            Err(Failure::Lost) => return Exchange::Lost,
        };
        let status = response.status();
        if status != StatusCode::OK {
            // The address may belong to another node by now.
            peer.dialer.refresh();
        }
        match status {
            StatusCode::OK => Exchange::Answered(response.into_body()),
            // Nothing else is forbidden to a node.
            StatusCode::FORBIDDEN => Exchange::NotSent {
                detail: "it has a different secret_store".into(),
            },
            // Internal routes answer 200 whenever they looked at the request.
            _ => Exchange::NotSent {
                detail: rejection(&response, path),
            },
        }
    }

    fn request(
        &self,
        Peer { host, port, .. }: &Peer,
        path: &str,
        body: Bytes,
        left: Duration,
    ) -> Result<Request<Full<Bytes>>, String> {
        let mut composed = Request::post(path);
        // The other node's log lines carry the name of the same request.
        if let Some(id) = request::current() {
            composed = composed.header(REQUEST_ID_HEADER, id);
        }
        composed
            .header(header::HOST, format!("{host}:{port}"))
            .header(header::CONTENT_TYPE, "application/json")
            .header(SECRET_HEADER, self.secret.expose())
            .header(DEADLINE_HEADER, left.as_millis().to_string())
            .body(Full::new(body))
            .map_err(|error| error.to_string())
    }

    /// Tries the idle connections and then a new one, as long as no byte of the request was
    /// written.
    async fn deliver(
        &self,
        peer: &Peer,
        request: Request<Full<Bytes>>,
        give_up_at: Instant,
    ) -> Result<Response<Bytes>, Failure> {
        loop {
            let ((address, mut connection), is_new) = match peer.take() {
                Some(idle) => (idle, false),
                None => (self.connect(peer, give_up_at).await?, true),
            };
            match until(
                give_up_at,
                connection.send(request.clone(), ANSWER_BYTES_MAX),
            )
            .await
            {
                Some(Ok(response)) => {
                    peer.keep(address, connection);
                    return Ok(response);
                }
                Some(Err(SendError::NotSent(error))) if is_new => {
                    peer.dialer.demote(address);
                    return Err(Failure::NotSent(error.to_string()));
                }
                Some(Err(SendError::NotSent(_))) => continue,
                Some(Err(SendError::OutcomeUnknown(error))) => {
                    tracing::debug!(%address, %error, "connection to a peer ended");
                }
                None => {}
            }
            peer.dialer.demote(address);
            return Err(Failure::Lost);
        }
    }

    async fn connect(
        &self,
        peer: &Peer,
        give_up_at: Instant,
    ) -> Result<(SocketAddr, Connection), Failure> {
        let Peer { host, port, .. } = peer;
        let left = give_up_at.saturating_duration_since(Instant::now());
        // A first look-up leaves some time for the request.
        let connecting = peer
            .dialer
            .connect(left * 3 / 4, |address| self.open(host, address));
        let failed = |error| Failure::NotSent(format!("no connection to {host}:{port}: {error}"));
        within(left, connecting).await.map_err(failed)
    }

    async fn open(&self, host: &str, address: SocketAddr) -> Result<Connection, String> {
        let connecting = async {
            let connected = TcpStream::connect(address).await;
            connected.map_err(|error| error.to_string())
        };
        let stream = within(CONNECT_TIMEOUT, connecting).await?;
        // Requests are small and sensitive to latency.
        stream
            .set_nodelay(true)
            .map_err(|error| error.to_string())?;
        let connection = match &self.tls {
            Some(tls) => {
                let stream = within(HANDSHAKE_TIMEOUT, tls.connect(host, stream)).await?;
                Connection::open(stream).await
            }
            None => Connection::open(stream).await,
        };
        connection.map_err(|error| error.to_string())
    }
}

/// Returns a peer's own reason for rejecting a request, or else the status.
fn rejection(response: &Response<Bytes>, path: &str) -> String {
    match serde_json::from_slice::<mvm_api_core::Problem>(response.body()) {
        Ok(problem) => format!("it reports: {}", problem.detail),
        Err(_) => format!("it returned HTTP {} for {path}", response.status()),
    }
}

/// The addresses of one node, and the connections to it.
#[derive(Debug)]
struct Peer {
    host: String,
    port: u16,
    dialer: Dialer,
    /// Idle connections, each with the time of its last use.
    idle: Mutex<Vec<(SocketAddr, Connection, Instant)>>,
}

impl Peer {
    fn new(host: String, port: u16) -> Self {
        Self {
            dialer: Dialer::new(&host, port),
            host,
            port,
            idle: Mutex::default(),
        }
    }

    fn take(&self) -> Option<(SocketAddr, Connection)> {
        let mut idle = self.idle.lock();
        while let Some((address, connection, since)) = idle.pop() {
            let is_fresh = connection.is_ready() && since.elapsed() < IDLE_TIMEOUT;
            if is_fresh && self.dialer.prefers(address) {
                return Some((address, connection));
            }
        }
        None
    }

    fn keep(&self, address: SocketAddr, connection: Connection) {
        let mut idle = self.idle.lock();
        if !connection.is_closed() && idle.len() < IDLE_MAX {
            idle.push((address, connection, Instant::now()));
        }
    }
}

async fn within<T>(
    limit: Duration,
    connecting: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let late = || Err(format!("timed out after {} ms", limit.as_millis()));
    let connected = tokio::time::timeout(limit, connecting).await;
    connected.unwrap_or_else(|_| late())
}

/// The transport between replicas.
#[derive(Debug)]
pub(super) struct PeerWire {
    pub(super) peers: Arc<Peers>,
    pub(super) configured: Arc<Addresses>,
    pub(super) moved: Live<Addresses>,
}

impl Wire for PeerWire {
    fn configured(&self) -> Arc<Addresses> {
        Arc::clone(&self.configured)
    }

    fn has_moved(&self, node: u64) -> bool {
        self.moved.get().contains_key(&node)
    }

    fn send(&self, node: u64, message: Bytes, within: Duration) -> Sending {
        let peers = Arc::clone(&self.peers);
        Box::pin(async move {
            let give_up_at = Instant::now() + within;
            match peers.raw(node, protocol::STORE, message, give_up_at).await {
                Exchange::Answered(answer) => Ok(answer),
                Exchange::NotSent { detail } => Err(NoAnswer::NotSent(detail)),
                Exchange::Lost => Err(NoAnswer::Lost),
            }
        })
    }
}

enum Failure {
    NotSent(String),
    Lost,
}

/// Returns the output of a future, or `None` at the deadline.
pub(super) async fn until<F: Future>(deadline: Instant, future: F) -> Option<F::Output> {
    timeout_at(deadline.into(), future).await.ok()
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncReadExt as _, net::TcpListener};

    use super::*;

    #[test]
    fn a_rejection_has_the_reason_of_the_peer() {
        let problem = r#"{"type": "t", "title": "t", "status": 400, "detail": "not joined"}"#;
        for (body, expected) in [
            (problem, "it reports: not joined"),
            ("", "it returned HTTP 400 Bad Request for /path"),
        ] {
            let mut response = Response::new(Bytes::from(body));
            *response.status_mut() = StatusCode::BAD_REQUEST;
            assert_eq!(rejection(&response, "/path"), expected);
        }
    }

    #[test]
    fn another_node_hears_the_name_of_the_request() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let port = listener.local_addr().unwrap().port();
            let addresses = HashMap::from([(2, ("127.0.0.1".to_owned(), port))]);
            let peers = Peers::new(addresses, "secret".to_owned().into(), None, Arc::default());
            let give_up_at = Instant::now() + Duration::from_secs(20);
            let call = peers.call::<_, ()>(2, protocol::LEAD, &(), give_up_at);
            let call = request::within("its-name".into(), call);
            let peer = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut heard = Vec::new();
                while !heard.windows(4).any(|window| window == b"\r\n\r\n") {
                    assert!(stream.read_buf(&mut heard).await.unwrap() > 0);
                }
                String::from_utf8(heard).unwrap()
            };
            let (exchange, heard) = tokio::join!(call, peer);
            assert!(
                heard.contains("\r\nx-mvm-request-id: its-name\r\n"),
                "{heard}"
            );
            assert!(
                matches!(exchange, Exchange::Lost),
                "hung up without an answer"
            );
        });
    }
}
