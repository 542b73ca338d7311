//! Scripted servers on loopback, for the tests of the clients.

use std::{
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

use super::{Client, deadline::Deadline, respond};
use crate::protocol::{Answer, Call};

type Stream = BufReader<TcpStream>;

/// A deadline that a saturated host meets.
pub(super) fn patient() -> Deadline {
    Deadline::after(Duration::from_secs(60))
}

/// A deadline for requests that get no response.
pub(super) fn brief() -> Deadline {
    Deadline::after(Duration::from_millis(50))
}

/// An operation on the key `k1`.
pub(super) fn call(f: &str, value: Value) -> Call {
    let (f, key) = (f.to_owned(), json!("k1"));
    Call {
        f,
        key,
        value,
        age: 0,
    }
}

pub(super) async fn run(client: &mut impl Client, f: &str, value: Value) -> Answer {
    respond(client, &call(f, value), patient()).await
}

/// A server's reaction to a request.
#[derive(Clone)]
pub(super) enum Reply {
    With(Vec<u8>),
    Close,
    Silence,
}

impl Reply {
    pub(super) fn with(bytes: impl Into<Vec<u8>>) -> Reply {
        Reply::With(bytes.into())
    }
}

#[derive(Clone, Copy)]
enum Wire {
    JsonClient,
    Redis,
    Postgres,
}

/// A server that runs until it is dropped.
pub(super) struct Mock {
    pub(super) address: String,
    connections: Arc<AtomicUsize>,
    _task: JoinSet<()>,
}

impl Mock {
    /// The script gets the path and the body of a request, and returns the body of the response.
    /// One that begins with the key `error` gets the status 503.
    pub(super) async fn http(
        mut script: impl FnMut(&str, Value) -> Reply + Send + 'static,
    ) -> Mock {
        Mock::start(Wire::JsonClient, move |request| {
            let (path, body) = request.split_once(' ').unwrap();
            match script(path, serde_json::from_str(body).unwrap_or_default()) {
                Reply::With(body) => {
                    let status = if body.starts_with(br#"{"error""#) {
                        "503 Unavailable"
                    } else {
                        "200 OK"
                    };
                    let head = format!(
                        "HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n",
                        body.len()
                    );
                    Reply::With([head.into_bytes(), body].concat())
                }
                other => other,
            }
        })
        .await
    }

    /// The script gets the words of a command, joined by spaces.
    pub(super) async fn redis(script: impl FnMut(&str) -> Reply + Send + 'static) -> Mock {
        Mock::start(Wire::Redis, script).await
    }

    /// The script gets a query, and returns all messages of the response.
    pub(super) async fn postgres(script: impl FnMut(&str) -> Reply + Send + 'static) -> Mock {
        Mock::start(Wire::Postgres, script).await
    }

    /// Returns the number of connections that the server has accepted.
    pub(super) fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }

    async fn start(wire: Wire, script: impl FnMut(&str) -> Reply + Send + 'static) -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let connections = Arc::new(AtomicUsize::new(0));
        let (count, script) = (connections.clone(), Arc::new(Mutex::new(script)));
        let accept = async move {
            let mut sessions = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                count.fetch_add(1, Ordering::SeqCst);
                sessions.spawn(serve(wire, BufReader::new(stream), script.clone()));
            }
        };
        let _task = JoinSet::from_iter([accept]);
        Mock {
            address,
            connections,
            _task,
        }
    }
}

async fn serve(
    wire: Wire,
    mut stream: Stream,
    script: Arc<Mutex<impl FnMut(&str) -> Reply>>,
) -> io::Result<()> {
    if matches!(wire, Wire::Postgres) {
        // The startup message gets AuthenticationOk and ReadyForQuery.
        postgres_body(&mut stream).await?;
        stream.write_all(b"R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I").await?;
    }
    loop {
        let request = match wire {
            Wire::JsonClient => http_request(&mut stream).await?,
            Wire::Redis => redis_request(&mut stream).await?,
            Wire::Postgres => {
                stream.read_u8().await?;
                postgres_body(&mut stream).await?
            }
        };
        let reply = script.lock().unwrap()(&request);
        match reply {
            Reply::With(bytes) => stream.write_all(&bytes).await?,
            Reply::Close => return Ok(()),
            Reply::Silence => std::future::pending().await,
        }
    }
}

async fn http_request(stream: &mut Stream) -> io::Result<String> {
    let first = line(stream).await?;
    let mut length = 0;
    loop {
        let header = line(stream).await?;
        if let Some(value) = header.strip_prefix("content-length: ") {
            length = value.parse().unwrap();
        } else if header.is_empty() {
            let path = first.split(' ').nth(1).unwrap();
            return Ok(format!("{path} {}", bytes(stream, length).await?));
        }
    }
}

async fn redis_request(stream: &mut Stream) -> io::Result<String> {
    let mut words = Vec::new();
    for _ in 0..line(stream).await?[1..].parse().unwrap() {
        line(stream).await?;
        words.push(line(stream).await?);
    }
    Ok(words.join(" "))
}

async fn postgres_body(stream: &mut Stream) -> io::Result<String> {
    let length = stream.read_u32().await? as usize - 4;
    Ok(bytes(stream, length).await?.replace('\0', ""))
}

async fn line(stream: &mut Stream) -> io::Result<String> {
    let line = stream.lines().next_line().await?;
    line.ok_or(io::ErrorKind::UnexpectedEof.into())
}

async fn bytes(stream: &mut Stream, length: usize) -> io::Result<String> {
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).await?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
