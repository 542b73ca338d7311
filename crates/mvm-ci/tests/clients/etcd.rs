//! The client `etcd`.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::{
    client::{Cluster, call, ok, on, refused},
    history, members, operations,
    outage::{self, Outage},
    ports::free_ports,
    server::{self, Server, wait_for},
};

/// Their changes begin with a read, or with the grant of a lease.
const UNSENT: &[&str] = &["counter", "append", "rw-register", "bank", "lock"];

pub(crate) fn start(count: usize) -> Option<Vec<Server>> {
    start_with(count, &["--enable-grpc-gateway=false"])
}

fn start_with(count: usize, flags: &[&str]) -> Option<Vec<Server>> {
    let program = server::find("etcd")?;
    let (ports, peer_ports) = (free_ports(count), free_ports(count));
    let url = |port| format!("http://127.0.0.1:{port}");
    let members = Vec::from_iter(
        peer_ports
            .iter()
            .map(|port| format!("{port}={}", url(*port))),
    );
    let servers = ports.into_iter().zip(peer_ports).map(|(port, peer_port)| {
        let folder = tempfile::tempdir().unwrap();
        let mut command = server::command(&program, folder.path());
        command
            .args(["--name", &peer_port.to_string(), "--data-dir", "data"])
            .args(["--listen-client-urls", &url(port)])
            .args(["--advertise-client-urls", &url(port)])
            .args(["--listen-peer-urls", &url(peer_port)])
            .args(["--initial-advertise-peer-urls", &url(peer_port)])
            .args(["--bcrypt-cost", "4"])
            .args(flags)
            .args(["--initial-cluster", &members.join(",")]);
        Server::start(command, folder, port, Signal::KILL)
    });
    Some(servers.collect())
}

#[test]
fn operations_have_the_right_results() {
    let Some(servers) = start(1) else { return };
    operations::check(&Cluster::new("etcd", &servers));
}

#[test]
fn concurrent_histories_are_valid() {
    let Some(servers) = start(3) else { return };
    history::check(&Cluster::new("etcd", &servers));
}

#[test]
fn changes_sent_to_a_paused_server_are_unknown() {
    let Some(mut servers) = start(1) else { return };
    let cluster = Cluster::new("etcd", &servers);
    outage::check(&cluster, &mut servers[0], Outage::Pause, UNSENT);
}

#[test]
fn changes_sent_to_a_killed_server_are_unknown() {
    let Some(mut servers) = start(1) else { return };
    let cluster = Cluster::new("etcd", &servers);
    outage::check(&cluster, &mut servers[0], Outage::Kill, UNSENT);
}

#[test]
fn a_release_fails_after_its_lease_has_ended() {
    let Some(servers) = start(1) else { return };
    let cluster = Cluster::new("etcd", &servers);
    let (mut late, mut next) = (cluster.set_up("lock"), cluster.open("lock", 1));
    let (acquire, release) = (on("k1", "acquire", ()), on("k1", "release", ()));
    late.succeed(&acquire);
    next.until_ok(&acquire);
    late.expect(&release, &refused());
    next.succeed(&release);
}

#[test]
fn the_leader_is_followed_and_a_minority_serves_only_local_reads() {
    let Some(mut servers) = start(3) else { return };
    let cluster = Cluster::new("etcd", &servers);
    let local = Cluster::new("etcd", &servers).with("reads", "local");
    let (leader, read) = (call("leader", ()), on("k1", "read", ()));
    let mut observer = cluster.set_up("register");
    observer.until_ok(&on("k1", "write", 7));
    let mut leader_except = |dead: Option<usize>| {
        let find = || {
            let name = observer.succeed(&leader);
            ["n1", "n2", "n3"].iter().position(|known| name == *known)
        };
        wait_for("a leader", find, |found| found.is_some() && *found != dead).unwrap()
    };
    let first = leader_except(None);
    assert!(has_led(&servers[first]));
    servers[first].kill();
    let second = leader_except(Some(first));
    assert!(has_led(&servers[second]));

    let last = 3 - first - second;
    let (mut client, mut stale) = (cluster.open("register", last), local.open("register", last));
    client.until(&read, 7);
    servers[second].kill();
    client.send(&on("k2", "write", 8));
    observer.until(&leader, ());
    assert_eq!(client.receive()["type"], "info");
    assert_eq!(client.ask(&read)["type"], "fail");
    stale.expect(&read, &ok(7));
}

#[test]
fn a_client_logs_in_again_when_its_token_is_revoked() {
    let Some(servers) = start_with(1, &[]) else {
        return;
    };
    let anonymous = || Cluster::new("etcd", &servers);
    let mut client = anonymous().with("password", "secret").set_up("counter");
    let auth = |path, token, body| post(&servers[0], path, token, &body);
    let root = json!({ "name": "root", "password": "secret" });
    auth("user/add", "", root.clone());
    auth("user/grant", "", json!({ "user": "root", "role": "root" }));
    auth("enable", "", json!({}));
    client.succeed(&on("k1", "add", 1));
    let granted = auth("authenticate", "", root.clone());
    auth("user/changepw", granted["token"].as_str().unwrap(), root);
    client.succeed(&on("k1", "add", 1));
    client.expect(&on("k1", "read", ()), &ok(2));
    client.until(&call("leader", ()), "n1");
    let mut watcher = anonymous().with("password", "secret").open("stream", 0);
    let sent = crate::stream::send(&mut watcher, 7);
    assert_eq!(crate::stream::receive(&mut watcher, 1, 0, 1), [sent]);
    anonymous().expect_unauthorized();
    anonymous().with("password", "other").expect_unauthorized();
}

#[test]
fn a_member_is_replaced_and_the_leadership_moves() {
    let Some(mut servers) = start(3) else { return };
    let cluster = Cluster::new("etcd", &servers);
    let mut client = cluster.set_up("register");
    client.until_ok(&on("d1", "store", "kept"));
    let mut remove = json!({ "step": "remove", "members": { "n1": "", "n2": "" } });
    remove["prepared"] = format!("http://{}", servers[2].address()).into();
    client.expect_error(&on("members", "step", remove), "no member has");
    let mut new = members::replace_first(&cluster, &mut servers[0], "member");
    new.expect(&on("d1", "fetch", ()), &ok("kept"));
    members::transfer_leadership(&cluster);
}

/// Sends a request about authentication.
fn post(server: &Server, path: &str, token: &str, body: &Value) -> Value {
    let mut stream = TcpStream::connect(server.address()).unwrap();
    stream.set_read_timeout(Some(server::PATIENCE)).unwrap();
    let length = body.to_string().len();
    let mut head = format!("content-length: {length}\r\n");
    if !token.is_empty() {
        head += &format!("authorization: {token}\r\n");
    }
    let request = format!("POST /v3/auth/{path} HTTP/1.0\r\n{head}\r\n{body}");
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.0 200"), "{path}: {response}");
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

fn has_led(server: &Server) -> bool {
    let log = std::fs::read_to_string(server.folder.path().join("log"));
    log.unwrap().contains("became leader at term")
}

#[test]
fn a_marker_stays_within_its_cluster() {
    let Some(mut servers) = start(2) else { return };
    servers.extend(start(1).unwrap());
    let found = Cluster::new("etcd", &servers).marker_results("register");
    assert_eq!(found, json!([true, true, false]));
}
