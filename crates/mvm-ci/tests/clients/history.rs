//! Concurrent clients on few keys, whose history `mvm-ci check` must find valid.

use std::{
    collections::BTreeMap,
    fs,
    hash::{BuildHasher, RandomState},
    process::Command,
    sync::Mutex,
    thread,
    time::Instant,
};

use serde_json::{Value, json};

use crate::{
    client::{ACCOUNTS, Client, Cluster, PROGRAM, call, on, transfer},
    server::{PATIENCE, wait_for},
    stream::poll,
};

const CLIENTS: usize = 4;
const KEYS: u64 = 2;
/// Clients continue until the history has so many outcomes of each sort, however slow the host is.
const OUTCOMES_MIN: usize = 25;

pub(crate) fn check(cluster: &Cluster) {
    for kind in cluster.kinds() {
        let mut last = cluster.set_up(kind);
        let history = &History::default();
        let clients = Vec::from_iter((0..CLIENTS).map(|number| cluster.open(kind, number)));
        thread::scope(|scope| {
            for (process, client) in clients.into_iter().enumerate() {
                scope.spawn(move || work(client, process, history));
            }
        });
        for read in final_reads(kind) {
            let attempt = || history.record(&mut last, CLIENTS, &read);
            wait_for("a final read", attempt, |response| response["type"] == "ok");
        }
        history.expect_valid(kind);
    }
}

/// The sorts of outcomes without which a valid history of a kind means little.
fn sorts(kind: &str) -> &'static [&'static str] {
    match kind {
        "register" => &["read ok", "write ok", "cas ok", "cas refused"],
        "set" | "counter" => &["read ok", "add ok"],
        "append" => &["r ok", "append ok"],
        "rw-register" => &["r ok", "w ok"],
        "bank" => &["read ok", "transfer ok"],
        "queue" | "fifo-queue" => &["enqueue ok", "dequeue ok"],
        "kv" => &["get ok", "put ok", "append ok"],
        "unique-ids" => &["generate ok"],
        "stream" => &["send ok", "poll ok"],
        "mutex" => &["acquire refused", "release ok"],
        "lock" => &["acquire ok", "acquire refused", "release ok"],
        _ => panic!("the kind {kind} has no test"),
    }
}

fn work(mut client: Client, process: usize, history: &History) {
    let (kind, begin) = (client.kind.clone(), Instant::now());
    // The last value that this client saw under each key, with which a `cas` may succeed.
    // For a stream, it is the next offset.
    let mut seen = BTreeMap::<String, i64>::new();
    for step in 1.. {
        let counts = history.counts.lock().unwrap().clone();
        let is_enough = |sort: &&str| counts.get(*sort) >= Some(&OUTCOMES_MIN);
        if step > OUTCOMES_MIN && sorts(&kind).iter().all(is_enough) {
            return;
        }
        assert!(begin.elapsed() < PATIENCE, "{kind}: only {counts:?}");
        let key = any_key(&kind);
        let unique = (step * CLIENTS + process) * 10;
        let operation = match (&*kind, random(3)) {
            ("register" | "set" | "counter", 0) => on(&*key, "read", ()),
            ("register", 1) => on(&*key, "write", unique),
            ("register", _) => on(&*key, "cas", json!([seen.get(&key).unwrap_or(&0), unique])),
            ("set", _) => on(&*key, "add", unique),
            ("counter", _) => on(&*key, "add", 1 + random(5)),
            ("append", _) => transaction(&kind, "append", unique),
            ("rw-register", _) => transaction(&kind, "w", unique),
            ("bank", 0) => call("read", ()),
            ("bank", _) => {
                let from = random(3);
                let [from, to] =
                    [from, (from + 1 + random(2)) % 3].map(|index| ACCOUNTS[index as usize]);
                transfer(from, to, 1 + random(40))
            }
            // The order of a long queue is expensive to check.
            ("queue", 0) | ("fifo-queue", 0 | 1) => call("dequeue", ()),
            ("queue" | "fifo-queue", _) => call("enqueue", unique),
            ("kv", 0) => on(&*key, "get", ()),
            ("kv", 1) => on(&*key, "put", format!("{unique},")),
            ("kv", _) => on(&*key, "append", format!("{unique},")),
            ("stream", 0) => poll(&key, 1, seen.get(&key).copied().unwrap_or(0)),
            ("stream", _) => on(&*key, "send", unique),
            ("unique-ids", _) => call("generate", ()),
            _ => on(&*key, "acquire", ()),
        };
        let response = history.record(&mut client, process, &operation);
        if operation["f"] == "acquire" && response["type"] == "ok" {
            history.record(&mut client, process, &on(&*key, "release", ()));
        } else if operation["f"] == "read" {
            seen.insert(key, response["value"].as_i64().unwrap_or(0));
        } else if let Some(offset) = response["value"]
            .as_array()
            .and_then(|items| items.last()?[0].as_i64())
        {
            seen.insert(key, offset + 1);
        }
    }
}

fn transaction(kind: &str, change: &str, unique: usize) -> Value {
    let parts = (unique..=unique + random(4) as usize).map(|value| match random(2) {
        0 => json!(["r", any_key(kind), null]),
        _ => json!([change, any_key(kind), value]),
    });
    call("txn", Value::from_iter(parts))
}

fn final_reads(kind: &str) -> Vec<Value> {
    let keys = (0..KEYS).map(|number| format!("{kind}{number}"));
    match kind {
        "append" | "rw-register" => vec![call(
            "txn",
            Value::from_iter(keys.map(|key| json!(["r", key, null]))),
        )],
        "bank" => vec![call("read", ())],
        "queue" | "fifo-queue" => vec![call("drain", ())],
        "lock" | "mutex" | "kv" | "unique-ids" | "stream" => Vec::new(),
        _ => keys.map(|key| on(key, "read", ())).collect(),
    }
}

/// Kinds share a server, so each has its own keys.
fn any_key(kind: &str) -> String {
    format!("{kind}{}", random(KEYS))
}

/// A seed would not repeat the order of the clients. A failed test keeps its history instead.
fn random(below: u64) -> u64 {
    RandomState::new().hash_one(()) % below
}

#[derive(Default)]
struct History {
    lines: Mutex<String>,
    /// The number of outcomes of each sort.
    counts: Mutex<BTreeMap<String, usize>>,
    /// The name in the history of each process that had an `info`, which leaves its operation open.
    renamed: Mutex<BTreeMap<usize, usize>>,
}

impl History {
    /// Carries out an operation, and returns the response.
    fn record(&self, client: &mut Client, process: usize, operation: &Value) -> Value {
        let name = *self
            .renamed
            .lock()
            .unwrap()
            .entry(process)
            .or_insert(process);
        let mut event = operation.clone();
        (event["process"], event["type"]) = (name.into(), "invoke".into());
        *self.lines.lock().unwrap() += &format!("{event}\n");
        let response = client.ask(operation);
        let f = operation["f"].as_str().unwrap();
        event["type"] = response["type"].clone();
        if let Some(error) = response.get("error") {
            event["error"] = error.clone();
        } else if response["type"] == "ok"
            && [
                "read", "get", "generate", "txn", "dequeue", "drain", "acquire", "poll",
            ]
            .contains(&f)
        {
            event["value"] = response["value"].clone();
        } else if response["type"] == "ok" && f == "send" {
            event["value"] = json!([response["value"], operation["value"]]);
        }
        *self.lines.lock().unwrap() += &format!("{event}\n");
        match response["type"].as_str().unwrap() {
            "info" => drop(
                self.renamed
                    .lock()
                    .unwrap()
                    .insert(process, name + CLIENTS + 1),
            ),
            "ok" if f == "txn" => {
                for part in event["value"].as_array().unwrap() {
                    self.count_ok(part[0].as_str().unwrap(), &part[2]);
                }
            }
            "ok" if f == "release" => self.count(f, "ok"),
            "ok" => self.count_ok(f, &event["value"]),
            _ if response.get("error").is_none() => self.count(f, "refused"),
            _ => self.count(f, "fail"),
        }
        response
    }

    /// A read that found nothing does not count.
    fn count_ok(&self, f: &str, value: &Value) {
        let is_empty = [json!(null), json!(0), json!([])].contains(value);
        self.count(f, if is_empty { "empty" } else { "ok" });
    }

    fn count(&self, f: &str, outcome: &str) {
        *self
            .counts
            .lock()
            .unwrap()
            .entry(format!("{f} {outcome}"))
            .or_default() += 1;
    }

    fn expect_valid(&self, kind: &str) {
        let file =
            tempfile::NamedTempFile::with_suffix_in(".jsonl", env!("CARGO_TARGET_TMPDIR")).unwrap();
        fs::write(&file, &*self.lines.lock().unwrap()).unwrap();
        let mut command = Command::new(PROGRAM);
        command.args(["check", "--model", kind]).arg(file.path());
        if kind == "bank" {
            let balances = Value::from_iter(ACCOUNTS.map(|account| (account, 100)));
            command.args(["--initial", &balances.to_string()]);
        }
        let output = command.output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        println!("{}: {:?}", printed.trim(), self.counts.lock().unwrap());
        assert!(output.status.success(), "see {:?}", file.keep().unwrap().1);
    }
}
