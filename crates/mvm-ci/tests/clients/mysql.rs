//! The client `mysql`, against MariaDB.

use std::{
    fs::{self, File},
    path::Path,
    process::Command,
};

use rustix::process::Signal;
use serde_json::json;

use crate::{
    client::{Cluster, call, ok, on},
    history, operations,
    outage::{self, Outage},
    ports::free_ports,
    server::{self, Server, wait_for},
};

/// Their changes begin with `begin`.
const UNSENT: &[&str] = &["append", "rw-register", "bank"];
/// No test cuts the power. Only root can change its user, and the server warns others.
const SETTINGS: [&str; 11] = [
    "--no-defaults",
    "--user=root",
    "--bind-address=127.0.0.1",
    "--socket=socket",
    "--tmpdir=.",
    "--skip-name-resolve",
    "--debug-no-sync",
    "--innodb-use-native-aio=0",
    "--innodb-flush-log-at-trx-commit=2",
    "--innodb-log-file-size=4M",
    "--innodb-buffer-pool-size=16M",
];
const APP: &str = "create user app identified by 'se cret'; grant all on `my-shop`.* to app";

fn start(settings: &[&str]) -> Option<Server> {
    server::find("mariadb")?;
    let program = server::find("mariadbd")?.canonicalize().unwrap();
    let base = program.ancestors().nth(2).unwrap();
    let (folder, port) = (tempfile::tempdir().unwrap(), free_ports(1)[0]);
    let mariadbd = || -> Command {
        let mut command = server::command(&program, folder.path());
        command.args(SETTINGS).arg("--basedir").arg(base);
        command.arg("--datadir").arg(folder.path());
        command
    };
    let script = folder.path().join("bootstrap.sql");
    fs::write(&script, system_tables(base)).unwrap();
    let mut bootstrap = mariadbd();
    bootstrap
        .arg("--bootstrap")
        .stdin(File::open(script).unwrap());
    let output = bootstrap.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let mut command = mariadbd();
    command
        .args([format!("--port={port}"), format!("--server-id={port}")])
        .args(settings);
    Some(Server::start(command, folder, port, Signal::KILL))
}

/// The part of `mariadb-install-db` that creates the users. The rest takes seconds.
fn system_tables(base: &Path) -> String {
    let scripts = ["system_tables", "system_tables_data"].map(|script| {
        let read =
            |name| fs::read_to_string(base.join(format!("share/{name}/{name}_{script}.sql")));
        read("mariadb").or_else(|_| read("mysql")).unwrap()
    });
    format!(
        "create database if not exists mysql;\nuse mysql;\n{}",
        scripts.concat()
    )
}

/// Starts a replica that does not replicate yet, and its primary.
fn start_pair() -> Option<[Server; 2]> {
    let (replica, primary) = (start(&[])?, start(&["--log-bin=binlog"])?);
    sql(&primary, "do 1");
    let source = format!("master_host='127.0.0.1', master_port={}", primary.port);
    sql(
        &replica,
        &format!("change master to {source}, master_user='root'; start slave io_thread"),
    );
    Some([replica, primary])
}

/// Runs statements as root, once the server has started.
#[track_caller]
fn sql(server: &Server, statements: &str) {
    let run = |statements| {
        let mut command = server::command(&server::find("mariadb").unwrap(), server.folder.path());
        command.args([
            "--no-defaults",
            "--socket=socket",
            "--user=root",
            "-e",
            statements,
        ]);
        command.output().unwrap()
    };
    wait_for("the server", || run("do 1"), |ran| ran.status.success());
    let output = run(statements);
    assert!(output.status.success(), "{output:?}");
}

fn as_app<'a>(servers: impl IntoIterator<Item = &'a Server>) -> Cluster {
    Cluster::new("mysql", servers)
        .with("user", "app")
        .with("password", "se cret")
        .with("database", "my-shop")
}

#[test]
fn operations_have_the_right_results_for_a_user_of_one_database() {
    let Some(server) = start(&["--autocommit=0"]) else {
        return;
    };
    sql(&server, APP);
    operations::check(&as_app([&server]));
    for field in ["user", "password", "database"] {
        as_app([&server]).with(field, "other").expect_unauthorized();
    }
    let mut client = as_app([&server]).set_up("register");
    sql(&server, "drop database `my-shop`");
    // The second has a new connection.
    for _ in 0..2 {
        client.expect_error(&on("k1", "write", 7), "missing");
    }
}

#[test]
fn concurrent_histories_are_valid() {
    let Some(server) = start(&[]) else { return };
    history::check(&Cluster::new("mysql", [&server]));
}

#[test]
fn changes_sent_to_a_paused_server_are_unknown() {
    let Some(mut server) = start(&[]) else { return };
    let cluster = Cluster::new("mysql", [&server]);
    outage::check(&cluster, &mut server, Outage::Pause, UNSENT);
}

#[test]
fn changes_sent_to_a_killed_server_are_unknown() {
    let Some(mut server) = start(&[]) else { return };
    let cluster = Cluster::new("mysql", [&server]);
    outage::check(&cluster, &mut server, Outage::Kill, UNSENT);
}

#[test]
fn a_writable_replica_gets_changes_only_after_its_promotion() {
    let Some(servers) = start_pair() else { return };
    let [replica, primary] = &servers;
    let mut client = Cluster::new("mysql", &servers).set_up("register");
    let (ready, read) = (call("ready", ()), on("k1", "read", ()));
    client.succeed(&on("k1", "write", 7));
    assert_eq!(client.node, "n2");
    for _ in 0..2 {
        client.expect_error(&ready, "n1 has not replicated");
    }
    sql(replica, "start slave");
    client.until_ok(&ready);

    sql(primary, "set global read_only = 1");
    // The server would let root write all the same.
    client.expect_error(&on("k1", "write", 8), "the server is no longer a primary");
    // As for a backup.
    sql(replica, "set global read_only = 0; stop slave");
    client.expect_error(
        &read,
        "could not connect: found no primary (n1: unclear-role",
    );
    sql(replica, "reset slave all");
    client.until(&call("leader", ()), "n1");
    client.succeed(&on("k1", "write", 9));
    client.expect(&read, &ok(9));
    assert_eq!(client.node, "n1");
    let source = format!("master_host='127.0.0.1', master_port={}", primary.port);
    sql(replica, &format!("change master to {source}"));
    client.expect_error(&read, "the server is no longer a primary");
    sql(replica, "reset slave all");
    client.until(&read, 9);
}

#[test]
fn roles_follow_named_and_mutual_sources() {
    let Some(first) = start(&["--log-bin=binlog"]) else {
        return;
    };
    let mut second = start(&["--log-bin=binlog"]).unwrap();
    let follow = |replica: &Server, source: &Server| {
        sql(source, "do 1");
        let source = format!("master_host='127.0.0.1', master_port={}", source.port);
        sql(
            replica,
            &format!("change master 'a' to {source}, master_user='root'; start slave 'a'"),
        );
    };
    let cluster = Cluster::new("mysql", [&first, &second]);
    Cluster::new("mysql", [&second]).set_up("register");
    let find = on("k-marker-1", "find-marker", ());
    cluster.open("register", 0).until(&find, false);
    follow(&first, &second);
    assert_eq!(cluster.marker_results("register"), json!([null, true]));
    cluster.open("register", 0).until_ok(&call("ready", ()));

    follow(&second, &first);
    let open = || cluster.open("register", 0);
    let mut client = open();
    let reopen = || {
        client = open();
        client.node.clone()
    };
    wait_for("a client of n1", reopen, |node| node == "n1");
    second.kill();
    for value in 0..5 {
        client.until_ok(&on("k1", "write", value));
    }
}

#[test]
fn without_privileges_replicas_must_be_read_only() {
    let Some(servers) = start_pair() else { return };
    sql(&servers[1], APP);
    sql(&servers[0], "start slave");
    as_app(&servers[..1]).open("register", 0);
    let mut client = as_app(&servers).open("register", 1);
    client.expect_error(&call("setup", ()), "unauthorized: several servers");
    sql(&servers[0], "set global read_only = 1");
    as_app(&servers)
        .set_up("register")
        .until_ok(&call("ready", ()));
}

#[test]
fn abandoned_commits_leave_connections_for_others() {
    let settings = ["--log-bin=binlog", "--max-connections=12"];
    let Some(server) = start(&settings) else {
        return;
    };
    let mut client = Cluster::new("mysql", [&server]).set_up("register");
    sql(&server, "set global rpl_semi_sync_master_timeout = 600000");
    sql(&server, "set global rpl_semi_sync_master_enabled = 1");
    for (value, expected) in [(1, "info"), (2, "info"), (3, "info"), (4, "fail")] {
        assert_eq!(client.ask(&on("k1", "write", value))["type"], expected);
    }
    sql(&server, "set global rpl_semi_sync_master_enabled = 0");
    client.until_ok(&on("k1", "write", 5));
}
