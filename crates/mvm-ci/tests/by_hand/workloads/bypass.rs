//! Clients whose operations no fault can reach.

use std::{
    fs,
    io::{BufRead, BufReader},
    net::TcpListener,
    process::{Command, Stdio},
};

use super::{CLIENT, TOPOLOGY, Test};

/// Prints its port, and serves until its input ends.
const HOST_SERVER: &str = r#"
import http.server, sys, threading
server = http.server.HTTPServer(("127.0.0.1", 0), http.server.BaseHTTPRequestHandler)
threading.Thread(target=server.serve_forever, daemon=True).start()
print(server.server_port, flush=True)
sys.stdin.read()
"#;

#[test]
fn a_client_whose_operations_bypass_the_machines_does_not_pass() {
    let test = Test::new(TOPOLOGY, "pass");
    test.expect("test .", 0, "without traffic to the machines");
    let words = "a client must use the addresses that it gets";
    fs::write(test.0.path().join("topology.toml"), TOPOLOGY).unwrap();
    test.expect("test . --for 1s --jobs 1", 3, words);

    let greeting = r#"
    if f == "open":
        import http.client
        server = http.client.HTTPConnection(value["address"])
        server.request("GET", "/", headers={"Padding": "x" * 2000})
        server.getresponse().read()
    elif f == "leader":"#;
    let client = CLIENT.replace("\n    if f == \"leader\":", greeting);
    test.write("client.py", &client.replace("BUG", "pass"));
    test.expect("test .", 3, words);
    let request =
        "server.request('GET', '/', headers={'P': f'{count:2000}'}); server.getresponse().read()";
    let heartbeat = format!("if count % 50 == 0: {request}");
    test.write("client.py", &client.replace("BUG", &heartbeat));
    test.expect("test . --time 5s", 3, words);
    let unsupported = r#"answer = {"type": "fail", "error": "unsupported"}"#;
    assert!(client.contains(unsupported));
    let client = client.replace(unsupported, &format!("for _ in range(4): {request}"));
    test.write("client.py", &client.replace("BUG", "time.sleep(0.03)"));
    test.expect("test . --time 5s", 3, words);
    test.write("client.py", &client.replace("BUG", request));
    assert!(!test.expect("test . --time 5s", 0, "passed").contains(words));
}

#[test]
fn a_client_that_goes_on_to_a_server_on_the_host_does_not_pass() {
    let mut server = Command::new("python3")
        .args(["-c", HOST_SERVER])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut port = BufReader::new(server.stdout.take().unwrap()).lines();
    let other = format!("127.0.0.1:{}", port.next().unwrap().unwrap());
    let opening = r#"
    if f == "open":
        import http.client
        def get(address):
            server = http.client.HTTPConnection(address)
            server.request("GET", f"/?{count}")
            server.getresponse().read()
        machine, kept = value["address"], None
    elif f == "leader":"#;
    let client = CLIENT.replace("\n    if f == \"leader\":", opening);
    let test = Test::new(TOPOLOGY, "pass");
    let run = |topology: &str, work: &str, code, words: &str| {
        fs::write(test.0.path().join("topology.toml"), topology).unwrap();
        let work = format!("get(machine); {work}");
        test.write("client.py", &client.replace("BUG", &work));
        test.expect("test . --time 5s", code, words)
    };
    let redirect = format!("get({other:?})");
    let rule = format!("allow.nothing-tested = [{other:?}]");
    let said = run(TOPOLOGY, &redirect, 3, &format!("a server at {other}"));
    assert!(said.contains(&rule), "{said}");
    run(&format!("verdict.{rule}{TOPOLOGY}"), &redirect, 0, "passed");
    run(TOPOLOGY, &format!("count % 50 or {redirect}"), 0, "passed");
    let loss = "kept = kept or http.client.HTTPConnection(OTHER); kept.sock or kept.connect(); values.clear()";
    let loss = loss.replace("OTHER", &format!("{other:?}"));
    let remark = format!("connected to {other}");
    run(TOPOLOGY, &loss, 1, &remark);
    // These histories are not the machines', so their anomalies do not count.
    test.write("client.py", &client.replace("BUG", &loss));
    let said = test.expect("test . --time 5s", 3, &remark);
    assert!(said.contains("cut off from all machines"), "{said}");
    // The violation ends the faults after a few brief connections.
    let said = run(TOPOLOGY, &format!("{redirect}; values.clear()"), 3, &rule);
    assert!(said.contains("does not count as a failure"), "{said}");
    assert!(server.wait().unwrap().success());
}

/// Lets [`CLIENT`] `ask` an echo server, and generate ids.
const ECHO_OPENING: &str = r#"
    if f == "open":
        import itertools, socket, threading, uuid
        host, port = value["address"].split(":")
        def connect():
            server = socket.create_connection((host, port)).makefile("rwb", 0)
            return lambda text: (server.write(f"{text}\n".encode()), server.readline())
        def chat(ask):
            for number in itertools.count(): ask(number)
        def complain():
            with open(os.environ["ANTITHESIS_SDK_LOCAL_OUTPUT"], "a") as file:
                print(json.dumps({"antithesis_assert": {"assert_type": "reachability", "display_type": "Unreachable",
                    "id": "cut", "message": "cut", "hit": True, "must_hit": False, "condition": False}}), file=file)
        ask, is_new = connect(), value["client"] == 1
        OPEN
    elif f == "generate":
        count += 1
        answer["value"] = uuid.uuid4().int >> 70
        BUG
    elif f == "leader":"#;
/// An `OPEN` whose traffic continues beside the operations.
const CHAT: &str = "threading.Thread(target=chat, args=[connect()], daemon=True).start()";
const CUT: &str = "succeeded while the clients were cut";
const REGISTER: &str = "'register'";
const IDS: &str = "'unique-ids'";

fn with_echo(kind: &str, open: &str, work: &str) -> Test {
    let test = Test::new(TOPOLOGY, "");
    let echo = r#""nc", "-ll", "-p", "80", "-e", "cat""#;
    let topology = TOPOLOGY.replace(r#""httpd", "-f""#, echo);
    let topology = topology.replace(r#""register""#, kind);
    fs::write(test.0.path().join("topology.toml"), topology).unwrap();
    let client = CLIENT.replace("\n    if f == \"leader\":", ECHO_OPENING);
    test.write(
        "client.py",
        &client.replace("OPEN", open).replace("BUG", work),
    );
    test
}

#[test]
fn a_client_that_talks_to_the_machines_must_also_depend_on_them() {
    // Only the client of the cut asserts, which must not count.
    let cache =
        "is_new and key != 'k0' and complain(); f == 'read' and key in values or ask(line.strip())";
    for (open, work, code, words) in [
        (CHAT, cache, 0, "passed"),
        (CHAT, "pass", 3, CUT),
        ("pass", "ask('PING')", 3, "same few requests"),
    ] {
        with_echo(REGISTER, open, work).expect("test . --time 3s", code, words);
    }
}

#[test]
fn only_caches_and_reservations_that_a_model_allows_pass() {
    let (writes, local) = ("f == 'read' or ask(count)", "'register', reads = 'local'");
    let stale = "f == 'read' and key in values and answer.update(value=None) is None or ask(count)";
    for (kind, open, work, code, words) in [
        (REGISTER, "ask(0)", writes, 3, CUT),
        // A subscription may serve such reads.
        (local, "ask(0)", writes, 0, "passed"),
        (IDS, "pass", "count % 20 == 1 and ask(0)", 0, "passed"),
        (IDS, CHAT, "pass", 3, CUT),
        (IDS, "pass", "ask('PING')", 3, "same few requests"),
        (REGISTER, "pass", stale, 1, "a cache in the client"),
    ] {
        with_echo(kind, open, work).expect("test . --time 3s", code, words);
    }
}

#[test]
fn the_cut_also_finds_a_client_that_is_slow_or_restarting_or_has_a_fallback() {
    // Reads need the server, so only the changes can show it.
    let slow = "ask(count) if f == 'read' else count > 12 and time.sleep(0.5)";
    with_echo(REGISTER, CHAT, slow).expect("test . --time 5s", 3, CUT);
    // It keeps the change to itself if the server does not respond.
    let open = "socket.setdefaulttimeout(2); ask = connect()";
    let falls_back =
        "with __import__('contextlib').suppress(() if f == 'read' else OSError): ask(count)";
    with_echo(REGISTER, open, falls_back).expect("test . --time 3s", 3, CUT);
    let open = format!("{CHAT}; time.sleep(1)");
    let gives_up = "count > 1 and answer.update(type='info')";
    with_echo(IDS, &open, gives_up).expect("test . --time 5s", 3, CUT);
}

#[test]
fn the_cut_also_tests_a_client_that_uses_a_forwarded_port() {
    let forwarded = format!("{CHAT}; port = open('port').read(); other = connect()");
    let lost = "other(count); values.clear()";
    for (work, code, words) in [
        ("ask(count); other(count)", 0, "passed"),
        ("other(count)", 3, "not a port from forward_port"),
        (lost, 1, "not linearizable"),
    ] {
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr();
        let port = port.unwrap().port();
        let test = with_echo(REGISTER, &forwarded, work);
        test.write("port", &port.to_string());
        let script = format!("one.start(); one.forward_port({port}, 80); workload.run()");
        test.write("test.py", &script);
        test.expect("test . --time 3s", code, words);
    }
}

#[test]
fn a_hunt_needs_a_reservation_during_the_faults_of_some_episode() {
    let hunt = "test . --for 15s --jobs 1 --faults pause";
    let said = with_echo(IDS, "ask(0)", "pass").expect(hunt, 3, "got no request during the faults");
    assert!(said.contains("never happened: pause"), "{said}");
    // Only the first episode has none.
    let open = "ask(0)[1] and value['client'] == 0 and open('starts', 'a').write('.')";
    let work = "os.path.getsize('starts') > 1 and count % 20 == 1 and ask(0)";
    with_echo(IDS, open, work).expect(hunt, 0, "an episode's faults do not count");
}
