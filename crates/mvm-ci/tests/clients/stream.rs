//! The kind `stream`, on etcd's watches.

use serde_json::{Value, json};

use crate::{
    client::{Client, Cluster, ok, on},
    etcd,
    members::begin,
    server::wait_for,
};

pub(crate) fn poll(key: &str, subscription: u64, from: i64) -> Value {
    on(
        key,
        "poll",
        json!({ "subscription": subscription, "from": from }),
    )
}

/// Sends a value to the stream `e1`, and returns the item that polls must deliver.
pub(crate) fn send(client: &mut Client, value: u64) -> Value {
    json!([client.succeed(&on("e1", "send", value)), value])
}

/// Polls `e1` until `count` items have come. `from` stays, so a reopened watch would repeat some.
pub(crate) fn receive(
    client: &mut Client,
    subscription: u64,
    from: i64,
    count: usize,
) -> Vec<Value> {
    let mut items = Vec::new();
    let attempt = || {
        let more = client.until_ok(&poll("e1", subscription, from));
        items.extend_from_slice(more.as_array().unwrap());
        items.clone()
    };
    wait_for("items", attempt, |items| items.len() >= count)
}

fn offset(item: &Value) -> i64 {
    item[0].as_i64().unwrap()
}

pub(crate) fn check(a: &mut Client, b: &mut Client) {
    // One key is a prefix of the other.
    a.succeed(&on("e10", "send", 9));
    let old = [1, 2, 3].map(|value| send(a, value));
    assert_eq!(receive(b, 1, 0, 3), old);
    let new = [4, 5, 6].map(|value| send(a, value));
    assert_eq!(receive(b, 1, 0, 3), new);
    assert_eq!(receive(b, 2, offset(&new[1]), 2), new[1..]);
    b.expect(&poll("e1", 2, offset(&new[2]) + 1), &ok(json!([])));
}

#[test]
fn a_subscription_resumes_after_a_gap_and_a_restart() {
    let Some(mut servers) = etcd::start(1) else {
        return;
    };
    let client = &mut Cluster::new("etcd", &servers).set_up("stream");
    let [_, _, last] = [1, 3, 4].map(|value| send(client, value));
    let compacted = offset(&last);
    client.succeed(&begin("compact"));
    client.succeed(&begin("defragment"));
    client.expect_error(&begin("transfer-leader"), "there is no other voter");
    assert_eq!(receive(client, 1, 0, 1), [json!({ "gap": compacted })]);
    assert_eq!(receive(client, 1, compacted, 1), [last]);
    servers[0].kill();
    client.expect_error(&poll("e1", 1, compacted + 1), "");
    servers[0].restart();
    client.until_ok(&on("k0", "read", ()));
    let next = send(client, 6);
    assert_eq!(receive(client, 1, compacted + 1, 1), [next]);
}

#[test]
fn old_keys_are_deleted_and_compactions_fall_on_deletions() {
    let Some(servers) = etcd::start(1) else {
        return;
    };
    let client = &mut Cluster::new("etcd", &servers).set_up("stream");
    let is_found = (2..300).step_by(6).any(|value| {
        let mut early = on("e1", "send", value);
        early["age"] = 4.into();
        client.succeed(&early);
        let old = on(format!("e1/{}", value + 3), "fetch", ());
        client.expect(&old, &ok("marker"));
        let [deletion, _] = [3, 4].map(|more| send(client, value + more));
        client.expect(&old, &ok(()));
        client.succeed(&begin("compact"));
        receive(client, value, 0, 1) == [json!({ "gap": offset(&deletion) })]
    });
    assert!(is_found);
}

#[test]
fn polls_request_progress_and_fail_on_a_paused_server() {
    let Some(servers) = etcd::start(1) else {
        return;
    };
    let mut cluster = Cluster::new("etcd", &servers);
    cluster.requests_progress = true;
    let client = &mut cluster.set_up("stream");
    let revision = offset(&send(client, 1));
    let quiet = poll("e2", 1, 0);
    client.until(&quiet, json!([{ "progress": revision }]));
    servers[0].pause();
    let is_failure = |response: &Value| response["type"] == "fail";
    wait_for("a failed poll", || client.ask(&quiet), is_failure);
}
