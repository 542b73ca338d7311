//! The vendor's public client, as it was recorded and as it is built.

use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};

use serde::Deserialize as _;
use serde_json::Value;
use tempfile::tempdir;

use crate::{
    HANG, LOOK,
    engine::{Engine, guest},
};

/// What the public client says to an engine, and what it needs to hear.
const TALK: &str = include_str!("../client/talk.txt");

/// The talk is that of `guests/client` 1.0.0 with the vendor's crate `flawless-utils` 1.0.0-beta.3. To record it again, run that program
/// through `socat -v TCP-LISTEN:8000,bind=127.0.0.1,fork TCP:127.0.0.1:27288`, which shows what passes.
#[test]
fn it_answers_what_the_public_client_says() {
    let directory = tempdir().unwrap();
    let (engine, token) = engine_with_token(directory.path());
    let address = engine.url.trim_start_matches("http://");
    let mut id = String::new();
    for exchange in TALK.split("\n### ").skip(1) {
        let (request, needed) = exchange.rsplit_once("\n=> ").unwrap();
        let (title, request) = request.split_once('\n').unwrap();
        let (needed_status, needed) = needed.split_once(' ').unwrap();
        let needed: Value = serde_json::from_str(needed).unwrap();

        let (status, mut answer) = send(address, &recorded(request, address, &id));
        if let Some(fields) = answer.get_mut("ok").and_then(Value::as_object_mut) {
            // The client ignores all others but `server`, which must not be there.
            fields.retain(|name, _| name == "server" || needed["ok"].get(name).is_some());
            if let Some(Value::String(given)) = fields.get_mut("id") {
                id = std::mem::replace(given, "<id>".to_owned());
            }
        }
        if let Some(Value::String(reason)) = answer.get_mut("error")
            && let Some(part) = needed["error"].as_str()
            && reason.contains(part)
        {
            *reason = part.to_owned();
        }
        assert_eq!(
            (status.as_str(), answer),
            (needed_status, needed),
            "{title}"
        );
    }
    until_it_heard(&engine, &token, &id);
}

/// The bytes of a request in [`TALK`].
fn recorded(request: &str, address: &str, id: &str) -> Vec<u8> {
    let request = request.replace('\n', "\r\n");
    let (head, body) = request.split_once("\r\n\r\n").unwrap();
    let body = match body.split_once("<compat.wasm>") {
        Some((before, after)) => {
            let module = fs::read(guest("compat")).unwrap();
            [before.as_bytes(), module.as_slice(), after.as_bytes()].concat()
        }
        None => body.as_bytes().to_vec(),
    };
    let head = head
        .replace("<address>", address)
        .replace("<id>", id)
        .replace("<length>", &body.len().to_string());
    let mut bytes = format!("{head}\r\n\r\n").into_bytes();
    bytes.extend(body);
    bytes
}

/// Sends a request on a connection of its own; the answer's status and body.
fn send(address: &str, request: &[u8]) -> (String, Value) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(HANG)).unwrap();
    stream.write_all(request).unwrap();
    let mut answer = BufReader::new(stream);
    let lines = answer.by_ref().lines().map(Result::unwrap);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let status = head[0].split(' ').nth(1).unwrap().to_owned();
    // The connection stays open, so there is no end to read to.
    let body = Value::deserialize(&mut serde_json::Deserializer::from_reader(answer));
    (status, body.unwrap())
}

/// An engine that lets the public client in, and the file with its token.
fn engine_with_token(directory: &Path) -> (Engine, String) {
    let token = directory.join("token");
    fs::write(&token, "open-sesame").unwrap();
    let token = token.display().to_string();
    let state = directory.join("state");
    let engine = Engine::with(&state, &["--bind", "127.0.0.1:0", "--token-file", &token]);
    (engine, token)
}

/// Waits until a workflow has received what the public client sends.
fn until_it_heard(engine: &Engine, token: &str, id: &str) {
    let began = Instant::now();
    loop {
        let logs = engine.told(&["logs", id, "--token-file", token]);
        if logs.contains("stopped after 1") {
            assert!(logs.contains("a pear of 3"), "{logs}");
            return;
        }
        assert!(began.elapsed() < HANG, "it got no messages: {logs}");
        std::thread::sleep(LOOK);
    }
}

/// The vendor's own client crate, in a program that is built as others build it.
#[test]
#[ignore = "builds 140 packages"]
fn the_public_client_speaks_to_it() {
    let directory = tempdir().unwrap();
    let (engine, token) = engine_with_token(directory.path());
    let client = |arguments: &[&str]| {
        let guests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../guests");
        // Where `cargo xtask guests` builds as well.
        let target: PathBuf = Path::new(env!("CARGO_TARGET_TMPDIR")).join("../guests");
        let mut cargo = Command::new(env!("CARGO"));
        cargo
            .args(["run", "--quiet", "--locked", "--package", "client", "--"])
            .args([&engine.url, &guest("compat")])
            .args(arguments)
            .current_dir(guests)
            .env("CARGO_TARGET_DIR", target);
        cargo.output().unwrap()
    };
    let spoke = client(&["open-sesame"]);
    let talk = String::from_utf8_lossy(&spoke.stderr);
    assert!(spoke.status.success(), "{talk}");
    let id = String::from_utf8(spoke.stdout).unwrap();
    until_it_heard(&engine, &token, id.trim());

    let stranger = client(&["sesame"]);
    let talk = String::from_utf8_lossy(&stranger.stderr);
    assert!(talk.contains("this engine has a different token"), "{talk}");
}
