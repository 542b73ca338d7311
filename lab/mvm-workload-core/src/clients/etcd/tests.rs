//! The etcd client against scripted servers, in states that real ones rarely have.

use std::sync::atomic::{AtomicUsize, Ordering};

use hyper::Response;
use tokio::net::TcpListener;

use super::{super::mock::run, protobuf::bytes, *};

/// Returns the address of a server that ends with the test. `script` gets all but its status,
/// and that too if `id` is 0.
async fn server(
    [id, leader, term]: [u64; 3],
    script: impl Fn(Message) -> Result<Vec<u8>, String> + Copy + Send + Sync + 'static,
) -> String {
    let serve = move |socket| async move {
        let mut calls = h2::server::handshake(socket).await.unwrap();
        while let Some(Ok((mut request, mut reply))) = calls.accept().await {
            tokio::spawn(async move {
                let body = request.body_mut().data().await.unwrap().unwrap();
                let result = if id != 0 && request.uri().path().ends_with(STATUS) {
                    let header = bytes(1, integer(2, id));
                    Ok([header, integer(4, leader), integer(6, term)].concat())
                } else {
                    script(Message::parse(&body[5..]).unwrap())
                };
                let mut head = Response::builder();
                if let Err(why) = &result {
                    head = head.header("grpc-status", 14).header("grpc-message", why);
                }
                let mut output = reply.send_response(head.body(()).unwrap(), false)?;
                output.send_data(grpc::framed(&result.unwrap_or_default()), true)
            });
        }
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(serve(socket));
        }
    });
    address
}

#[tokio::test]
async fn a_change_fails_only_if_it_was_not_proposed() {
    let echo = |put: Message| Err(format!("etcdserver: {}", put.text(field::PUT_VALUE)));
    let address = server([1; 3], echo).await;
    let mut etcd = Etcd::new(ClientConfig::at(DataModel::Register, &[&address]));
    for (error, end) in [
        ("too many requests", protocol::Completion::Fail),
        ("no leader", protocol::Completion::Info),
        ("mvcc: database space exceeded", protocol::Completion::Info),
    ] {
        assert_eq!(run(&mut etcd, "store", error.into()).await.end, end);
    }
}

#[tokio::test]
async fn a_user_needs_no_permission_for_the_status() {
    for (error, opens) in [(DENIED, true), ("user name is empty", false)] {
        let address = server([0; 3], move |_| Err(format!("etcdserver: {error}"))).await;
        let mut etcd = Etcd::new(ClientConfig::at(DataModel::Register, &[&address]));
        let answer = run(&mut etcd, protocol::OPEN, Value::Null).await;
        assert_eq!(answer.end == protocol::Completion::Ok, opens);
    }
}

#[tokio::test]
async fn a_deposed_leader_is_not_named() {
    let servers = [[7, 7, 2], [8, 9, 3], [9, 9, 3]].map(|it| server(it, |_| Ok(Vec::new())));
    let servers = futures_util::future::join_all(servers).await;
    let addresses = Vec::from_iter(servers.iter().map(String::as_str));
    let mut etcd = Etcd::new(ClientConfig::at(DataModel::Register, &addresses));
    assert_eq!(run(&mut etcd, "leader", Value::Null).await.value, "n3");
}

#[tokio::test]
async fn a_learner_is_ready_when_it_has_a_write_of_the_leader() {
    static READS: AtomicUsize = AtomicUsize::new(0);
    let script = |read: Message| match read.integer(field::RANGE_SERIALIZABLE) {
        0 => Err(format!("etcdserver: {LEARNER_ERROR}")),
        _ => Ok(bytes(field::RANGE_PAIRS, "").repeat(READS.fetch_add(1, Ordering::SeqCst))),
    };
    let learner = server([8, 9, 1], script).await;
    let leader = server([9, 9, 1], |_| Ok(Vec::new())).await;
    let config = ClientConfig::at(DataModel::Register, &[&learner, &leader]);
    let answer = run(&mut Etcd::new(config), "ready", Value::Null).await;
    assert_eq!(answer, Answer::ok(Value::Null));
    assert_eq!(READS.load(Ordering::SeqCst), 2);
}
