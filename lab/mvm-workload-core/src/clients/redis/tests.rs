//! The Redis client against scripted servers and sentinels.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
    mpsc,
};

use mvm_topology::Reads;

use super::{
    super::{
        mock::{Mock, Reply, brief, call, run},
        respond,
    },
    *,
};
use crate::protocol::Completion;

fn list(words: &[&str]) -> String {
    let items = words
        .iter()
        .map(|word| format!("${}\r\n{word}\r\n", word.len()));
    format!("*{}\r\n{}", words.len(), items.collect::<String>())
}

async fn master(mut script: impl FnMut(&str) -> Reply + Send + 'static) -> Mock {
    Mock::redis(move |command| match command {
        "ROLE" => Reply::with(list(&["master"])),
        _ => script(command),
    })
    .await
}

async fn sentinel(master: &'static str, epoch: &'static str) -> Mock {
    Mock::redis(move |command| match command {
        "SENTINEL masters" => Reply::with(format!(
            "*1\r\n{}",
            list(&["name", "main", "config-epoch", epoch])
        )),
        _ => Reply::with(list(&[master, "6379"])),
    })
    .await
}

fn client(kind: DataModel, server: &Mock) -> Redis {
    Redis::new(ClientConfig::at(kind, &[&server.address]))
}

#[tokio::test]
async fn a_write_is_sent_once_and_only_a_refusal_is_definite() {
    let error = |code: &str| Reply::with(format!("-{code} details\r\n"));
    let refusals = REFUSALS
        .iter()
        .chain(DENIALS)
        .map(|code| (error(code), Completion::Fail));
    for (reply, expected) in refusals.chain([
        (Reply::with("+OK\r\n"), Completion::Ok),
        (error("TIMEOUT"), Completion::Info),
        (error("ERR"), Completion::Info),
        (Reply::Close, Completion::Info),
    ]) {
        let (commands, received) = mpsc::channel();
        let server = master(move |command| {
            commands.send(command.to_owned()).unwrap();
            reply.clone()
        })
        .await;
        let answer = run(&mut client(DataModel::Register, &server), "write", json!(7)).await;
        assert_eq!(answer.end, expected, "{answer:?}");
        assert_eq!(received.try_iter().collect::<Vec<_>>(), ["SET k1 7"]);
    }
}

#[tokio::test]
async fn the_client_connects_again_after_a_timeout() {
    let server = master(|command| match command {
        "GET k1" => Reply::with("$-1\r\n"),
        "INCRBY k1 3" => Reply::with(":3\r\n"),
        _ => Reply::Silence,
    })
    .await;
    let mut redis = client(DataModel::Counter, &server);
    assert_eq!(
        run(&mut redis, "read", Value::Null).await,
        Answer::ok(json!(0))
    );
    assert_eq!(
        respond(&mut redis, &call("add", json!(4)), brief())
            .await
            .end,
        Completion::Info
    );
    assert_eq!(run(&mut redis, "add", json!(3)).await.end, Completion::Ok);
    assert_eq!(server.connections(), 2);
}

#[tokio::test]
async fn a_write_without_a_master_fails() {
    let server = Mock::redis(|_| Reply::Close).await;
    let answer = run(&mut client(DataModel::Register, &server), "write", json!(7)).await;
    assert_eq!(
        (answer.end, answer.error.is_some()),
        (Completion::Fail, true)
    );
}

#[tokio::test]
async fn a_drain_that_is_cut_off_at_once_took_nothing() {
    let server = master(|_| Reply::Close).await;
    let answer = run(&mut client(DataModel::Queue, &server), "drain", Value::Null).await;
    assert_eq!(answer.end, Completion::Fail);
}

#[tokio::test]
async fn a_reader_stays_with_its_server_until_that_is_a_replica() {
    let is_demoted = Arc::new(AtomicBool::new(false));
    let demote = is_demoted.clone();
    let old = Mock::redis(move |command| match command {
        "ROLE" if is_demoted.load(Ordering::SeqCst) => Reply::with(list(&["slave"])),
        "ROLE" => Reply::with(list(&["master"])),
        _ => Reply::with("$1\r\n1\r\n"),
    })
    .await;
    let new = master(|_| Reply::with("$1\r\n2\r\n")).await;
    let config = ClientConfig::at(DataModel::Register, &[&old.address, &new.address]);
    let mut redis = Redis::new(config.clone());
    for _ in 0..2 {
        assert_eq!(
            run(&mut redis, "read", Value::Null).await,
            Answer::ok(json!(1))
        );
    }
    demote.store(true, Ordering::SeqCst);
    assert_eq!(
        run(&mut redis, "read", Value::Null).await.end,
        Completion::Fail
    );
    assert_eq!(
        run(&mut redis, "read", Value::Null).await,
        Answer::ok(json!(2))
    );
    // A local read goes to the own machine, whatever its role.
    let mut local = Redis::new(ClientConfig {
        reads: Reads::Local,
        ..config
    });
    assert_eq!(
        run(&mut local, "read", Value::Null).await,
        Answer::ok(json!(1))
    );
}

#[tokio::test]
async fn the_sentinel_with_the_newest_epoch_names_the_master() {
    let (old, new) = (sentinel("n1", "1").await, sentinel("n2", "2").await);
    let server = master(|_| Reply::with("+OK\r\n")).await;
    let mut config = ClientConfig::at(DataModel::Register, &[&old.address, &server.address]);
    for (guest, mock) in [("n1:26379", &old), ("n2:26379", &new), ("n2:6379", &server)] {
        config
            .addresses
            .insert(guest.to_owned(), mock.address.clone());
    }
    let mut redis = Redis::new(config);
    assert_eq!(
        run(&mut redis, "leader", Value::Null).await,
        Answer::ok(json!("n2:6379"))
    );
    assert_eq!(run(&mut redis, "write", json!(7)).await.end, Completion::Ok);
}

#[tokio::test]
async fn the_leader_is_unknown_without_sentinels() {
    let server = master(|_| Reply::Close).await;
    let answer = run(
        &mut client(DataModel::Register, &server),
        "leader",
        Value::Null,
    )
    .await;
    assert_eq!(answer, Answer::fail(protocol::UNSUPPORTED));
}

#[tokio::test]
async fn setup_outlasts_a_refusal_of_a_starting_server() {
    let mut replies = ["-WRONGPASS no\r\n", "+OK\r\n"].into_iter();
    let server = master(move |_| Reply::with(replies.next().unwrap())).await;
    let mut redis = Redis::new(ClientConfig {
        password: Some("secret".to_owned()),
        ..ClientConfig::at(DataModel::Register, &[&server.address])
    });
    assert_eq!(
        run(&mut redis, "setup", Value::Null).await,
        Answer::fail(protocol::UNSUPPORTED)
    );
}

#[tokio::test]
async fn a_server_that_hides_its_replication_is_ready() {
    for (reply, expected) in [
        ("-ERR unknown command\r\n", Completion::Ok),
        ("-NOPERM no\r\n", Completion::Ok),
        ("$0\r\n\r\n", Completion::Ok),
        ("-LOADING wait\r\n", Completion::Fail),
    ] {
        let server = master(move |_| Reply::with(reply)).await;
        let answer = run(&mut client(DataModel::Set, &server), "ready", Value::Null).await;
        assert_eq!(answer.end, expected, "{reply}");
    }
}

#[tokio::test]
async fn an_acknowledgement_outlasts_a_demotion() {
    let mut role = "master";
    let old = Mock::redis(move |command| {
        if command == "ROLE" {
            return Reply::with(list(&[role]));
        }
        role = "slave";
        Reply::with("+OK\r\n")
    })
    .await;
    let other = Mock::redis(|_| Reply::Close).await;
    let mut redis = Redis::new(ClientConfig::at(
        DataModel::Register,
        &[&old.address, &other.address],
    ));
    for expected in [Completion::Ok, Completion::Fail] {
        assert_eq!(run(&mut redis, "write", json!(7)).await.end, expected);
    }
}

#[tokio::test]
async fn a_user_needs_no_privilege_for_markers() {
    let replica = Mock::redis(|command| match command {
        "ROLE" => Reply::with(list(&["slave"])),
        _ => Reply::with("-NOPERM no\r\n"),
    })
    .await;
    let server = master(|_| Reply::with("-NOPERM no\r\n")).await;
    let mut redis = Redis::new(ClientConfig::at(
        DataModel::Queue,
        &[&replica.address, &server.address],
    ));
    for f in [protocol::WRITE_MARKER, protocol::READY] {
        assert_eq!(
            run(&mut redis, f, Value::Null).await,
            Answer::ok(Value::Null)
        );
    }
}
