//! The PostgreSQL client against scripted servers.

use mvm_check_core::checkers::DataModel;
use serde_json::{Value, json};

use super::{
    super::{
        Client,
        mock::{Mock, Reply, brief, call, run},
        respond,
    },
    *,
};
use crate::protocol::{Answer, Completion};

fn message(tag: u8, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len() + 4).unwrap();
    [&[tag], &length.to_be_bytes()[..], body].concat()
}

/// A successful response that begins with these messages.
fn success(messages: &[Vec<u8>]) -> Reply {
    Reply::With(
        [
            messages.concat(),
            message(b'C', b"OK\0"),
            message(b'Z', b"I"),
        ]
        .concat(),
    )
}

/// A result of one row and one column.
fn row(value: &str) -> Reply {
    let column = [&b"\0\x01c\0"[..], &[0; 18]].concat();
    let length = u32::try_from(value.len()).unwrap().to_be_bytes();
    let row = [&b"\0\x01"[..], &length, value.as_bytes()].concat();
    success(&[message(b'T', &column), message(b'D', &row)])
}

async fn primary(
    timeline: &'static str,
    mut script: impl FnMut(&str) -> Reply + Send + 'static,
) -> Mock {
    Mock::postgres(move |query| match query {
        "select pg_is_in_recovery()" => row("f"),
        SUBSCRIBED | CAN_PUBLISH => success(&[]),
        TIMELINE => row(timeline),
        _ => script(query),
    })
    .await
}

#[tokio::test]
async fn a_commit_with_a_warning_is_unknown() {
    for (severity, expected) in [("WARNING", Completion::Info), ("NOTICE", Completion::Ok)] {
        let notice = format!(
            "S{severity}\0V{severity}\0C01000\0Mcanceling wait for synchronous replication\0\0"
        );
        let server = primary("1", move |_| success(&[message(b'N', notice.as_bytes())])).await;
        let mut client = Postgres::new(ClientConfig::at(DataModel::RwRegister, &[&server.address]));
        for (f, value) in [("write", json!(7)), ("txn", json!([["w", "k1", 7]]))] {
            assert_eq!(run(&mut client, f, value).await.end, expected, "{f}");
        }
    }
}

#[tokio::test]
async fn a_timeout_is_unknown_only_in_a_commit_and_the_client_connects_again() {
    let server = primary("1", |query| {
        if query.starts_with("select") {
            success(&[])
        } else {
            Reply::Silence
        }
    })
    .await;
    let mut client = Postgres::new(ClientConfig::at(DataModel::Counter, &[&server.address]));
    for (f, value, expected) in [
        ("add", json!(3), Completion::Info),
        ("txn", json!([["w", "k1", 7]]), Completion::Fail),
    ] {
        assert_eq!(
            run(&mut client, "read", Value::Null).await,
            Answer::ok(json!(0))
        );
        assert_eq!(
            respond(&mut client, &call(f, value), brief()).await.end,
            expected
        );
    }
    assert_eq!(server.connections(), 2);
}

#[tokio::test]
async fn the_primary_of_the_newest_timeline_leads() {
    let old = primary("00000009", |_| Reply::Close).await;
    let new = primary("0000000A", |_| Reply::Close).await;
    let mut client = Postgres::new(ClientConfig::at(
        DataModel::Register,
        &[&old.address, &new.address],
    ));
    assert_eq!(
        run(&mut client, "leader", Value::Null).await,
        Answer::ok(json!("n2"))
    );
}

#[tokio::test]
async fn a_transaction_reads_registers() {
    let paused = Mock::postgres(|_| Reply::Silence).await;
    let server = primary("1", |query| match query {
        "select value from registers where key = 'k1'" => row("7"),
        _ => success(&[]),
    })
    .await;
    let mut client = Postgres::new(ClientConfig::at(
        DataModel::RwRegister,
        &[&paused.address, &server.address],
    ));
    let parts = |read| json!([["w", "k1", 7], ["r", "k1", read], ["r", "k2", null]]);
    assert_eq!(
        run(&mut client, "txn", parts(Value::Null)).await,
        Answer::ok(parts(json!(7)))
    );
}

#[test]
fn a_conflict_is_known_by_its_code_also_in_a_read() {
    for (code, expected) in [("40001", true), ("40003", false), ("23505", false)] {
        let error = classify_sqlstate(code, "no").of_read();
        assert_eq!(
            matches!(error, ClientError::Conflict(_)),
            expected,
            "{code}"
        );
    }
}

#[test]
fn only_what_was_rolled_back_was_surely_not_done() {
    for (code, expected) in [
        ("40001", true),
        ("40P01", true),
        ("23505", true),
        ("40003", false),
        ("57P01", false),
        ("53100", false),
    ] {
        assert_eq!(was_rolled_back(code), expected, "{code}");
    }
}

#[tokio::test]
async fn only_disabled_subscriptions_make_the_role_unclear() {
    for is_disabled in [false, true] {
        let subscriber = Mock::postgres(move |query| match query {
            "select pg_is_in_recovery()" => row("f"),
            SUBSCRIBED => row("1"),
            DISABLED if is_disabled => row("1"),
            _ => success(&[]),
        })
        .await;
        let other = Mock::postgres(|_| Reply::Close).await;
        let mut client = Postgres::new(ClientConfig::at(
            DataModel::Register,
            &[&subscriber.address, &other.address],
        ));
        let error = run(&mut client, "write", json!(7)).await.error.unwrap();
        assert_eq!(
            error.contains(crate::protocol::UNCLEAR_ROLE),
            is_disabled,
            "{error}"
        );
    }
}

#[tokio::test]
async fn an_acknowledgement_outlasts_a_demotion() {
    let mut has_written = false;
    let old = Mock::postgres(move |query| {
        has_written |= query.starts_with("insert");
        match query {
            "select pg_is_in_recovery()" => row("f"),
            TIMELINE | CAN_PUBLISH => row("1"),
            SUBSCRIBED if has_written => row("1"),
            _ => success(&[]),
        }
    })
    .await;
    let other = Mock::postgres(|_| Reply::Close).await;
    let mut client = Postgres::new(ClientConfig::at(
        DataModel::Register,
        &[&old.address, &other.address],
    ));
    for expected in [Completion::Ok, Completion::Fail] {
        assert_eq!(run(&mut client, "write", json!(7)).await.end, expected);
    }
}
