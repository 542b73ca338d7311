//! The client `postgres`.

use std::{
    fs,
    os::unix::{fs::chown, process::CommandExt},
    path::{Path, PathBuf},
    process::Command,
};

use rustix::process::{Signal, geteuid};
use tempfile::TempDir;

use crate::{
    client::{Cluster, call, ok, on},
    history, operations,
    outage::{self, Case, Outage},
    ports::free_ports,
    server::{self, Server},
};

/// Their changes begin with `begin`.
const UNSENT: &[&str] = &["append", "rw-register", "bank"];
/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65534;
/// No test cuts the power, and the default wait of a second before each deadlock is found would add up.
const SETTINGS: [&str; 6] = [
    "listen_addresses=127.0.0.1",
    "unix_socket_directories=",
    "dynamic_shared_memory_type=mmap",
    "fsync=off",
    "jit=off",
    "deadlock_timeout=20ms",
];

/// The programs of PostgreSQL, and a new database from which servers begin.
struct Installation {
    programs: PathBuf,
    folder: TempDir,
}

impl Installation {
    fn new() -> Option<Installation> {
        let folder = new_folder();
        let programs = match (newest(Path::new("/")), newest(&server::unpacked())) {
            (Some(programs), _) => programs,
            // A clone in root's home is closed to other users.
            (None, Some(_)) if geteuid().is_root() => {
                let mut copy = Command::new("cp");
                copy.args([
                    "-r",
                    "--parents",
                    "usr/lib/postgresql",
                    "usr/share/postgresql",
                ]);
                run(copy.arg(folder.path()).current_dir(server::unpacked()));
                run(Command::new("chmod")
                    .args(["-R", "a+rX"])
                    .arg(folder.path()));
                newest(folder.path()).unwrap()
            }
            (None, Some(programs)) => programs,
            (None, None) => server::find("initdb")?.parent().unwrap().to_owned(),
        };
        let mut initdb = unprivileged(&programs.join("initdb"), &folder);
        run(initdb.args([
            "--no-sync",
            "--no-locale",
            "--auth=trust",
            "--username=postgres",
            "data",
        ]));
        Some(Installation { programs, folder })
    }

    /// Starts a primary, or a standby of one.
    fn start(&self, primary: Option<&Server>, settings: &[&str]) -> Server {
        let (folder, port) = (new_folder(), free_ports(1)[0]);
        let data = self.folder.path().join("data");
        run(Command::new("cp").arg("-a").arg(data).arg(folder.path()));
        let mut command = unprivileged(&self.programs.join("postgres"), &folder);
        command.args(["-D", "data", "-p", &port.to_string()]);
        for setting in SETTINGS.iter().chain(settings) {
            command.args(["-c", setting]);
        }
        if let Some(Server { port, .. }) = primary {
            fs::write(folder.path().join("data/standby.signal"), "").unwrap();
            let source = format!("primary_conninfo=host=127.0.0.1 port={port} user=postgres");
            command.args(["-c", &source, "-c", "wal_retrieve_retry_interval=100ms"]);
        }
        // After SIGKILL, a segment of shared memory would remain.
        Server::start(command, folder, port, Signal::QUIT)
    }
}

/// Debian keeps the server's programs out of `PATH`, in a folder per version.
fn newest(root: &Path) -> Option<PathBuf> {
    let versions = fs::read_dir(root.join("usr/lib/postgresql"))
        .ok()?
        .flatten();
    let folders = versions.map(|version| version.path().join("bin"));
    folders
        .filter(|folder| folder.join("initdb").is_file())
        .max()
}

fn new_folder() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    if geteuid().is_root() {
        chown(&folder, Some(NOBODY), Some(NOBODY)).unwrap();
    }
    folder
}

fn unprivileged(program: &Path, folder: &TempDir) -> Command {
    let mut command = server::command(program, folder.path());
    if geteuid().is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}

#[track_caller]
fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
}

#[test]
fn operations_have_the_right_results() {
    let Some(postgres) = Installation::new() else {
        return;
    };
    let server = postgres.start(None, &[]);
    operations::check(&Cluster::new("postgres", [&server]));
}

#[test]
fn concurrent_histories_are_valid() {
    let Some(postgres) = Installation::new() else {
        return;
    };
    let server = postgres.start(None, &[]);
    history::check(&Cluster::new("postgres", [&server]));
}

#[test]
fn changes_sent_to_a_paused_server_are_unknown() {
    let Some(postgres) = Installation::new() else {
        return;
    };
    let mut server = postgres.start(None, &[]);
    let cluster = Cluster::new("postgres", [&server]);
    outage::check(&cluster, &mut server, Outage::Pause, UNSENT);
}

#[test]
fn changes_sent_to_a_killed_server_are_unknown() {
    let Some(postgres) = Installation::new() else {
        return;
    };
    let mut server = postgres.start(None, &[]);
    let cluster = Cluster::new("postgres", [&server]);
    outage::check(&cluster, &mut server, Outage::Kill, UNSENT);
}

#[test]
fn commits_that_wait_for_a_paused_standby_are_unknown() {
    let Some(postgres) = Installation::new() else {
        return;
    };
    let primary = postgres.start(None, &["synchronous_standby_names=*"]);
    let standby = postgres.start(Some(&primary), &[]);
    let mut cases = Case::all(&Cluster::new("postgres", [&primary]));
    standby.pause();
    for case in &mut cases {
        case.client.send(&case.change);
    }
    for case in &mut cases {
        case.expect("info");
    }
    standby.resume();
    for case in &mut cases {
        case.expect_recovery(true);
    }
}

#[test]
fn abandoned_commits_leave_connections_for_others() {
    let Some(postgres) = Installation::new() else {
        return;
    };
    let settings = ["synchronous_standby_names=*", "max_connections=8"];
    let primary = postgres.start(None, &settings);
    let standby = postgres.start(Some(&primary), &[]);
    let mut client = Cluster::new("postgres", [&primary]).set_up("register");
    standby.pause();
    for (value, expected) in [(1, "info"), (2, "info"), (3, "fail")] {
        assert_eq!(client.ask(&on("k1", "write", value))["type"], expected);
    }
    standby.resume();
    client.until(&on("k1", "write", 4), ());
}

#[test]
fn the_primary_is_the_server_of_the_newest_timeline() {
    let Some(postgres) = Installation::new() else {
        return;
    };
    let primary = postgres.start(None, &[]);
    let standby = postgres.start(Some(&primary), &[]);
    let cluster = || Cluster::new("postgres", [&standby, &primary]);
    let (leader, read) = (call("leader", ()), on("k1", "read", ()));
    // This client is on the standby's machine.
    let mut client = cluster().set_up("register");
    client.until(&leader, "n2");
    client.succeed(&on("k1", "write", 7));
    assert_eq!(client.node, "n2");
    let mut local = cluster().with("reads", "local").open("register", 0);
    local.until(&read, 7);
    assert_eq!(local.node, "n1");

    let mut promote = unprivileged(&postgres.programs.join("pg_ctl"), &standby.folder);
    run(promote.args(["promote", "--no-wait", "-D", "data"]));
    // The old primary still claims its role, and a tie would go to the client's own machine.
    cluster().open("register", 1).until(&leader, "n1");
    client.succeed(&on("k1", "write", 8));
    client.expect(&read, &ok(8));
    local.expect(&read, &ok(7));
    let ready = call("ready", ());
    local.succeed(&ready);
    let mut deposed = cluster().open("register", 1);
    deposed.expect_error(&ready, "n2 has not replicated");
}

/// Runs a statement as the superuser, once the server has started.
fn sql(server: &Server, statement: &str) {
    let settings = format!("host=127.0.0.1 port={} user=postgres", server.port);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let connect = async || {
        let (client, socket) = tokio_postgres::connect(&settings, tokio_postgres::NoTls).await?;
        tokio::spawn(socket);
        Ok::<_, tokio_postgres::Error>(client)
    };
    let client = server::wait_for("the server", || runtime.block_on(connect()), Result::is_ok);
    runtime
        .block_on(client.unwrap().batch_execute(statement))
        .unwrap();
}

#[test]
fn a_plain_user_logs_in_and_sees_whether_a_standby_replicates() {
    let Some(postgres) = Installation::new() else {
        return;
    };
    let rules = "host all,replication postgres all trust\nhost all all all scram-sha-256\n";
    fs::write(postgres.folder.path().join("data/pg_hba.conf"), rules).unwrap();
    let primary = postgres.start(None, &["wal_keep_size=64MB"]);
    let standby = postgres.start(Some(&primary), &[]);
    sql(&primary, "create user app password 'se cret'");
    sql(&primary, "create database shop owner app");
    let app = || {
        Cluster::new("postgres", [&standby, &primary])
            .with("user", "app")
            .with("password", "se cret")
            .with("database", "shop")
    };
    // Its local read shows that the standby has the tables.
    let mut client = app().with("reads", "local").set_up("register");
    client.until_ok(&call("ready", ()));
    sql(&standby, "select pg_wal_replay_pause()");
    client.expect_error(&call("ready", ()), "n1 has not replicated");
    sql(&standby, "select pg_wal_replay_resume()");
    client.until_ok(&call("ready", ()));

    app().with("password", ()).expect_unauthorized();
    for field in ["user", "password", "database"] {
        app().with(field, "other").expect_unauthorized();
    }
    app()
        .open("set", 1)
        .expect_error(&on("k1", "add", 7), "missing");

    let delayed = postgres.start(Some(&primary), &["recovery_min_apply_delay=1h"]);
    let mut client = Cluster::new("postgres", [&delayed, &primary]).set_up("register");
    client.until_ok(&call("ready", ()));
}

#[test]
fn a_logical_subscriber_gets_changes_only_after_its_promotion() {
    let Some(postgres) = Installation::new() else {
        return;
    };
    let servers = [(); 2].map(|()| postgres.start(None, &["wal_level=logical"]));
    let [subscriber, publisher] = &servers;
    for server in &servers {
        Cluster::new("postgres", [server]).set_up("register");
    }
    let cluster = Cluster::new("postgres", &servers);
    let found = cluster.marker_results("register");
    assert_ne!(found[0], found[1]);
    let (mut client, write) = (cluster.set_up("register"), on("k1", "write", 7));
    sql(publisher, "create publication p for all tables");
    let source = format!("host=127.0.0.1 port={} user=postgres", publisher.port);
    sql(
        subscriber,
        &format!("create subscription s connection '{source}' publication p"),
    );
    client.until_ok(&write);
    assert_eq!(client.node, "n2");
    client.until_ok(&call("ready", ()));
    sql(subscriber, "drop subscription s");
    client.until(&call("leader", ()), "n1");
}
