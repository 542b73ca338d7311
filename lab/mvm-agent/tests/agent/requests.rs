//! What a host can ask of a guest, with the real daemon.

#![cfg(all(feature = "client", feature = "daemon"))]

use std::{
    net::{Ipv6Addr, SocketAddr},
    os::unix::fs::PermissionsExt,
    time::Duration,
};

use mvm_agent::client::{AgentError, Bend, Event, ExitStatus, Identity, Running};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpSocket, TcpStream},
    task::JoinSet,
};

use crate::support::{Guest, HANG, wait_gone};

/// Reads one line of standard output.
async fn line(running: &mut Running) -> String {
    let mut text = Vec::new();
    while text.last() != Some(&b'\n') {
        match running.next_event().await.unwrap() {
            Some(Event::Stdout(bytes)) => text.extend_from_slice(&bytes),
            other => panic!("{other:?} instead of a line; so far {text:?}"),
        }
    }
    String::from_utf8(text).unwrap().trim().to_owned()
}

#[tokio::test]
async fn commands_at_once_keep_their_outputs_apart() {
    let guest = Guest::start();
    let agent = guest.connect().await.unwrap();
    let mut commands = JoinSet::new();
    for number in 0..40 {
        let agent = agent.clone();
        let script =
            format!("echo out {number}; echo err {number} >&2; sleep 0.0{number}; exit {number}");
        commands.spawn(async move { (number, agent.shell(script).output().await.unwrap()) });
    }
    while let Some(ended) = commands.join_next().await {
        let (number, output) = ended.unwrap();
        assert_eq!(output.status, ExitStatus::Code(number));
        assert_eq!(output.stdout, format!("out {number}\n").into_bytes());
        assert_eq!(output.stderr, format!("err {number}\n").into_bytes());
    }
}

#[tokio::test]
async fn standard_input_comes_back_whole() {
    let guest = Guest::start();
    let agent = guest.connect().await.unwrap();
    // Several windows, with every byte value.
    let bytes: Vec<u8> = (0..3_000_000_u32).map(|n| (n * 31 / 7) as u8).collect();
    let output = agent
        .command("cat")
        .stdin_bytes(bytes.clone())
        .output()
        .await
        .unwrap();
    assert!(output.success());
    assert!(
        output.stdout == bytes,
        "{} bytes came back",
        output.stdout.len()
    );
}

#[tokio::test]
async fn output_is_seen_while_the_command_runs() {
    let guest = Guest::start();
    let agent = guest.connect().await.unwrap();
    let mut running = agent
        .shell("echo ready; read answer; echo got $answer")
        .stdin_piped()
        .spawn()
        .await
        .unwrap();
    let mut stdin = running.take_stdin().unwrap();
    assert_eq!(line(&mut running).await, "ready");
    assert!(stdin.write_all(b"this\n").await.unwrap());
    assert_eq!(line(&mut running).await, "got this");
}

#[tokio::test]
async fn a_signal_is_told_from_an_exit_code() {
    let guest = Guest::start();
    let agent = guest.connect().await.unwrap();
    let output = agent.shell("kill -9 $$").output().await.unwrap();
    assert_eq!(output.status, ExitStatus::Signal(9));
    let mut running = agent
        .shell("trap 'exit 7' TERM; echo ready; while :; do sleep 0.01; done")
        .spawn()
        .await
        .unwrap();
    assert_eq!(line(&mut running).await, "ready");
    running.signal(15).unwrap();
    loop {
        match running.next_event().await.unwrap() {
            Some(Event::Exit(status)) => break assert_eq!(status, ExitStatus::Code(7)),
            Some(_) => {}
            None => panic!("no exit status"),
        }
    }
}

#[tokio::test]
async fn a_timeout_kills_the_whole_process_group() {
    let guest = Guest::start();
    let agent = guest.connect().await.unwrap();
    let output = agent
        .shell("sleep 1000 & echo $!; (trap '' TERM; sleep 1000) & echo $!; wait")
        .timeout(Duration::from_secs(3))
        .output()
        .await
        .unwrap();
    assert_eq!(output.status, ExitStatus::TimedOut);
    let text = String::from_utf8(output.stdout).unwrap();
    let children: Vec<i32> = text.lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(children.len(), 2);
    for child in children {
        wait_gone(child).await;
    }
}

#[tokio::test]
async fn a_writer_that_locks_its_pipe_does_not_hold_up_the_agent() {
    // It holds the lock of its output until its input arrives, with or without data in the pipe.
    let program = "import os, socket, sys, threading
near, far = socket.socketpair()
threading.Thread(target=lambda: (far.send(input().encode() + b'\\n'), far.close())).start()
os.write(2, b'begun\\n'); far.send(sys.argv[1].encode())
while os.sendfile(1, near.fileno(), None, 100): pass";
    let guest = Guest::start();
    let agent = guest.connect().await.unwrap();
    for first in ["", "first "] {
        let command = agent.command("python3").args(["-c", program, first]);
        let mut running = command.stdin_piped().spawn().await.unwrap();
        let mut input = running.take_stdin().unwrap();
        while !matches!(running.next_event().await.unwrap(), Some(Event::Stderr(_))) {}
        for _ in 0..200 {
            agent.ping(HANG).await.unwrap();
        }
        input.write_all(b"last\n").await.unwrap();
        assert_eq!(line(&mut running).await.trim(), format!("{first}last"));
    }
}

#[tokio::test]
async fn dropping_a_command_kills_it() {
    let guest = Guest::start();
    let agent = guest.connect().await.unwrap();
    let mut running = agent
        .shell("echo $$; exec sleep 1000")
        .spawn()
        .await
        .unwrap();
    let pid = line(&mut running).await.parse().unwrap();
    drop(running);
    wait_gone(pid).await;
}

#[tokio::test]
async fn a_flood_that_nobody_reads_fills_a_window_and_no_more() {
    let guest = Guest::start();
    let agent = guest.connect().await.unwrap();
    let before = guest.resident_bytes();
    let flood = agent.command("yes").spawn().await.unwrap();
    // The other streams live on.
    for _ in 0..50 {
        agent.ping(HANG).await.unwrap();
    }
    let output = agent.shell("echo still here").output().await.unwrap();
    assert_eq!(output.stdout, b"still here\n");
    let grown = guest.resident_bytes().saturating_sub(before);
    assert!(grown < 8 << 20, "the daemon grew by {grown} bytes");
    drop(flood);
    let output = agent
        .command("yes")
        .output_max_bytes(1000)
        .timeout(Duration::from_secs(1))
        .output()
        .await
        .unwrap();
    assert_eq!((output.stdout.len(), output.stdout_truncated), (1000, true));
    assert_eq!(output.status, ExitStatus::TimedOut);
}

#[tokio::test]
async fn what_cannot_be_started_is_named() {
    let guest = Guest::start();
    let agent = guest.connect().await.unwrap();
    for command in [
        agent.command("no-such-program"),
        agent.command("/dev/null"),
        agent.command("true").cwd("/no/such/folder"),
    ] {
        let error = command.output().await.unwrap_err();
        assert!(matches!(error, AgentError::Guest { .. }), "{error:?}");
    }
    let error = agent
        .command("no-such-program")
        .output()
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("no-such-program"), "{error}");
    let error = agent
        .command("true")
        .arg("a\0b")
        .output()
        .await
        .unwrap_err();
    assert!(error.to_string().contains("nul byte"), "{error}");
    let huge = agent.command("true").arg("x".repeat(1 << 20));
    let error = huge.output().await.unwrap_err();
    assert!(matches!(error, AgentError::RequestTooLarge(_)), "{error:?}");
    agent.ping(HANG).await.unwrap();
}

#[tokio::test]
async fn a_text_that_names_no_interpreter_is_the_shells() {
    let guest = Guest::start();
    let agent = guest.connect().await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("text");
    let text = b"echo $0 \"$@\"; pwd";
    agent
        .upload(path.to_str().unwrap(), 0o755, text)
        .await
        .unwrap();
    let run = |name: &str| {
        agent
            .command(name)
            .arg("a b")
            .cwd(folder.path().to_str().unwrap())
    };
    let shown = |name: &str| format!("{name} a b\n{}\n", folder.path().display()).into_bytes();
    for name in ["./text", path.to_str().unwrap()] {
        assert_eq!(run(name).output().await.unwrap().stdout, shown(name));
    }
    let found = run("text").env("PATH", ".:/bin").output().await.unwrap();
    assert!(found.stdout.ends_with(&shown("text")), "{found:?}");
}

#[tokio::test]
async fn a_command_begins_with_no_signal_blocked_or_ignored() {
    // The C library keeps 32 and 33 for itself, and ignores them in what it starts, as the daemon here.
    const ITS_OWN: u64 = 3 << 31;
    let guest = Guest::start_ignoring();
    let agent = guest.connect().await.unwrap();
    let output = agent.command("cat").arg("/proc/self/status").output();
    let status = String::from_utf8(output.await.unwrap().stdout).unwrap();
    let mask = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        u64::from_str_radix(line.unwrap().trim(), 16).unwrap()
    };
    assert_eq!((mask("SigBlk:"), mask("SigIgn:") & !ITS_OWN), (0, 0));
}

#[tokio::test]
async fn a_shell_takes_a_command_that_is_too_long_for_an_argument() {
    let guest = Guest::start();
    let agent = guest.connect().await.unwrap();
    let text = "a line of a configuration\n".repeat(8_000);
    let script = format!("cat <<'END'\n{text}END\necho \"$0 $1\"");
    let output = agent.command("sh").args(["-c", &script, "me", "one"]);
    let output = output.output().await.unwrap();
    assert_eq!(output.stdout, format!("{text}me one\n").into_bytes());
}

#[tokio::test]
async fn files_travel_with_their_modes() {
    let guest = Guest::start();
    let agent = guest.connect().await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("deep/er/file");
    let name = path.to_str().unwrap();
    let bytes: Vec<u8> = (0..1_000_000_u32).map(|n| (n % 251) as u8).collect();
    agent.upload(name, 0o751, &bytes).await.unwrap();
    assert!(std::fs::read(&path).unwrap() == bytes);
    assert_eq!(
        std::fs::metadata(&path).unwrap().permissions().mode() & 0o7777,
        0o751
    );
    let (content, mode) = agent.download(name, 2_000_000).await.unwrap();
    assert!(content == bytes);
    assert_eq!(mode & 0o7777, 0o751);

    let error = agent.download(name, 1000).await.unwrap_err();
    assert!(
        matches!(error, AgentError::FileTooLarge { .. }),
        "{error:?}"
    );
    let error = agent
        .download("/no/such/file", 1000)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("/no/such/file"), "{error}");
    let error = agent
        .upload("/proc/nothing", 0o600, b"x")
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("/proc/nothing"), "{error}");
}

#[tokio::test]
async fn ports_are_waited_for_and_forwarded() {
    let guest = Guest::start();
    let agent = guest.connect().await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    agent
        .wait_for_port("127.0.0.1", address.port(), HANG)
        .await
        .unwrap();
    let mut servers = JoinSet::new();
    servers.spawn(async move {
        // The first connection is the look at the port.
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut bytes = Vec::new();
            stream.read_to_end(&mut bytes).await.unwrap();
            bytes.reverse();
            // Whoever only looked is gone.
            let _ = stream.write_all(&bytes).await;
        }
    });
    let here = SocketAddr::from(([127, 0, 0, 1], 0));
    let forward = agent.forward(here, address).await.unwrap();
    let mut connections = JoinSet::new();
    for number in 0..20_u8 {
        let local = forward.local_addr();
        connections.spawn(async move {
            let sent: Vec<u8> = (0..100_000_u32).map(|n| n as u8 ^ number).collect();
            let mut stream = TcpStream::connect(local).await.unwrap();
            stream.write_all(&sent).await.unwrap();
            stream.shutdown().await.unwrap();
            let mut back = Vec::new();
            stream.read_to_end(&mut back).await.unwrap();
            back.reverse();
            assert!(back == sent, "{} bytes came back", back.len());
        });
    }
    while let Some(ended) = connections.join_next().await {
        ended.unwrap();
    }

    // Somebody's, so that nobody else can get it, but nobody listens.
    let silent = TcpSocket::new_v4().unwrap();
    silent.bind(here).unwrap();
    let address = silent.local_addr().unwrap();
    let error = agent
        .wait_for_port("127.0.0.1", address.port(), Duration::from_millis(200))
        .await
        .unwrap_err();
    assert!(matches!(error, AgentError::PortClosed { .. }), "{error:?}");
    let error = agent.dial(address).await.unwrap_err();
    assert!(matches!(error, AgentError::Guest { .. }), "{error:?}");
}

#[tokio::test]
async fn abandoned_connections_give_way_to_new_ones() {
    let guest = Guest::start();
    let agent = guest.connect().await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let here = SocketAddr::from(([127, 0, 0, 1], 0));
    let forward = agent.forward(here, listener.local_addr().unwrap());
    let forward = forward.await.unwrap();
    // More than a port carries at once. The server neither responds nor closes them, as if it were stopped.
    let mut accepted = Vec::new();
    for _ in 0..260 {
        drop(TcpStream::connect(forward.local_addr()).await.unwrap());
        let next = tokio::time::timeout(HANG, listener.accept()).await;
        accepted.push(next.unwrap().unwrap());
    }
}

#[tokio::test]
async fn waiting_for_a_port_backs_off_and_lists_the_open_ones() {
    let guest = Guest::start();
    let agent = guest.connect().await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent = TcpSocket::new_v4().unwrap();
    silent.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    let port = silent.local_addr().unwrap().port();
    let waited = agent.wait_for_port("127.0.0.1", port, Duration::from_secs(1));
    let error = waited.await.unwrap_err();
    assert!(
        matches!(error, AgentError::PortClosed { attempts: ..=8, .. }),
        "{error}"
    );
    let open = listener.local_addr().unwrap().to_string();
    assert!(error.to_string().contains(&open), "{error}");
}

#[tokio::test]
async fn a_service_that_listens_on_ipv6_only_is_reached() {
    let guest = Guest::start();
    let agent = guest.connect().await.unwrap();
    // Somebody's, so that nobody else can get it, but nobody listens.
    let silent = TcpSocket::new_v4().unwrap();
    let here = SocketAddr::from(([127, 0, 0, 1], 0));
    silent.bind(here).unwrap();
    let address = silent.local_addr().unwrap();
    let port = address.port();
    let Ok(listener) = TcpListener::bind((Ipv6Addr::LOCALHOST, port)).await else {
        println!("skipped: this host has no IPv6");
        return;
    };
    let mut dialed = agent.dial_loopback(port).await.unwrap();
    let forward = agent.forward(here, address).await.unwrap();
    let mut forwarded = TcpStream::connect(forward.local_addr()).await.unwrap();
    for word in ["dialed ", "forwarded"] {
        let (mut server, _) = listener.accept().await.unwrap();
        server.write_all(word.as_bytes()).await.unwrap();
    }
    let mut said = String::new();
    dialed.read_to_string(&mut said).await.unwrap();
    forwarded.read_to_string(&mut said).await.unwrap();
    assert_eq!(said, "dialed forwarded");
}

#[tokio::test]
async fn a_connection_that_is_dropped_delivers_what_was_written() {
    let guest = Guest::start();
    let agent = guest.connect().await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut dialed = agent.dial(listener.local_addr().unwrap()).await.unwrap();
    let (mut server, _) = listener.accept().await.unwrap();
    dialed.write_all(b"the last words").await.unwrap();
    drop(dialed);
    // That is no reason to stay.
    agent.part().await.unwrap();
    let mut received = String::new();
    server.read_to_string(&mut received).await.unwrap();
    assert_eq!(received, "the last words");
}

#[tokio::test]
async fn an_agent_on_a_host_leaves_the_host_alone() {
    let guest = Guest::start();
    let agent = guest.connect().await.unwrap();
    let identity = Identity {
        hostname: "stranger".to_owned(),
        interfaces: Vec::new(),
        hosts: Vec::new(),
        name_servers: Vec::new(),
        layers: None,
        machine_id: None,
        mounts: Vec::new(),
    };
    let error = agent.configure(identity).await.unwrap_err();
    assert!(matches!(error, AgentError::Guest { .. }), "{error:?}");
    let error = agent.set_clock().await.unwrap_err();
    assert!(matches!(error, AgentError::Guest { .. }), "{error:?}");
    let error = agent.reseed().await.unwrap_err();
    assert!(matches!(error, AgentError::Guest { .. }), "{error:?}");
    let error = agent.power_off().await.unwrap_err();
    assert!(matches!(error, AgentError::Guest { .. }), "{error:?}");
    let as_it_is = Bend {
        jump_us: 0,
        drift_ppb: 0,
        strobe: None,
    };
    let error = agent.bend_clock(as_it_is).await.unwrap_err();
    assert!(matches!(error, AgentError::Guest { .. }), "{error:?}");
    let error = agent.hold_memory(0).await.unwrap_err();
    assert!(matches!(error, AgentError::Guest { .. }), "{error:?}");
    let error = agent.kill("no-such-program").await.unwrap_err();
    assert!(matches!(error, AgentError::Guest { .. }), "{error:?}");
    agent.ping(HANG).await.unwrap();
}

#[tokio::test]
async fn a_port_within_a_guest_ends_resets_and_refuses_connections() {
    let guest = Guest::start();
    let agent = guest.connect().await.unwrap();
    let reserved = TcpSocket::new_v4().unwrap();
    reserved.set_reuseaddr(true).unwrap();
    reserved.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = reserved.local_addr().unwrap();
    let accept = || agent.dial((mvm_agent::protocol::ACCEPT_ADDRESS, address.port()).into());
    let connect = || async {
        // The guest handles requests in their order.
        agent.ping(HANG).await.unwrap();
        TcpStream::connect(address).await
    };
    for is_cut in [false, true] {
        let (served, client) = tokio::join!(biased; accept(), connect());
        let (mut served, mut client) = (served.unwrap(), client.unwrap());
        served.write_all(b"a").await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), b'a');
        if !is_cut {
            served.shutdown().await.unwrap();
        }
        drop(served);
        assert_eq!(client.read_to_end(&mut Vec::new()).await.is_err(), is_cut);

        let given_up = tokio::time::timeout(Duration::ZERO, accept()).await;
        assert!(given_up.is_err());
        let error = connect().await.unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused);
    }
}
