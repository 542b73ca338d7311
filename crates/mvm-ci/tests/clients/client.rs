//! A process of `mvm-ci client`, and the protocol of `docs/clients.md` as the engine speaks it.

use std::{
    io::{BufRead, BufReader, Write},
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Receiver},
    thread,
};

use serde_json::{Value, json};

use crate::server::{PATIENCE, Server, wait_for};

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_mvm-ci");
pub(crate) const ACCOUNTS: [&str; 3] = ["a1", "a2", "a3"];

/// The servers of one system, as the machines `n1`, `n2` and so on.
pub(crate) struct Cluster {
    client: &'static str,
    addresses: Vec<String>,
    /// Fields of `open` that replace the usual ones.
    settings: Value,
    /// Whether polls of etcd request progress notifications, which old releases send too early.
    pub(crate) requests_progress: bool,
}

impl Cluster {
    pub(crate) fn new<'a>(
        client: &'static str,
        servers: impl IntoIterator<Item = &'a Server>,
    ) -> Cluster {
        Cluster {
            client,
            addresses: servers.into_iter().map(Server::address).collect(),
            settings: json!({}),
            requests_progress: false,
        }
    }

    pub(crate) fn with(mut self, field: &str, value: impl Into<Value>) -> Cluster {
        self.settings[field] = value.into();
        self
    }

    /// All workload kinds of the client, so that a new kind cannot stay untested.
    pub(crate) fn kinds(&self) -> Vec<&'static str> {
        let models = mvm_workload_core::clients::models(self.client).unwrap();
        models
            .iter()
            .map(|kind| &*kind.to_string().leak())
            .collect()
    }

    /// Starts a client and waits until the system responds to it. Clients are spread over the machines by their numbers.
    pub(crate) fn open(&self, kind: &str, number: usize) -> Client {
        let mut client = Client::start(self, kind);
        client.until_ok(&self.opening(kind, number));
        client
    }

    /// Expects that the running servers refuse the login.
    #[track_caller]
    pub(crate) fn expect_unauthorized(&self) {
        let mut client = Client::start(self, "register");
        client.ask(&self.opening("register", 0));
        client.expect_error(&on("k0", "write", 1), "unauthorized");
    }

    /// Writes a marker with the client of `n1`, and returns what each machine's client finds.
    pub(crate) fn marker_results(&self, kind: &str) -> Value {
        let marker = self.set_up(kind).until_ok(&call("write-marker", ()));
        let find = on(marker, "find-marker", ());
        (0..self.addresses.len())
            .map(|number| self.open(kind, number).until_ok(&find))
            .collect()
    }

    fn opening(&self, kind: &str, number: usize) -> Value {
        let name = |index: usize| format!("n{}", index + 1);
        let nodes = self.addresses.iter().enumerate();
        let nodes = Value::from_iter(nodes.map(|(index, address)| (name(index), address.as_str())));
        let own = number % self.addresses.len();
        let mut place = json!({
            "client": number, "node": name(own), "address": self.addresses[own], "nodes": nodes, "addresses": {},
            "kind": kind, "consistency": "linearizable", "reads": "primary",
            "request_progress": self.requests_progress,
            "accounts": if kind == "bank" { &ACCOUNTS[..] } else { &[] },
        });
        for (field, value) in self.settings.as_object().unwrap() {
            place[field] = value.clone();
        }
        call("open", place)
    }

    /// Starts a client, and prepares the system with it as the engine does.
    pub(crate) fn set_up(&self, kind: &str) -> Client {
        let mut client = self.open(kind, 0);
        let setup = call("setup", ());
        match self.client {
            "redis" => client.expect(&setup, &unsupported()),
            _ => drop(client.until_ok(&setup)),
        }
        client.until_ok(&on("k0", "read", ()));
        client
    }
}

/// An operation without a key.
pub(crate) fn call(f: &str, value: impl Into<Value>) -> Value {
    on((), f, value)
}

/// An operation on a key.
pub(crate) fn on(key: impl Into<Value>, f: &str, value: impl Into<Value>) -> Value {
    json!({ "f": f, "key": key.into(), "value": value.into() })
}

pub(crate) fn transfer(from: &str, to: &str, amount: u64) -> Value {
    call(
        "transfer",
        json!({ "from": from, "to": to, "amount": amount }),
    )
}

pub(crate) fn ok(value: impl Into<Value>) -> Value {
    json!({ "type": "ok", "value": value.into() })
}

/// The response to an operation that the system refused because of the data.
pub(crate) fn refused() -> Value {
    json!({ "type": "fail", "value": null })
}

pub(crate) fn unsupported() -> Value {
    json!({ "type": "fail", "value": null, "error": "unsupported" })
}

pub(crate) struct Client {
    pub(crate) kind: String,
    /// The `node` of the last response, which is taken out of it.
    pub(crate) node: Value,
    process: Child,
    lines: Receiver<String>,
}

impl Client {
    fn start(cluster: &Cluster, kind: &str) -> Client {
        let mut command = Command::new(PROGRAM);
        command
            .args(["client", cluster.client])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let output = BufReader::new(process.stdout.take().unwrap());
        let (sender, lines) = mpsc::channel();
        // It ends with the process.
        thread::spawn(move || {
            output
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        Client {
            kind: kind.to_owned(),
            node: Value::Null,
            process,
            lines,
        }
    }

    pub(crate) fn send(&mut self, call: &Value) {
        let input = self.process.stdin.as_mut().unwrap();
        input.write_all(format!("{call}\n").as_bytes()).unwrap();
    }

    pub(crate) fn receive(&mut self) -> Value {
        let line = self
            .lines
            .recv_timeout(PATIENCE)
            .expect("a response of the client");
        let mut response: Value = serde_json::from_str(&line).unwrap();
        self.node = response.as_object_mut().unwrap().remove("node").into();
        if let ("set", Some(elements)) = (&*self.kind, response["value"].as_array_mut()) {
            elements.sort_by_key(Value::as_i64);
        }
        response
    }

    pub(crate) fn ask(&mut self, call: &Value) -> Value {
        self.send(call);
        self.receive()
    }

    #[track_caller]
    pub(crate) fn expect(&mut self, call: &Value, expected: &Value) {
        assert_eq!(&self.ask(call), expected, "{}: {call}", self.kind);
    }

    /// Expects `fail` with an error that begins with `start`.
    #[track_caller]
    pub(crate) fn expect_error(&mut self, call: &Value, start: &str) {
        let response = self.ask(call);
        let error = response["error"].as_str().unwrap_or_default();
        assert!(
            response["type"] == "fail" && error.starts_with(start),
            "{call}: {response}"
        );
    }

    /// Expects `ok`, and returns its value, which is free for most changes.
    #[track_caller]
    pub(crate) fn succeed(&mut self, call: &Value) -> Value {
        let mut response = self.ask(call);
        assert_eq!(response["type"], "ok", "{}: {call}: {response}", self.kind);
        response["value"].take()
    }

    /// Repeats an operation until it is `ok`, and returns its value.
    #[track_caller]
    pub(crate) fn until_ok(&mut self, call: &Value) -> Value {
        let what = format!("{}: {call}", self.kind);
        wait_for(
            &what,
            || self.ask(call),
            |response| response["type"] == "ok",
        )["value"]
            .take()
    }

    /// Repeats an operation until it has this result.
    #[track_caller]
    pub(crate) fn until(&mut self, call: &Value, value: impl Into<Value>) {
        let expected = ok(value);
        let what = format!("{expected} from {call}");
        wait_for(&what, || self.ask(call), |response| *response == expected);
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
