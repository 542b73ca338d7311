//! Clients hold mutexes across faults.

use super::{TOPOLOGY, Test};

/// Each mutex is a directory, whose name has the server's process id. So a restart frees all.
/// Like a client with one connection, it fails once after a restart.
const CLIENT: &str = r#"
import json, os, sys, urllib.request

first_pid = None
for line in sys.stdin:
    call, answer = json.loads(line), {"type": "ok"}
    if call["f"] == "open":
        address = call["value"]["address"]
    elif call["f"] == "leader":
        answer = {"type": "fail", "error": "unsupported"}
    elif call["f"] in ("acquire", "release"):
        try:
            pid = int(urllib.request.urlopen(f"http://{address}/pid", timeout=4).read())
            first_pid = first_pid or pid
            assert pid == first_pid, "the connection was reset"
            (os.mkdir if call["f"] == "acquire" else os.rmdir)(f"{pid}-{call['key']}")
        except FileExistsError:
            answer = {"type": "fail"}
        except Exception as error:
            answer = {"type": "info", "error": repr(error)}
    print(json.dumps(answer), flush=True)
"#;

#[test]
fn a_server_that_forgets_its_mutexes_at_a_restart_fails() {
    let server = r#"["sh", "-c", "echo $$ > /tmp/pid; exec httpd -f -h /tmp"]"#;
    let topology = TOPOLOGY
        .replace("register", "mutex")
        .replace("clients = 1", "clients = 4")
        .replace(r#"["httpd", "-f"]"#, server);
    let test = Test::new(&topology, "");
    test.write("client.py", CLIENT);
    test.expect("test . --faults kill --time 10s", 1, "two holders at once");
}

#[test]
fn a_declared_outage_that_no_mutex_outlasts_is_unknown() {
    let restart = "operations.restart = { begin = 'true', outage = true }, kinds = []";
    let server = r#"["sh", "-c", "echo 1 > /tmp/pid; exec httpd -f -h /tmp"]"#;
    let topology = TOPOLOGY
        .replace("register", "mutex")
        .replace("kinds = []", restart)
        .replace(r#"["httpd", "-f"]"#, server);
    let test = Test::new(&topology, "");
    test.write("client.py", CLIENT);
    let gap = "no mutex was held across restart";
    test.expect("test . --faults restart", 3, gap);
}
