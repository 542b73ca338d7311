//! Real processes and sockets. One server stands for a machine.

use std::{
    collections::BTreeSet,
    io::{BufRead, BufReader},
    net::{SocketAddr, TcpListener},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use mvm_machine_core::process::{Child, Keeper};

use super::{OtherServer, Usage, servers::Servers, sockets};

const PRELUDE: &str = r#"
import os, socket, struct, threading, time

def connect(port):
    return socket.create_connection(("127.0.0.1", port))

def ask(connection):
    connection.sendall(b"?")
    connection.recv(1)

def ask_once(port):
    with connect(port) as connection:
        ask(connection)

def serve(work=lambda: None, replies=10**9):
    both = socket.has_dualstack_ipv6()
    family, host = (socket.AF_INET6, "::ffff:127.0.0.1") if both else (socket.AF_INET, "127.0.0.1")
    listener = socket.create_server((host, 0), family=family, dualstack_ipv6=both)
    print(listener.getsockname()[1], flush=True)
    def reply(connection):
        with connection:
            for _ in range(replies):
                if not connection.recv(1):
                    break
                work()
                connection.sendall(b"!")
    while True:
        threading.Thread(target=reply, args=[listener.accept()[0]]).start()
"#;

fn python(program: &str, output: Stdio) -> Child {
    let mut command = Command::new("python3");
    command.args(["-c", &format!("{PRELUDE}{program}")]);
    command.stdout(output).stderr(Stdio::null());
    Keeper::get().unwrap().spawn(command, Vec::new()).unwrap()
}

struct Server {
    port: u16,
    process: Child,
}

impl Server {
    fn start(program: &str) -> Server {
        let (output, theirs) = std::io::pipe().unwrap();
        let process = python(program, theirs.into());
        let line = BufReader::new(output).lines().next().unwrap().unwrap();
        let port = line.parse().unwrap();
        Server { port, process }
    }

    fn address(&self) -> SocketAddr {
        ([127, 0, 0, 1], self.port).into()
    }
}

/// Samples a client until its usage is as `is_done` wants it, and returns that.
fn watch(machine: &Server, client: &str, is_done: impl Fn(&Usage) -> bool) -> Usage {
    let mut servers = Servers::new([machine.address()].into());
    let (process, began) = (python(client, Stdio::null()), Instant::now());
    loop {
        servers.count_closed().unwrap();
        servers.sample(vec![process.pid()]).unwrap();
        let usage = servers.usage();
        if is_done(&usage) {
            return usage;
        }
        assert!(
            began.elapsed() < Duration::from_secs(120),
            "{client}: {usage:?}"
        );
    }
}

#[test]
fn another_server_is_seen_however_a_client_connects() {
    let (machine, other) = (Server::start("serve()"), Server::start("serve()"));
    let curt = Server::start("serve(replies=1)");
    let reset = "c = connect(PORT); c.setsockopt(1, socket.SO_LINGER, struct.pack('ii', 1, 0))";
    for (server, work) in [
        (&other, "ask(kept)"),
        (&other, "ask_once(PORT)"),
        (&curt, "c = connect(PORT); ask(c); c.recv(1); c.close()"),
        (&other, &format!("{reset}; ask(c); c.close()")),
        (
            &other,
            "os.wait() if os.fork() else (ask_once(PORT), os._exit(0))",
        ),
    ] {
        let client = format!(
            "own, kept = connect({}), connect(PORT)\nwhile True: ask(own); {work}; time.sleep(0.001)",
            machine.port
        );
        let client = client.replace("PORT", &server.port.to_string());
        let usage = watch(&machine, &client, |usage| {
            usage.direct >= 50 && usage.others.iter().any(|it| it.exchanges >= 50)
        });
        let found = Vec::from_iter(usage.others.iter().map(|it| (it.address, it.is_proxy)));
        assert_eq!(found, [(server.address(), false)], "{work}");
    }
}

#[test]
fn closed_connections_count_although_no_sample_has_them() {
    let (machine, other) = (Server::start("serve()"), Server::start("serve()"));
    let mut servers = Servers::new([machine.address()].into());
    let mut others = |client: &Child| {
        servers.count_closed().unwrap();
        servers.sample(vec![client.pid()]).unwrap();
        servers.usage().others.first().map_or(0, |it| it.exchanges)
    };
    // At each request, the client makes brief connections, and one that it keeps until the next.
    let client = Server::start(&format!(
        "kept = []\ndef work():\n    [c.close() for c in kept]\n    \
         [ask_once({0}) for _ in range(100)]\n    kept[:] = [connect({0})]\nserve(work)",
        other.port
    ));
    let mut found = vec![others(&client.process)];
    for _ in 0..4 {
        let asking = python(&format!("ask_once({})", client.port), Stdio::null());
        tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap()
            .block_on(asking.wait());
        found.push(others(&client.process));
    }
    // The first ones could be those of any program, until the client is seen to close some.
    assert!(found[..4] == [0, 1, 2, 3] && found[4] >= 380, "{found:?}");
}

#[test]
fn an_attempt_without_an_answer_is_no_use_of_a_server() {
    let machine = Server::start("serve()");
    // The kernel drops the attempts that a full queue of connections has no room for.
    let deaf = Server::start(
        "s = socket.create_server(('127.0.0.1', 0), backlog=0); c = connect(s.getsockname()[1])\n\
         print(s.getsockname()[1], flush=True); threading.Event().wait()",
    );
    let client = Server::start(&format!(
        "c = socket.socket(); c.setblocking(False); c.connect_ex(('127.0.0.1', {})); serve()",
        deaf.port
    ));
    let mut servers = Servers::new([machine.address()].into());
    servers.sample(vec![client.process.pid()]).unwrap();
    let usage = servers.usage();
    assert!(usage.others.is_empty() && !usage.has_seen_machine);
}

#[test]
fn proxies_are_followed_and_ports_of_the_lab_are_no_other_servers() {
    let [machine, idle, backend] = [(); 3].map(|()| Server::start("serve()"));
    let inner = Server::start(&format!("serve(lambda: ask_once({}))", machine.port));
    let outer = Server::start(&format!(
        "a, b = connect({}), connect({})\nserve(lambda: [ask(a), ask(b)])",
        inner.port, backend.port
    ));
    let forwarded = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = format!(
        "a, b, c = map(connect, [{}, {}, {}])\nwhile True: ask(c); time.sleep(0.001)",
        forwarded.local_addr().unwrap().port(),
        idle.port,
        outer.port,
    );
    let usage = watch(&machine, &client, |usage| {
        usage.backends.iter().any(|it| it.exchanges >= 50)
    });
    let found = |servers: Vec<OtherServer>| {
        BTreeSet::from_iter(servers.iter().map(|it| (it.address, it.is_proxy)))
    };
    let expected = [(idle.address(), false), (outer.address(), true)];
    assert_eq!((found(usage.others), usage.direct), (expected.into(), 0));
    assert_eq!(found(usage.backends), [(backend.address(), false)].into());
}

#[test]
fn the_exchanges_of_a_proxy_that_a_client_starts_are_not_direct() {
    let machine = Server::start("serve()");
    let client = format!(
        "output, theirs = os.pipe()\nif not os.fork():\n    \
         os.dup2(theirs, 1); kept = connect({}); serve(lambda: ask(kept))\n\
         proxy = connect(int(open(output).readline()))\nwhile True: ask(proxy); time.sleep(0.001)",
        machine.port
    );
    // They are until a sample has found the proxy's process.
    let usage = watch(&machine, &client, |usage| {
        usage
            .others
            .iter()
            .any(|it| it.exchanges >= 200 + 4 * usage.direct)
    });
    assert!(usage.others.iter().all(|it| it.is_proxy), "{usage:?}");
}

#[test]
fn a_server_that_a_client_starts_may_be_a_proxy_for_a_machine_that_is_down() {
    let machine = Server::start("serve()");
    let client = format!(
        "output, theirs = os.pipe()\nif not os.fork(): os.dup2(theirs, 1); serve()\n\
         a, b = connect({}), connect(int(open(output).readline()))\n\
         while True: ask(a); time.sleep(0.001)",
        machine.port
    );
    let usage = watch(&machine, &client, |usage| {
        usage.direct > 0 && usage.others.iter().any(|it| it.is_proxy)
    });
    assert!(usage.others.len() == 1 && usage.has_seen_machine);
}

#[test]
fn a_client_in_a_container_is_known_by_the_cgroup_of_its_sockets() {
    let [machine, other] = [(); 2].map(|()| Server::start("serve()"));
    let contained = Server::start(&format!(
        "a, b = connect({}), connect({}); serve()",
        machine.port, other.port
    ));
    // Only root can start a container, so the list says that these sockets are from one.
    let inodes = super::processes::sockets_of_families(&[contained.process.pid()]);
    let mut servers = Servers::new([machine.address()].into());
    let mut others = |client: &Server| {
        let mut table = sockets::open().unwrap();
        for socket in &mut table {
            socket.cgroup = Some(inodes.contains(&socket.inode).into());
        }
        let clients = vec![client.process.pid()];
        servers.sample_with(clients, || Ok(table)).unwrap();
        Vec::from_iter(servers.usage().others.iter().map(|it| it.address))
    };
    assert_eq!(others(&Server::start("serve()")), [other.address()]);
    // For a client that has connections of its own, the container may be a proxy.
    let direct = Server::start(&format!("a = connect({}); serve()", machine.port));
    assert_eq!(others(&direct), []);
}

#[test]
fn without_counters_any_connection_may_be_busy() {
    let [machine, other] = [(); 2].map(|()| Server::start("serve()"));
    let client = Server::start(&format!("a = connect({}); serve()", other.port));
    for has_counters in [true, false] {
        let mut servers = Servers::new([machine.address()].into());
        let mut table = sockets::open().unwrap();
        for socket in &mut table {
            socket.exchanges = socket.exchanges.filter(|_| has_counters);
        }
        let clients = vec![client.process.pid()];
        servers.sample_with(clients, || Ok(table)).unwrap();
        assert_eq!(servers.usage().others[0].is_uncounted, !has_counters);
    }
}
