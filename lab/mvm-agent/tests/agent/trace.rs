//! The tracer, on children of the test.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use serde_json::{Value, json};

use crate::support::HANG;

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

/// Starts a program, and a tracer once the program has printed a line and sleeps.
fn trace_sleeper(program: &str, target: Value) -> [(Child, impl FnMut() -> String + use<>); 2] {
    let script = format!(
        "import ctypes, os, select, signal, socket, struct, threading
c = ctypes.CDLL(None, use_errno=True); c.prctl(0x59616d61, os.getppid(), 0, 0, 0)
{program}"
    );
    let (server, mut line) = spawn(Command::new("python3").args(["-uc", &script]));
    line();
    await_state(&server, 'S');
    let order = json!({
        "selector": {"name": "a.service", "unit": "a", "services": {"a": server.id()}},
        "from": "Now",
        "target": target,
    });
    let mut agent = Command::new(env!("CARGO_BIN_EXE_mvm-agent"));
    [
        (server, line),
        spawn(agent.args(["trace", &order.to_string()])),
    ]
}

/// Polls a file of a process in `/proc`.
fn await_file(process: &Child, name: &str, is_ready: impl Fn(&str) -> bool) {
    let began = Instant::now();
    loop {
        let text = std::fs::read_to_string(format!("/proc/{}/{name}", process.id())).unwrap();
        if is_ready(&text) {
            return;
        }
        assert!(began.elapsed() < HANG, "{name} is still {text}");
        std::thread::yield_now();
    }
}

/// Waits until a process is in a state without a pending signal, or has ended.
fn await_state(process: &Child, state: char) {
    await_file(process, "status", |status| {
        let is_in = |state| status.contains(&format!("State:\t{state}"));
        is_in('Z') || is_in(state) && status.contains("ShdPnd:\t0000000000000000")
    });
}

#[test]
fn a_wait_is_interrupted_only_by_a_signal_with_a_handler() {
    use rustix::process::{Pid, Signal, kill_process};
    let prelude = "signal.signal(signal.SIGUSR1, lambda *_: None)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR2])
buffer, poll, (near, far) = ctypes.create_string_buffer(128), select.epoll(), socket.socketpair()
near.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack('ll', 600, 0))
poll.register(0, select.EPOLLIN); wanted = struct.pack('Q120x', 1 << signal.SIGUSR2 - 1); print()";
    for (call, ending, expected) in [
        ("epoll_wait(poll.fileno(), buffer, 1, -1)", None, "1 0"),
        ("epoll_wait(poll.fileno(), buffer, 1, 600000)", None, "1 0"),
        ("sigwaitinfo(wanted, None)", Some(Signal::USR2), "12 0"),
        ("sigwaitinfo(wanted, None)", Some(Signal::USR1), "-1 4"),
        (
            "recv(near.fileno(), buffer, 1, 0)",
            Some(Signal::USR1),
            "-1 4",
        ),
    ] {
        let program =
            format!("{prelude}\nctypes.set_errno(0); print(c.{call}, ctypes.get_errno()); input()");
        let [(mut server, mut line), (mut tracer, mut report)] =
            trace_sleeper(&program, Value::Null);
        assert!(report().contains(r#""error":null"#));
        await_state(&server, 'S');
        kill_process(Pid::from_child(&server), Signal::WINCH).unwrap();
        await_state(&server, 'S');
        if let Some(signal) = ending {
            kill_process(Pid::from_child(&server), signal).unwrap();
        }
        server.stdin.take().unwrap().write_all(b"\n").unwrap();
        assert_eq!(line(), expected, "{call}");
        assert!(tracer.wait().unwrap().success() && server.wait().unwrap().success());
    }
}

#[test]
fn a_blocked_send_is_not_cut_short() {
    let program = "near, far = socket.socketpair()
if not os.fork(): near.close(); input(); far.recv(4 << 20, socket.MSG_WAITALL); os._exit(0)
print(); print(near.send(bytes(4 << 20))); near.close(); os.wait()";
    let [(mut server, mut line), (mut tracer, mut report)] = trace_sleeper(program, Value::Null);
    let report = report();
    server.stdin.take().unwrap().write_all(b"\n").unwrap();
    assert_eq!(line(), (4 << 20).to_string());
    assert!(report.contains("blocked in a send"), "{report}");
    assert!(tracer.wait().unwrap().success() && server.wait().unwrap().success());
}

#[test]
fn a_wait_that_is_held_at_its_entry_outlasts_the_release() {
    // The parent computes until its child is held, so that its next stop is the entry of the wait.
    let program = "import mmap
poll, buffer, flag = select.epoll(), ctypes.create_string_buffer(64), mmap.mmap(-1, 1)
def main():
    print(); input()
    if not os.fork():
        while flag[0] == 0: pass
        c.mkdir(b'/dev/null/held', 0); os._exit(0)
    wait = ctypes.PyDLL(None).epoll_wait; flag[0] = 1
    for _ in range(20_000_000): pass
    print(wait(poll.fileno(), buffer, 1, 100))
main()";
    let point = json!({"call": "mkdir", "file": "*/held"});
    let target = json!({"point": point, "is_glob": true, "occurrence": 1, "hold_ms": 0});
    let [(mut server, mut line), (mut tracer, mut report)] = trace_sleeper(program, target);
    report();
    server.stdin.take().unwrap().write_all(b"\n").unwrap();
    assert!(report().contains("/held"));
    await_state(&server, 't');
    assert!(tracer.wait().unwrap().success());
    assert_eq!(line(), "0");
    assert!(server.wait().unwrap().success());
}

#[test]
fn an_ignored_signal_that_another_thread_takes_interrupts_no_wait() {
    let program = "poll, buffer = select.epoll(), ctypes.create_string_buffer(64); print(); input()
def toggle():
    while True:
        for how in (signal.SIG_BLOCK, signal.SIG_UNBLOCK): signal.pthread_sigmask(how, [signal.SIGUSR1])
def notify():
    for _ in range(300): os.kill(os.getpid(), signal.SIGCHLD); select.select([], [], [], 0.001)
    os.write(near, b'.')
far, near = os.pipe(); poll.register(far, select.EPOLLIN)
for work in (toggle, notify): threading.Thread(target=work, daemon=True).start()
print(c.epoll_wait(poll.fileno(), buffer, 1, -1)); os._exit(0)";
    let [(mut server, mut line), (mut tracer, mut report)] = trace_sleeper(program, Value::Null);
    report();
    server.stdin.take().unwrap().write_all(b"\n").unwrap();
    assert_eq!(line(), "1");
    assert!(tracer.wait().unwrap().success() && server.wait().unwrap().success());
}

#[test]
fn the_handler_of_another_thread_lets_no_later_signal_interrupt_a_wait() {
    let program = "poll, buffer = select.epoll(), ctypes.create_string_buffer(64)
signal.signal(signal.SIGUSR1, lambda *_: None); print(); input()
def is_waiting():
    call, state = (open(f'/proc/self/{name}').read() for name in ('syscall', 'status'))
    return hex(ctypes.addressof(buffer)) in call and 'S (sleeping)' in state
def notify():
    for target, number in [(threading.get_ident(), signal.SIGUSR1), (main, signal.SIGCHLD), (main, 0)]:
        while not is_waiting(): pass
        signal.pthread_kill(target, number)
    os.write(near, b'.')
main, (far, near) = threading.get_ident(), os.pipe(); poll.register(far, select.EPOLLIN)
threading.Thread(target=notify, daemon=True).start()
print(c.epoll_wait(poll.fileno(), buffer, 1, 20000)); os._exit(0)";
    let [(mut server, mut line), (mut tracer, mut report)] = trace_sleeper(program, Value::Null);
    report();
    server.stdin.take().unwrap().write_all(b"\n").unwrap();
    assert_eq!(line(), "1");
    assert!(tracer.wait().unwrap().success() && server.wait().unwrap().success());
}

#[test]
fn a_caught_signal_that_another_thread_takes_still_ends_a_wait() {
    use rustix::process::{Pid, Signal, kill_process};
    let program = "poll, buffer = select.epoll(), ctypes.create_string_buffer(64)
signal.signal(signal.SIGUSR1, lambda *_: None)
def call():
    while True: c.getppid()
print(); input()
for _ in range(4): threading.Thread(target=call, daemon=True).start()
for _ in range(10): print(c.epoll_pwait(poll.fileno(), buffer, 1, 20000, None))
os._exit(0)";
    let [(mut server, mut line), (mut tracer, mut report)] = trace_sleeper(program, Value::Null);
    report();
    server.stdin.take().unwrap().write_all(b"\n").unwrap();
    let wait = format!("{} ", libc::SYS_epoll_pwait);
    for _ in 0..10 {
        await_file(&server, "syscall", |call| call.starts_with(&wait));
        await_state(&server, 'S');
        kill_process(Pid::from_child(&server), Signal::USR1).unwrap();
        assert_eq!(line(), "-1");
    }
    assert!(tracer.wait().unwrap().success() && server.wait().unwrap().success());
}
