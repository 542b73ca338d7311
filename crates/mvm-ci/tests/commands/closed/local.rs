//! The local token: its file, the commands that find it, reloads and clusters.

use std::{
    io::{BufRead as _, BufReader},
    net::TcpListener,
    os::unix::fs::MetadataExt as _,
    process::Stdio,
};

use rustix::process::{Pid, Signal, kill_process};

use super::*;
use crate::http::get;

impl Node {
    fn reload(&self, settings: &str) {
        let reloads = || {
            self.read("log")
                .matches("reloaded the configuration")
                .count()
        };
        let before = reloads();
        fs::write(self.path("node.toml"), settings).unwrap();
        kill_process(Pid::from_child(&self.served.process), Signal::HUP).unwrap();
        self.served.wait("the reload", || {
            (reloads() > before).then_some(()).ok_or_else(String::new)
        });
    }

    /// The statuses of both ports for a request without a token, as a bare proxy passes it on.
    fn anonymous(&self) -> [u16; 2] {
        [
            (self.served.port, "/api/v1/jobs"),
            (self.flow_port, "/api/v1/modules"),
        ]
        .map(|(port, path)| get(([127, 0, 0, 1], port).into(), path).unwrap().status)
    }

    fn stop(mut self) -> (TempDir, u16) {
        (self.served.folder.take().unwrap(), self.served.port)
    }

    fn accepts(&self, token: &str) -> bool {
        let bearer = format!("Bearer {token}");
        ask(
            self.served.port,
            "GET",
            "/cluster",
            &[("authorization", &bearer)],
            "",
        )
        .status
            == 200
    }
}

#[test]
fn commands_find_the_token_which_is_private_and_survives_a_restart() {
    let node = Node::start(PUBLIC);
    let token = node.read("data/local.token");
    assert_eq!(
        node.path("data/local.token").metadata().unwrap().mode() & 0o777,
        0o600
    );
    let log = node.read("log");
    assert!(
        log.contains("data/local.token") && log.contains("auth = \"none\""),
        "{log}"
    );
    assert!(!log.contains(&token));
    assert_eq!(node.anonymous(), [401, 401]);
    let refusal = ask(node.flow_port, "GET", "/version", &[], "");
    assert!(refusal.text().contains("local.token"), "{refusal:?}");

    node.succeed(&["flow", "list"]);
    node.succeed(&["schedule", "list"]);
    let mut given = node.command(&["job", "list"]);
    given.env("MVM_CI_TOKEN", "another");
    assert!(said(given).contains("the token is malformed"));

    // The worker starts while the node is down.
    let mut worker = node.command(&["worker", "--slots", "1", "--data-dir"]);
    worker.arg(node.path("worker")).stderr(Stdio::null());
    let (folder, port) = node.stop();
    let _worker = Served {
        process: worker.spawn().unwrap(),
        port,
        folder: None,
    };
    let node = Node::spawn(folder, port, PUBLIC);
    let output = node.succeed(&["job", "submit", "--follow", "--", "echo", "hello"]);
    assert!(output.contains("hello\n"), "{output}");
    assert!(node.accepts(&token));
}

#[test]
fn no_other_server_gets_the_token() {
    let node = Node::start(PUBLIC);
    let head_at = |server: TcpListener, mut command: Command| {
        let _client = Served {
            process: command.stderr(Stdio::null()).spawn().unwrap(),
            port: 0,
            folder: None,
        };
        let lines = BufReader::new(server.accept().unwrap().0)
            .lines()
            .map(Result::unwrap);
        let head: String = lines.take_while(|line| !line.is_empty()).collect();
        assert!(
            head.contains("host:") && !head.contains("authorization"),
            "{head}"
        );
    };
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let servers = format!(
        "http://{},http://127.0.0.1:{}",
        other.local_addr().unwrap(),
        node.served.port
    );
    head_at(other, node.command(&["job", "list", "--server", &servers]));

    let mut command = node.command(&["job", "list"]);
    let (folder, port) = node.stop();
    command.current_dir(folder.path());
    head_at(TcpListener::bind(("127.0.0.1", port)).unwrap(), command);
}

#[test]
fn a_reload_closes_a_node_and_never_opens_it() {
    let allowed = "allowed_hosts = ['ci.example.org']\n";
    let node = Node::start("public_url = 'http://localhost:3020'");
    assert_eq!(node.anonymous(), [200, 200]);
    assert!(!node.path("data/local.token").exists());
    let advice = ask(node.served.port, "GET", "/", &[], "");
    assert!(advice.status == 403 && advice.text().contains("allowed_hosts"));

    node.reload(allowed);
    assert_eq!(node.anonymous(), [401, 401]);
    assert_eq!(ask(node.served.port, "GET", "/", &[], "").status, 401);
    let hint = ask(node.served.port, "GET", "/api/v1/jobs", &[], "").text();
    assert!(hint.contains("--token-file") && !hint.contains("localhost"));
    assert!(node.read("log").contains("local.token"));
    node.succeed(&["job", "list"]);

    let first = node.read("data/local.token");
    fs::remove_file(node.path("data/local.token")).unwrap();
    node.reload(PUBLIC);
    let second = node.read("data/local.token");
    assert!(node.accepts(&second) && !node.accepts(&first));

    node.reload("auth = 'none'");
    assert_eq!(node.anonymous(), [401, 401]);

    let file = node.path("tokens.toml");
    let own = node.succeed(&[
        "token",
        "new",
        "ann",
        "--scope",
        "read",
        "--file",
        file.to_str().unwrap(),
    ]);
    node.reload(&format!("{allowed}tokens = 'tokens.toml'"));
    assert!(node.accepts(own.lines().next().unwrap()) && !node.accepts(&second));
    assert!(said(node.command(&["job", "list"])).contains("the request has no token"));
}

#[test]
fn the_nodes_of_a_cluster_share_the_token() {
    let ports = free_ports(6);
    let members = (1..).zip(ports.chunks(2)).map(|(id, ports)| {
        format!(
            "[[members]]\nid = {id}\nhost = '127.0.0.1'\nhttp_port = {}\nraft_port = {}\n",
            ports[0], ports[1]
        )
    });
    let members: String = members.collect();
    let nodes = [1, 2, 3].map(|id| {
        let slots = usize::from(id == 3);
        let settings = format!(
            "{PUBLIC}node_id = {id}\nslots = {slots}\nsecret_raft = '0123456789abcdef'\nsecret_store = 'fedcba9876543210'\n{members}"
        );
        Node::spawn(tempfile::tempdir().unwrap(), ports[2 * id - 2], &settings)
    });
    let token = nodes[0].served.wait("the cluster is healthy", || {
        let status = said(nodes[0].command(&["cluster", "status"]));
        match status.ends_with("3 of 3 nodes are ready\nexit 0\n") {
            true => Ok(nodes[0].read("data/local.token")),
            false => Err(status),
        }
    });
    assert!(
        nodes
            .iter()
            .all(|node| node.accepts(&token) && node.anonymous() == [401, 401])
    );

    let job = nodes[0].succeed(&["job", "submit", "--", "echo", "hello"]);
    let job = job.lines().next().unwrap();
    nodes[0].succeed(&["job", "wait", job]);
    assert!(
        nodes[0]
            .succeed(&["job", "logs", "--full", job])
            .contains("hello")
    );
    let artifacts = nodes[2].path(&format!("data/artifacts/{job}/1"));
    fs::create_dir_all(&artifacts).unwrap();
    fs::write(artifacts.join("report"), "").unwrap();
    assert!(
        nodes[0]
            .succeed(&["job", "artifacts", job])
            .contains("report")
    );
    nodes[0].succeed(&["cluster", "drain", "3"]);
}
