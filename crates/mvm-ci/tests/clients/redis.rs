//! The client `redis`.

use std::{
    fs,
    io::{self, BufRead, BufReader, Write},
    net::TcpStream,
};

use rustix::process::Signal;
use serde_json::json;

use crate::{
    client::{Cluster, call, ok, on, unsupported},
    history, operations,
    outage::{self, Outage},
    ports::free_ports,
    server::{self, PATIENCE, Server, wait_for},
};

/// Starts a server with more lines of configuration.
fn start_with(lines: &str, arguments: &[&str]) -> Option<Server> {
    let program = server::find("redis-server")?;
    let (folder, port) = (tempfile::tempdir().unwrap(), free_ports(1)[0]);
    let file = folder.path().join("redis.conf");
    fs::write(&file, format!("bind 127.0.0.1\nport {port}\n{lines}\n")).unwrap();
    let mut command = server::command(&program, folder.path());
    command.arg(file).args(arguments);
    let server = Server::start(command, folder, port, Signal::KILL);
    order(&server, "PING");
    Some(server)
}

/// Starts a master whose data outlives its process.
fn start() -> Option<Server> {
    start_with("appendonly yes\nappendfsync no", &[])
}

/// Starts a master and its replica, and returns when the replica has 7 under `k1`.
fn start_pair() -> Option<[Server; 2]> {
    let at_once = "repl-diskless-sync-delay 0";
    let master = start_with(at_once, &[])?;
    let replica = start_with(
        &format!("{at_once}\nreplicaof 127.0.0.1 {}", master.port),
        &[],
    )?;
    let servers = [master, replica];
    let cluster = Cluster::new("redis", &servers).with("reads", "local");
    let mut client = cluster.open("register", 1);
    client.succeed(&on("k1", "write", 7));
    client.until(&on("k1", "read", ()), 7);
    Some(servers)
}

/// Repeats a command until the server accepts it.
#[track_caller]
fn order(server: &Server, command: &str) {
    let attempt = || -> io::Result<String> {
        let mut stream = TcpStream::connect(server.address())?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(format!("{command}\r\n").as_bytes())?;
        let mut line = String::new();
        BufReader::new(stream).read_line(&mut line)?;
        Ok(line)
    };
    let is_accepted =
        |line: &io::Result<String>| line.as_ref().is_ok_and(|line| line.starts_with('+'));
    wait_for(command, attempt, is_accepted).unwrap();
}

#[test]
fn operations_have_the_right_results() {
    let Some(server) = start() else { return };
    operations::check(&Cluster::new("redis", [&server]));
}

#[test]
fn concurrent_histories_are_valid() {
    let Some(servers) = start_pair() else { return };
    history::check(&Cluster::new("redis", &servers));
}

#[test]
fn changes_sent_to_a_paused_server_are_unknown() {
    let Some(mut server) = start() else { return };
    let cluster = Cluster::new("redis", [&server]);
    outage::check(&cluster, &mut server, Outage::Pause, &[]);
}

#[test]
fn changes_sent_to_a_killed_server_are_unknown() {
    let Some(mut server) = start() else { return };
    let cluster = Cluster::new("redis", [&server]);
    outage::check(&cluster, &mut server, Outage::Kill, &[]);
}

#[test]
fn a_master_that_became_a_replica_refuses_changes() {
    let Some(servers) = start_pair() else { return };
    let cluster = Cluster::new("redis", &servers);
    let mut cases = outage::Case::all(&cluster);
    let (mut reader, read) = (cluster.set_up("register"), on("k1", "read", ()));
    reader.expect(&call("leader", ()), &unsupported());
    // The replica must have all data before it takes over.
    reader.succeed(&on("k1", "write", 8));
    let local = Cluster::new("redis", &servers).with("reads", "local");
    local.open("register", 1).until(&read, 8);

    order(&servers[1], "REPLICAOF NO ONE");
    order(
        &servers[0],
        &format!("REPLICAOF 127.0.0.1 {}", servers[1].port),
    );
    for case in &mut cases {
        case.client.send(&case.change);
        case.expect("fail");
        case.expect_recovery(false);
    }
    assert_eq!(reader.ask(&read)["type"], "fail");
    reader.expect(&read, &ok(8));
}

#[test]
fn the_master_is_the_one_that_sentinels_name() {
    let Some(servers) = start_pair() else { return };
    let monitor = format!("sentinel monitor main 127.0.0.1 {} 1", servers[0].port);
    let sentinel = start_with(&monitor, &["--sentinel"]).unwrap();
    let [old, new] = servers.each_ref().map(Server::address);
    let addresses = json!({ "n1:26379": sentinel.address(), &old: old, &new: new });
    let cluster = Cluster::new("redis", &servers).with("addresses", addresses);
    let (mut observer, leader) = (cluster.set_up("register"), call("leader", ()));
    observer.until(&leader, old);

    order(&sentinel, "SENTINEL FAILOVER main");
    observer.until(&leader, new);
    // The old master keeps its role for some seconds, and it is on this client's machine.
    cluster
        .open("register", 0)
        .succeed(&on("k1", "cas", [7, 8]));
    let only_new = Cluster::new("redis", &servers[1..]);
    only_new
        .open("register", 0)
        .expect(&on("k1", "read", ()), &ok(8));
}

#[test]
fn a_login_selects_the_user_and_the_database() {
    let users = "user default on nopass +ping\nuser app on >secret ~* +@all -info";
    let Some(server) = start_with(users, &[]) else {
        return;
    };
    let anonymous = || Cluster::new("redis", [&server]);
    let app = || anonymous().with("user", "app").with("password", "secret");
    let mut client = app().with("database", "3").set_up("register");
    client.succeed(&call("ready", ()));
    client.succeed(&on("k1", "write", 7));
    app()
        .set_up("register")
        .expect(&on("k1", "read", ()), &ok(()));
    anonymous().expect_unauthorized();
    for field in ["user", "password", "database"] {
        app().with(field, "99").expect_unauthorized();
    }
}

#[test]
fn a_replica_is_ready_when_it_replicates() {
    let Some(master) = start_with("repl-diskless-sync-delay 1000", &[]) else {
        return;
    };
    let replica = start_with(&format!("replicaof 127.0.0.1 {}", master.port), &[]).unwrap();
    let mut client = Cluster::new("redis", [&replica, &master]).set_up("register");
    assert_eq!(client.node, "n2");
    client.expect_error(&call("ready", ()), "n1 does not replicate");
    order(&master, "CONFIG SET repl-diskless-sync-delay 0");
    client.until_ok(&call("ready", ()));
}

#[test]
fn an_unrelated_master_and_its_replica_lack_the_markers() {
    let Some([other, replica]) = start_pair() else {
        return;
    };
    let master = start().unwrap();
    let found = Cluster::new("redis", [&master, &other, &replica]).marker_results("register");
    // A slow server may lose the tie between the masters.
    assert!(
        [json!([true, false, null]), json!([false, true, null])].contains(&found),
        "{found}"
    );
    let mut client = Cluster::new("redis", [&replica, &master]).set_up("register");
    client.expect_error(&call("ready", ()), "n1 has not replicated");
}

#[test]
fn a_master_that_became_a_writable_replica_gets_no_change_and_is_ready() {
    let Some(servers) = start_pair() else { return };
    let [old, new] = &servers;
    let mut client = Cluster::new("redis", &servers).set_up("register");
    order(old, "CONFIG SET replica-read-only no");
    order(new, "REPLICAOF NO ONE");
    order(old, &format!("REPLICAOF 127.0.0.1 {}", new.port));
    assert_eq!(client.ask(&on("k1", "write", 8))["type"], "fail");
    client.until_ok(&call("ready", ()));
}
