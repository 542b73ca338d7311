//! The tracer, on children of the test.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, Stdio};

use serde_json::json;

fn spawn(command: &mut Command) -> (Child, impl FnMut() -> String + use<>) {
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.process_group(0).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    (child, move || lines.next().unwrap().unwrap())
}

#[test]
fn signals_and_statuses_pass_and_a_killed_tracer_releases_its_hold() {
    for (ending, status) in [
        (
            "signal.signal(10, lambda *_: os._exit(7)); os.kill(0, 10)",
            7 << 8,
        ),
        ("ctypes.string_at(0)", 11),
        (
            "threading.Thread(target=os.execlp, args=['sh', 'sh', '-c', 'exit 5']).start()",
            5 << 8,
        ),
        (
            "threading.Thread(target=os.mkdir, args=['held']).start()",
            0,
        ),
    ] {
        let folder = tempfile::tempdir().unwrap();
        // `PR_SET_PTRACER` admits a sibling on hosts with Yama.
        let script = format!(
            "import ctypes, os, signal, threading
ctypes.CDLL(None).prctl(0x59616d61, os.getppid(), 0, 0, 0); input('\\n'); {ending}"
        );
        let (mut server, mut line) = spawn(
            Command::new("python3")
                .args(["-c", &script])
                .current_dir(&folder),
        );
        line();
        let point = json!({"call": "mkdir", "file": "*/held"});
        let order = json!({
            "selector": {"name": "a.service", "unit": "a", "services": {"a": server.id()}},
            "from": "Now",
            "target": {"point": point, "is_glob": true, "occurrence": 1, "hold_ms": 1},
        });
        let mut agent = Command::new(env!("CARGO_BIN_EXE_mvm-agent"));
        let (mut tracer, mut report) = spawn(agent.args(["trace", &order.to_string()]));
        assert_eq!(report(), r#"{"points":[],"hit":null,"error":null}"#);
        server.stdin.take().unwrap().write_all(b"\n").unwrap();
        assert_eq!(report().contains("/held"), status == 0, "{ending}");
        assert!(!folder.path().join("held").exists());
        tracer.kill().unwrap();
        tracer.wait().unwrap();
        // The host decides on the flag for a core.
        assert_eq!(server.wait().unwrap().into_raw() & !0x80, status);
        assert_eq!(folder.path().join("held").exists(), status == 0);
    }
}
