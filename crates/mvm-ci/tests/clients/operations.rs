//! The result of each operation on a healthy server. Two clients take turns, so that results come from the server.

use serde_json::json;

use crate::client::{Client, Cluster, call, ok, on, refused, transfer, unsupported};

pub(crate) fn check(cluster: &Cluster) {
    for kind in cluster.kinds() {
        let (a, b) = (&mut cluster.set_up(kind), &mut cluster.open(kind, 1));
        a.succeed(&call("ready", ()));
        match kind {
            "register" => register(a, b),
            "set" => set(a, b),
            "counter" => counter(a, b),
            "append" => append(a, b),
            "rw-register" => rw_register(a, b),
            "bank" => bank(a, b),
            "queue" | "fifo-queue" => queue(a, b),
            "lock" => lock(a, b),
            "mutex" => mutex(a, b),
            "kv" => kv(a, b),
            "unique-ids" => unique_ids(a, b),
            "stream" => crate::stream::check(a, b),
            _ => panic!("the kind {kind} has no test"),
        }
        assert_eq!(a.node, "n1");
        records(a, b);
        a.expect(&call("compact", ()), &unsupported());
    }
}

fn records(a: &mut Client, b: &mut Client) {
    let key = format!("d-{}", a.kind);
    let fetch = on(&*key, "fetch", ());
    b.expect(&fetch, &ok(()));
    let length = if a.kind == "register" { 512 << 10 } else { 1 };
    for value in ["17".to_owned(), "x".repeat(length)] {
        a.succeed(&on(&*key, "store", &*value));
        b.until(&fetch, value);
    }
}

fn register(a: &mut Client, b: &mut Client) {
    let read = on("r1", "read", ());
    a.expect(&read, &ok(()));
    a.expect(&on("r1", "cas", [0, 1]), &refused());
    b.expect(&read, &ok(()));
    a.succeed(&on("r1", "write", 0));
    b.expect(&read, &ok(0));
    a.succeed(&on("r1", "write", 7));
    b.expect(&on("r1", "cas", [0, 8]), &refused());
    a.expect(&read, &ok(7));
    b.succeed(&on("r1", "cas", [7, 7]));
    // A double cannot hold this number.
    let large = (1_i64 << 53) + 1;
    b.succeed(&on("r1", "cas", [7, large]));
    a.expect(&read, &ok(large));
    a.expect(&on("r1", "cas", [large - 1, 9]), &refused());
    a.expect(&on("r10", "read", ()), &ok(()));
}

fn set(a: &mut Client, b: &mut Client) {
    a.expect(&on("s1", "read", ()), &ok(json!([])));
    a.succeed(&on("s1", "add", 10));
    b.succeed(&on("s1", "add", 9));
    // One key is a prefix of the other.
    b.succeed(&on("s10", "add", 3));
    a.expect(&on("s1", "read", ()), &ok([9, 10]));
    a.expect(&on("s10", "read", ()), &ok([3]));
}

fn counter(a: &mut Client, b: &mut Client) {
    a.expect(&on("c1", "read", ()), &ok(0));
    a.succeed(&on("c1", "add", 5));
    b.succeed(&on("c1", "add", 5));
    b.succeed(&on("c1", "add", 2));
    a.expect(&on("c1", "read", ()), &ok(12));
    a.expect(&on("c10", "read", ()), &ok(0));
}

fn append(a: &mut Client, b: &mut Client) {
    let parts = json!([
        ["r", "l1", null],
        ["append", "l1", 7],
        ["append", "l1", 3],
        ["r", "l1", null]
    ]);
    let result = json!([
        ["r", "l1", []],
        ["append", "l1", 7],
        ["append", "l1", 3],
        ["r", "l1", [7, 3]]
    ]);
    a.expect(&call("txn", parts), &ok(result));
    let parts = json!([["append", "l2", 1], ["append", "l1", 5]]);
    b.expect(&call("txn", parts.clone()), &ok(parts));
    let parts = json!([["r", "l2", null], ["r", "l1", null], ["r", "l3", null]]);
    let result = json!([["r", "l2", [1]], ["r", "l1", [7, 3, 5]], ["r", "l3", []]]);
    a.expect(&call("txn", parts), &ok(result));
}

fn rw_register(a: &mut Client, b: &mut Client) {
    let parts = json!([
        ["r", "w1", null],
        ["w", "w1", 7],
        ["r", "w1", null],
        ["w", "w1", 3]
    ]);
    let result = json!([
        ["r", "w1", null],
        ["w", "w1", 7],
        ["r", "w1", 7],
        ["w", "w1", 3]
    ]);
    a.expect(&call("txn", parts), &ok(result));
    let parts = json!([["r", "w1", null], ["w", "w2", 1], ["w", "w1", 5]]);
    let result = json!([["r", "w1", 3], ["w", "w2", 1], ["w", "w1", 5]]);
    b.expect(&call("txn", parts), &ok(result));
    let parts = json!([["r", "w2", null], ["r", "w1", null], ["r", "w3", null]]);
    let result = json!([["r", "w2", 1], ["r", "w1", 5], ["r", "w3", null]]);
    a.expect(&call("txn", parts), &ok(result));
}

fn bank(a: &mut Client, b: &mut Client) {
    let read = call("read", ());
    b.expect(&read, &ok(json!({ "a1": 100, "a2": 100, "a3": 100 })));
    a.succeed(&transfer("a1", "a2", 3));
    b.expect(&transfer("a1", "a3", 98), &refused());
    b.succeed(&transfer("a1", "a3", 97));
    let balances = ok(json!({ "a1": 0, "a2": 103, "a3": 197 }));
    a.expect(&read, &balances);
    // The engine repeats this after a checkpoint.
    b.succeed(&call("setup", ()));
    a.expect(&read, &balances);
}

fn queue(a: &mut Client, b: &mut Client) {
    let (dequeue, drain) = (call("dequeue", ()), call("drain", ()));
    a.expect(&dequeue, &ok(()));
    a.expect(&drain, &ok(json!([])));
    for element in [7, 3, 5] {
        a.succeed(&call("enqueue", element));
    }
    b.expect(&dequeue, &ok(7));
    b.expect(&drain, &ok([3, 5]));
    a.expect(&dequeue, &ok(()));
}

fn lock(a: &mut Client, b: &mut Client) {
    let (acquire, release) = (on("m1", "acquire", ()), on("m1", "release", ()));
    let first = a.succeed(&acquire).as_i64().unwrap();
    b.expect(&acquire, &refused());
    b.expect(&release, &refused());
    a.succeed(&release);
    a.expect(&release, &refused());
    let second = b.succeed(&acquire).as_i64().unwrap();
    assert!(first < second, "the token {second} follows {first}");
    a.succeed(&on("m2", "acquire", ()));
}

fn mutex(a: &mut Client, b: &mut Client) {
    let (acquire, release) = (on("x1", "acquire", ()), on("x1", "release", ()));
    a.succeed(&acquire);
    b.expect(&acquire, &refused());
    b.succeed(&release);
    a.expect(&release, &refused());
    b.succeed(&acquire);
}

fn kv(a: &mut Client, b: &mut Client) {
    let get = on("v1", "get", ());
    a.expect(&get, &ok(""));
    a.succeed(&on("v1", "append", "7,"));
    b.succeed(&on("v1", "append", "8,"));
    a.expect(&get, &ok("7,8,"));
    a.succeed(&on("v1", "put", "9,"));
    b.expect(&get, &ok("9,"));
}

fn unique_ids(a: &mut Client, b: &mut Client) {
    let ids = [a, b].map(|client| client.succeed(&call("generate", ())));
    assert!(!ids.contains(&json!(null)) && ids[0] != ids[1], "{ids:?}");
}
