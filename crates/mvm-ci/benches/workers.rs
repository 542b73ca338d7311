//! The time from a submission to the first byte of output, and the rate of output, for a node's own worker and for remote workers
//! over HTTPS and over iroh.
//!
//! Prints one line of JSON per measurement; `cargo xtask bench workers` repeats it and prints the medians.
//!
//! # Method
//!
//! - One node with tokens, TLS and `p2p = true`, and two processes of `mvm-ci worker`, all on loopback. Labels select the worker.
//! - The same client submits all jobs over HTTPS, and asks for the size of their logs every millisecond: a stream of events comes in steps
//!   of 50 ms, which would hide the differences. The three workers take turns, and each figure is a median.
//! - First byte: from before the submission of `echo` until the log has its byte.
//! - Rate: a job fills the log with 400 KiB on each stream; from before its submission until the log has all, less the time to
//!   the first byte. More output would stay on the worker's disk, and measure no link.

// The lines are this program's output, and a measurement that cannot be made ends it.
#![allow(clippy::print_stdout, clippy::unwrap_used)]

use std::{
    fs,
    net::TcpListener,
    path::Path,
    time::{Duration, Instant},
};

use mvm_client::{Client, Options, Token};
use serde_json::json;
use tokio::process::Command;

const WORKERS: [&str; 3] = ["local", "HTTPS", "iroh"];
const LOOK: Duration = Duration::from_millis(1);
const REST: Duration = Duration::from_millis(100);
const HANG: Duration = Duration::from_secs(60);
const ROUNDS: usize = 21;
const STREAM_BYTES: usize = 400 * 1024;

#[tokio::main]
async fn main() {
    // `/tmp` is memory on many hosts, where syncing costs nothing.
    let folder = tempfile::tempdir_in("/var/tmp").unwrap();
    let folder = folder.path();
    let (url, token) = prepare(folder).await;
    let _node = mvm_ci(folder, "serve").spawn().unwrap();
    let mut options = Options::new(vec![url.parse().unwrap()]);
    options.token = Some(Token::new(&token).unwrap());
    options.ca_pem = Some(fs::read(folder.join("node.pem")).unwrap());
    let client = Client::new(options).unwrap();
    let ticket = client.ticket().await.unwrap().unwrap().to_string();
    let _workers = [("HTTPS", url), ("iroh", ticket)].map(|(name, server)| {
        let flags = format!("--name {name} --label {name} --data-dir {name}");
        let line = format!("worker --server {server} --ca node.pem {flags}");
        let mut worker = mvm_ci(folder, &line);
        worker.env("MVM_CI_TOKEN", &token).spawn().unwrap()
    });
    measure(&client).await;
}

fn mvm_ci(folder: &Path, arguments: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mvm-ci"));
    command.args(arguments.split(' ')).current_dir(folder);
    command.env("MVM_CI_LOG", "error").kill_on_drop(true);
    command
}

/// Writes the node's files, and returns its URL and a token.
async fn prepare(folder: &Path) -> (String, String) {
    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    fs::write(folder.join("node.pem"), certified.cert.pem()).unwrap();
    let key = certified.signing_key.serialize_pem();
    fs::write(folder.join("node.key"), key).unwrap();
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr();
    let address = address.unwrap();
    let settings = format!(
        "listen = '{address}'\np2p_listen = '{address}'\np2p = true\ndata_dir = 'node'\nslots = 1\nlabels = ['local']\n\
         flow_slots = 0\ntokens = 'tokens.toml'\ntls_cert = 'node.pem'\ntls_key = 'node.key'\n"
    );
    fs::write(folder.join("mvm-ci.toml"), settings).unwrap();
    let mut new_token = mvm_ci(folder, "token new bench --scope admin --file tokens.toml");
    let token = String::from_utf8(new_token.output().await.unwrap().stdout).unwrap();
    (format!("https://{address}"), token.trim().to_owned())
}

async fn measure(client: &Client) {
    let line = format!("head -c {STREAM_BYTES} /dev/zero | tr '\\0' x");
    let flood = format!("{line}; {line} >&2");
    let mut times = WORKERS.map(|_| (Vec::new(), Vec::new()));
    for _ in 0..ROUNDS {
        for (worker, (first, all)) in WORKERS.iter().zip(&mut times) {
            // Each job finds its worker idle.
            tokio::time::sleep(REST).await;
            first.push(time(client, worker, "echo", 1).await);
            tokio::time::sleep(REST).await;
            all.push(time(client, worker, &flood, 2 * STREAM_BYTES).await);
        }
    }
    for (worker, (first, all)) in WORKERS.iter().zip(times) {
        let (first, all) = (median(first), median(all));
        let mib = (2 * STREAM_BYTES) as f64 / f64::from(1 << 20);
        for (what, unit, value) in [
            ("submit to first byte", "ms", first * 1e3),
            ("output", "MiB/s", mib / (all - first)),
        ] {
            let name = format!("{what}, {worker} worker");
            println!("{}", json!({ "name": name, "unit": unit, "value": value }));
        }
    }
}

/// Runs a script on a worker, and returns the time until its log had so many bytes.
async fn time(client: &Client, worker: &str, script: &str, bytes: usize) -> Duration {
    let spec = json!({"kind": "process", "labels": [worker], "payload": {"script": script}});
    let spec = serde_json::from_value(spec).unwrap();
    let began = Instant::now();
    let job = client.submit(&spec).await.unwrap().id;
    loop {
        let attempts = client.attempts(&job).await.unwrap();
        if attempts.iter().any(|it| it.log_bytes >= bytes as u64) {
            return began.elapsed();
        }
        assert!(began.elapsed() < HANG, "the output is incomplete");
        tokio::time::sleep(LOOK).await;
    }
}

fn median(mut times: Vec<Duration>) -> f64 {
    times.sort_unstable();
    times[times.len() / 2].as_secs_f64()
}
