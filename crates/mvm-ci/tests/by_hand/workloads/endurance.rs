//! A long run at the speed of real hardware. Emulated machines are too slow for that, so they only
//! take the faults, and clients use registers in this process. These never stop serving, which
//! makes the longest history.

#![expect(clippy::print_stdout, reason = "the log has the measurements")]

use std::{
    collections::HashMap,
    fs::File,
    io::{BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    process::Command,
    sync::{Arc, Mutex},
    thread,
};

use serde_json::{Value, json};

use super::Test;

const TOPOLOGY: &str = r#"
workload = { kind = "register", program = ["python3", "client.py"], port = 80 }
faults = { kinds = ["partition", "one-way", "delay", "stop", "pause"], failover = "1s" }
[machines.node]
count = 2
memory_mib = 128
services.web.command = ["httpd", "-f"]
"#;

const RELAY: &str = r#"
import os, socket, sys

server = socket.create_connection(("127.0.0.1", PORT))
responses = server.makefile("rb")
for line in sys.stdin.buffer:
    server.sendall(line)
    os.write(1, responses.readline())
"#;

/// Runs a command, and then prints the peak memory of its largest process in MiB.
const MEASURE: &str = "
import resource, subprocess, sys

subprocess.run(sys.argv[1:], check=True)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss >> 10)
";
/// 2 GiB, less an allowance for the machines and the clients.
const PEAK_MIB_MAX: u64 = 2048 - 512;

/// Without pacing, the stand-in would fill the history in under four minutes.
#[test]
#[ignore = "takes over ten minutes"]
fn faults_last_for_ten_minutes_within_2_gib() {
    check_faults_last(600);
}

#[test]
#[ignore = "takes over an hour"]
fn faults_last_for_an_hour_within_2_gib() {
    check_faults_last(3600);
}

fn check_faults_last(seconds: u64) {
    let rate = capacity(&stand_in());
    println!("the stand-in serves {rate:.0} operations a second on one processor");
    assert!(rate >= 5000.0);
    // A mistake shows here, without the long run.
    run(20);
    assert!(run(seconds).contains("clients were paced"));
}

/// Returns a test whose clients use new registers.
fn stand_in() -> Test {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port().to_string();
    thread::spawn(move || {
        let registers = Arc::default();
        for client in listener.incoming() {
            let registers = Arc::clone(&registers);
            thread::spawn(move || serve(&client.unwrap(), &registers));
        }
    });
    let test = Test::new(TOPOLOGY, "");
    test.write("client.py", &RELAY.replace("PORT", &port));
    test
}

fn serve(mut client: &TcpStream, registers: &Mutex<HashMap<Value, Value>>) {
    const OK: &str = r#"{"type":"ok"}"#;
    for line in BufReader::new(client).lines().map_while(Result::ok) {
        let mut call: Value = line.parse().unwrap();
        let mut registers = registers.lock().unwrap();
        let register = registers.entry(call["key"].take()).or_default();
        let mut value = call["value"].take();
        let response = match call["f"].as_str().unwrap() {
            "open" => OK,
            "read" => &format!(r#"{{"type":"ok","value":{register}}}"#),
            "cas" if *register != value[0] => r#"{"type":"fail"}"#,
            f @ ("write" | "cas") => {
                *register = if f == "cas" { value[1].take() } else { value };
                OK
            }
            _ => r#"{"type":"fail","error":"unsupported"}"#,
        };
        drop(registers);
        // The client may have been ended.
        let _ = client.write_all(format!("{response}\n").as_bytes());
    }
}

/// Returns the writes of ten clients per second of processor time, theirs and the server's. Unlike
/// the elapsed time, that does not depend on other work of the host.
fn capacity(test: &Test) -> f64 {
    const WRITES: usize = 10_000;
    let write = json!({ "f": "write", "key": "k", "value": 1 });
    test.write("calls", &format!("{write}\n").repeat(WRITES));
    let (folder, began) = (test.0.path(), processor_seconds());
    let client = || {
        let mut client = Command::new("python3");
        client.arg(folder.join("client.py"));
        client.stdin(File::open(folder.join("calls")).unwrap());
        assert_eq!(client.output().unwrap().stdout.lines().count(), WRITES);
    };
    thread::scope(|scope| (0..10).for_each(|_| drop(scope.spawn(client))));
    (10 * WRITES) as f64 / (processor_seconds() - began)
}

/// Returns the processor time of this process and of its children that have ended.
fn processor_seconds() -> f64 {
    const TICKS_PER_SECOND: f64 = 100.0;
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let fields = stat.rsplit_once(") ").unwrap().1.split(' ');
    let ticks = fields.skip(11).take(4).map(|ticks| ticks.parse::<f64>());
    ticks.map(Result::unwrap).sum::<f64>() / TICKS_PER_SECOND
}

/// Runs a workload that must pass, and returns its output.
fn run(seconds: u64) -> String {
    let (test, time) = (stand_in(), format!("--time={seconds}s"));
    let output = Command::new("python3")
        .args([
            "-c",
            MEASURE,
            env!("CARGO_BIN_EXE_mvm-ci"),
            "test",
            ".",
            &time,
        ])
        .current_dir(test.0.path())
        .output()
        .unwrap();
    let said = String::from_utf8([output.stderr, output.stdout].concat()).unwrap();
    let lines = Vec::from_iter(said.lines());
    println!("{}", lines[lines.len().saturating_sub(25)..].join("\n"));
    assert!(output.status.success());
    let peak_mib: u64 = lines.last().unwrap().parse().unwrap();
    let run = test.run_of(&said);
    let record = test.saved(&run);
    let faults = record["faults"].as_array().unwrap().iter();
    let ends =
        faults.map(|fault| fault["at_ms"].as_u64().unwrap() + fault["lasts_ms"].as_u64().unwrap());
    let lasted = ends.max().unwrap() / 1000;
    let report_mib = test.read(&run, "report.html").len() >> 20;
    println!("faults for {lasted} s; peak memory {peak_mib} MiB; report {report_mib} MiB");

    let history = test.read(&run, "history.jsonl");
    let invocations = history.lines().filter(|line| line.contains("\"invoke\""));
    let times = invocations.map(|line| line.parse::<Value>().unwrap()["time"].as_u64().unwrap());
    let times = Vec::from_iter(times);
    let before = |ms: u64| times.partition_point(|ns| ns / 1_000_000 < ms);
    let spans: Vec<[u64; 2]> = serde_json::from_value(record["spans_ms"].clone()).unwrap();
    let quarters = spans.chunks(spans.len().div_ceil(4)).map(|spans| {
        let mut counts = Vec::from_iter(spans.iter().map(|[from, to]| before(*to) - before(*from)));
        counts.sort_unstable();
        counts[counts.len() / 2]
    });
    let medians = Vec::from_iter(quarters);
    println!(
        "{} operations; the median in a fault, by quarter: {medians:?}",
        times.len()
    );
    assert!(lasted >= seconds && !said.contains("the faults end early"));
    assert!(peak_mib <= PEAK_MIB_MAX && report_mib < 32);
    // The few faults of a short run may all have an idle load.
    assert!(spans.len() < 100 || medians.iter().all(|count| *count >= 200));
    said
}
