//! Operations that are in flight when their server is paused or killed.
//!
//! A change that was sent is `info`. An operation that begins with a read, or with `begin`, has sent no change by then: it is `fail` with an
//! error, and must have no effect.

use serde_json::{Value, json};

use crate::{
    client::{Client, Cluster, call, on, transfer},
    server::{Server, wait_for},
};

#[derive(Clone, Copy)]
pub(crate) enum Outage {
    /// The server continues after the clients have given up, and may still carry out their changes.
    Pause,
    /// The server is killed with the requests unread, and started again.
    Kill,
}

/// Has a change of each sort in flight. `unsent` names the kinds whose changes begin with another request.
pub(crate) fn check(cluster: &Cluster, server: &mut Server, outage: Outage, unsent: &[&str]) {
    let mut cases = Case::all(cluster);
    let mut reader = cluster.set_up("register");
    server.pause();
    for case in &mut cases {
        let before = server.unread_bytes();
        case.client.send(&case.change);
        wait_for(
            "the request to arrive",
            || server.unread_bytes(),
            |bytes| *bytes > before,
        );
    }
    reader.send(&on("k0", "read", ()));
    if let Outage::Kill = outage {
        server.kill();
    }
    let is_unsent =
        |case: &Case| unsent.contains(&&*case.client.kind) && case.change["f"] != "release";
    for case in &mut cases {
        case.expect(if is_unsent(case) { "fail" } else { "info" });
    }
    let response = reader.receive();
    assert!(
        response["type"] == "fail" && response["error"].is_string(),
        "{response}"
    );
    // Without a connection, nothing is sent.
    let response = reader.ask(&on("k0", "write", 1));
    assert!(
        response["type"] == "fail" && response["error"].is_string(),
        "{response}"
    );

    match outage {
        Outage::Pause => server.resume(),
        Outage::Kill => server.restart(),
    }
    reader.until(&on("k0", "read", ()), ());
    for case in &mut cases {
        let may_be_done = matches!(outage, Outage::Pause) && !is_unsent(case);
        case.expect_recovery(may_be_done);
    }
}

/// A client with an open connection, and the change that it will send.
pub(crate) struct Case {
    pub(crate) client: Client,
    pub(crate) change: Value,
    /// The read that shows the change, and its result before the change.
    witness: Option<(Value, Value)>,
    /// A change that succeeds whether or not the first one was done.
    later: Value,
}

impl Case {
    /// Prepares each change of each kind, with data that the server has acknowledged.
    pub(crate) fn all(cluster: &Cluster) -> Vec<Case> {
        let mut cases = Vec::new();
        for kind in cluster.kinds() {
            for [first, change, later, read] in changes(kind) {
                let mut client = cluster.set_up(kind);
                client.succeed(&first);
                let witness = (!read.is_null()).then(|| (read.clone(), client.succeed(&read)));
                cases.push(Case {
                    client,
                    change,
                    witness,
                    later,
                });
            }
        }
        cases
    }

    /// Expects a response of this type to the change. Without an error, `fail` would be a statement about the data.
    pub(crate) fn expect(&mut self, expected: &str) {
        let response = self.client.receive();
        let is_right = response["type"] == expected && response["error"].is_string();
        assert!(
            is_right,
            "{}: {} is {response}, not {expected}",
            self.client.kind, self.change
        );
    }

    /// Expects that the same process works again.
    pub(crate) fn expect_recovery(&mut self, may_be_done: bool) {
        let client = &mut self.client;
        if let Some((read, before)) = &self.witness {
            let after = client.until_ok(read);
            assert!(
                may_be_done || after == *before,
                "{} changed {before} to {after}",
                self.change
            );
        }
        client.until_ok(&self.later);
    }
}

/// For each change of a kind: an operation that prepares it, the change, a later change, and a read that shows them, if there is one.
fn changes(kind: &str) -> Vec<[Value; 4]> {
    let keyed = |key, f| {
        [
            on(key, f, 1),
            on(key, f, 2),
            on(key, f, 3),
            on(key, "read", ()),
        ]
    };
    let transactions = |f| {
        [
            json!([f, kind, 1]),
            json!([f, kind, 2]),
            json!([f, kind, 3]),
            json!(["r", kind, null]),
        ]
        .map(|part| call("txn", [part]))
    };
    let enqueue = |element| call("enqueue", element);
    let acquire = |key| on(key, "acquire", ());
    match kind {
        "register" => {
            let mut cas = keyed("cas", "write");
            cas[1] = on("cas", "cas", [1, 2]);
            vec![keyed("write", "write"), cas]
        }
        "set" | "counter" => vec![keyed(kind, "add")],
        "append" => vec![transactions("append")],
        "rw-register" => vec![transactions("w")],
        "bank" => {
            let pay = |amount| transfer("a1", "a2", amount);
            vec![[pay(1), pay(2), pay(3), call("read", ())]]
        }
        "queue" | "fifo-queue" => vec![
            [enqueue(1), enqueue(2), enqueue(3), Value::Null],
            [enqueue(4), call("dequeue", ()), enqueue(5), Value::Null],
        ],
        "kv" => {
            let put = |value| on(kind, "put", value);
            vec![[put("1,"), put("2,"), put("3,"), on(kind, "get", ())]]
        }
        "unique-ids" => {
            let generate = || call("generate", ());
            vec![[generate(), generate(), generate(), Value::Null]]
        }
        "stream" => {
            let send = |value| on(kind, "send", value);
            vec![[send(2), send(3), send(4), Value::Null]]
        }
        "mutex" => vec![[acquire("x1"), acquire("x2"), acquire("x3"), Value::Null]],
        "lock" => vec![
            [acquire("m1"), acquire("m2"), acquire("m3"), Value::Null],
            [
                acquire("m4"),
                on("m4", "release", ()),
                acquire("m5"),
                Value::Null,
            ],
        ],
        _ => panic!("the kind {kind} has no test"),
    }
}
