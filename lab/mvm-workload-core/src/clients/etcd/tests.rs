//! The etcd client against a scripted gateway.

use std::sync::mpsc;

use super::{
    super::mock::{Mock, Reply, run},
    *,
};

/// A server without keys that commits everything, and passes on the transactions that write.
async fn empty() -> (Mock, mpsc::Receiver<Value>) {
    let (commits, received) = mpsc::channel();
    let server = Mock::http(move |_, body| {
        if body["compare"].is_array() {
            commits.send(body).unwrap();
        }
        Reply::with(r#"{"succeeded":true}"#)
    });
    (server.await, received)
}

#[tokio::test]
async fn accounts_are_filled_only_if_there_are_none() {
    let (server, commits) = empty().await;
    let mut etcd = Etcd::new(ClientConfig::at(DataModel::Bank, &[&server.address]));
    assert_eq!(
        run(&mut etcd, "setup", Value::Null).await,
        Answer::ok(Value::Null)
    );
    let missing = ["accounts/a1", "accounts/a2"].map(is_missing);
    assert_eq!(commits.try_recv().unwrap()["compare"], json!(missing));
}

#[tokio::test]
async fn a_counter_starts_at_zero() {
    let (server, commits) = empty().await;
    let mut etcd = Etcd::new(ClientConfig::at(DataModel::Counter, &[&server.address]));
    assert_eq!(
        run(&mut etcd, "read", Value::Null).await,
        Answer::ok(json!(0))
    );
    assert_eq!(
        run(&mut etcd, "add", json!(3)).await,
        Answer::ok(Value::Null)
    );
    let commit = commits.try_recv().unwrap();
    assert_eq!(commit["success"], json!([put("k1", &json!(3))]));
    assert_eq!(commit["compare"][0]["modRevision"], "0");
}

#[tokio::test]
async fn a_transaction_reads_its_own_writes() {
    let (server, commits) = empty().await;
    let mut etcd = Etcd::new(ClientConfig::at(DataModel::RwRegister, &[&server.address]));
    let parts = |read| {
        json!([
            ["r", "k2", null],
            ["w", "k1", 7],
            ["r", "k1", read],
            ["w", "k1", 8]
        ])
    };
    assert_eq!(
        run(&mut etcd, "txn", parts(Value::Null)).await,
        Answer::ok(parts(json!(7)))
    );
    let commit = commits.try_recv().unwrap();
    assert_eq!(commit["success"], json!([put("k1", &json!(8))]));
    assert_eq!(commit["compare"].as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn a_deposed_leader_is_not_named() {
    let server = async |id: &str, leader: &str, term: &str| {
        let status = json!({ "header": { "member_id": id }, "leader": leader, "raftTerm": term });
        Mock::http(move |_, _| Reply::with(status.to_string())).await
    };
    let servers = [
        server("7", "7", "2").await,
        server("8", "9", "3").await,
        server("9", "9", "3").await,
    ];
    let addresses = servers.each_ref().map(|server| server.address.as_str());
    let mut etcd = Etcd::new(ClientConfig::at(DataModel::Register, &addresses));
    for _ in 0..3 {
        assert_eq!(
            run(&mut etcd, "leader", Value::Null).await,
            Answer::ok(json!("n3"))
        );
    }
    assert_eq!(servers[2].connections(), 1);
}

#[tokio::test]
async fn a_learner_is_ready_when_it_has_a_write_of_the_leader() {
    let leader =
        Mock::http(|_, _| Reply::with(r#"{"header":{"member_id":"9"},"leader":"9"}"#)).await;
    let mut local_reads = ["{}", r#"{"kvs":[{}]}"#].into_iter();
    let learner = Mock::http(move |path, body| match path {
        "/v3/kv/range" if body["serializable"] == true => Reply::with(local_reads.next().unwrap()),
        "/v3/kv/range" => Reply::with(r#"{"error":"etcdserver: rpc not supported for learner"}"#),
        _ => Reply::with("{}"),
    })
    .await;
    let config = ClientConfig::at(DataModel::Register, &[&learner.address, &leader.address]);
    let answer = run(&mut Etcd::new(config), "ready", Value::Null).await;
    assert_eq!(answer, Answer::ok(Value::Null));
}
