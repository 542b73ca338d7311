//! Clients whose operations no fault can reach.

use std::{
    fs,
    io::{BufRead, BufReader},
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

#[test]
fn a_client_that_talks_to_the_machines_must_also_depend_on_them() {
    let opening = r#"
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
    let client = CLIENT.replace("\n    if f == \"leader\":", opening);
    let echo = TOPOLOGY.replace(
        r#""httpd", "-f""#,
        r#""nc", "-ll", "-p", "80", "-e", "cat""#,
    );
    let chat = "threading.Thread(target=chat, args=[connect()], daemon=True).start()";
    let (cut, test) = ("succeeded while the clients were cut", Test::new(&echo, ""));
    // Only the client of the cut asserts, which must not count.
    let cache =
        "is_new and key != 'k0' and complain(); f == 'read' and key in values or ask(line.strip())";
    let (writes, local) = ("f == 'read' or ask(count)", "'register', reads = 'local'");
    let stale = "f == 'read' and key in values and answer.update(value=None) is None or ask(count)";
    for (kind, open, work, code, words) in [
        ("'register'", chat, cache, 0, "passed"),
        ("'register'", chat, "pass", 3, cut),
        ("'register'", "pass", "ask('PING')", 3, "same few requests"),
        ("'register'", "ask(0)", writes, 3, cut),
        // A subscription may serve such reads.
        (local, "ask(0)", writes, 0, "passed"),
        (
            "'unique-ids'",
            "pass",
            "count % 20 == 1 and ask(0)",
            0,
            "passed",
        ),
        ("'unique-ids'", chat, "pass", 3, cut),
        (
            "'unique-ids'",
            "pass",
            "ask('PING')",
            3,
            "same few requests",
        ),
        ("'register'", "pass", stale, 1, "a cache in the client"),
    ] {
        let topology = echo.replace(r#""register""#, kind);
        fs::write(test.0.path().join("topology.toml"), topology).unwrap();
        let client = client.replace("OPEN", open).replace("BUG", work);
        test.write("client.py", &client);
        test.expect("test . --time 3s", code, words);
    }
}
