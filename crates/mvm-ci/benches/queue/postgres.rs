//! The peer: PostgreSQL, alone or with synchronous standbys, and the usual SQL for a queue in it.

use std::{
    fs,
    os::unix::{
        fs::{PermissionsExt as _, chown},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use rustix::process::Signal;
use tempfile::TempDir;
use tokio::{process::Child, task::JoinSet};
use tokio_postgres::{NoTls, Row, Statement};

use crate::{
    load::{Client, Steps},
    node_client::{PAYLOAD, RESULT},
    processes::{folder, free_ports, stop},
};

const USER: &str = "bench";
/// `nobody` and its group. PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;
const START_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_PERIOD: Duration = Duration::from_millis(50);

const TABLES: &str = "
    CREATE TABLE jobs (
        seq bigserial PRIMARY KEY,
        kind text NOT NULL,
        payload jsonb NOT NULL,
        priority integer NOT NULL DEFAULT 0,
        state text NOT NULL DEFAULT 'pending',
        claimed_by text,
        token bigint NOT NULL DEFAULT 0,
        result jsonb,
        created_at timestamptz NOT NULL DEFAULT now(),
        updated_at timestamptz NOT NULL DEFAULT now()
    );
    CREATE INDEX jobs_ready ON jobs (kind, priority DESC, seq) WHERE state = 'pending'";
const SUBMIT: &str =
    "INSERT INTO jobs (kind, payload) VALUES ('bench', $1::text::jsonb) RETURNING seq";
const CLAIM: &str = "
    UPDATE jobs SET state = 'in_progress', claimed_by = 'worker', token = token + 1, updated_at = now()
    WHERE seq = (SELECT seq FROM jobs WHERE state = 'pending' AND kind = 'bench'
        ORDER BY priority DESC, seq LIMIT 1 FOR UPDATE SKIP LOCKED)
    RETURNING seq, token, payload::text";
const FINISH: &str = "
    UPDATE jobs SET state = 'completed', result = $3::text::jsonb, updated_at = now()
    WHERE seq = $1 AND token = $2 AND state = 'in_progress'";

const HOST: &str = "127.0.0.1";
/// Acknowledged: on the disks of two of three, as in a cluster of our nodes.
const QUORUM: &str = "ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (standby1, standby2)'";
const STANDBYS: u16 = 2;

/// Servers with their own temporary data. They are killed when this is dropped.
pub(crate) struct Postgres {
    /// The primary first.
    processes: Vec<Child>,
    folder: TempDir,
    /// The primary's port.
    port: u16,
    /// Other users of the host can reach the port.
    password: String,
    connections: JoinSet<()>,
}

impl Postgres {
    pub(crate) async fn start() -> Self {
        let folder = folder("postgres");
        if rustix::process::geteuid().is_root() {
            chown(folder.path(), Some(NOBODY), Some(NOBODY)).unwrap();
        }
        let data = folder.path().join("data");
        let password = fs::read_to_string("/proc/sys/kernel/random/uuid").unwrap();
        fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o700)).unwrap();
        fs::write(folder.path().join("password"), &password).unwrap();
        let mut initdb = program("initdb", folder.path());
        initdb
            .args([
                "--auth=password",
                "--pwfile=password",
                "--encoding=UTF8",
                "--no-locale",
                "--no-sync",
            ])
            .args(["-U", USER, "-D"])
            .arg(&data);
        let made = initdb.output().unwrap();
        assert!(
            made.status.success(),
            "initdb: {}",
            String::from_utf8_lossy(&made.stderr)
        );
        let port = free_ports(1)[0];
        let process = serve(folder.path(), "data", port);
        let mut postgres = Self {
            processes: vec![process],
            folder,
            port,
            password: password.trim().to_owned(),
            connections: JoinSet::new(),
        };
        postgres
            .wait_until_ready()
            .await
            .batch_execute(TABLES)
            .await
            .unwrap();
        postgres
    }

    /// Gives it two standbys; from then on a commit waits until one of them has it on its disk.
    pub(crate) async fn replicate(&mut self) {
        for number in 1..=STANDBYS {
            let name = format!("standby{number}");
            let connection = format!(
                "host={HOST} port={} user={USER} application_name={name}",
                self.port
            );
            let mut copy = program("pg_basebackup", self.folder.path());
            copy.args(["--checkpoint=fast", "--write-recovery-conf", "--no-sync"])
                .args(["-d", &connection, "-D", &name]);
            // Without a slot, the checkpoint for the next standby removes WAL that this one needs.
            copy.args(["--create-slot", "--slot", &name]);
            copy.env("PGPASSWORD", &self.password);
            let copied = copy.output().unwrap();
            assert!(
                copied.status.success(),
                "pg_basebackup: {}",
                String::from_utf8_lossy(&copied.stderr)
            );
            let standby = serve(self.folder.path(), &name, free_ports(1)[0]);
            self.processes.push(standby);
        }
        let client = self.try_connect().await.unwrap();
        client.batch_execute(QUORUM).await.unwrap();
        client
            .batch_execute("SELECT pg_reload_conf()")
            .await
            .unwrap();
        let start = Instant::now();
        let look = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'
            AND state = 'streaming'";
        while client.query_one(look, &[]).await.unwrap().get::<_, i64>(0) < STANDBYS.into() {
            assert!(
                start.elapsed() < START_TIMEOUT,
                "the standbys did not connect"
            );
            tokio::time::sleep(POLL_PERIOD).await;
        }
    }

    async fn wait_until_ready(&mut self) -> tokio_postgres::Client {
        let start = Instant::now();
        loop {
            match self.try_connect().await {
                Ok(client) => return client,
                Err(error) => assert!(start.elapsed() < START_TIMEOUT, "PostgreSQL: {error}"),
            }
            tokio::time::sleep(POLL_PERIOD).await;
        }
    }

    async fn try_connect(&mut self) -> Result<tokio_postgres::Client, tokio_postgres::Error> {
        let mut config = tokio_postgres::Config::new();
        config
            .host(HOST)
            .port(self.port)
            .password(&self.password)
            .user(USER)
            .dbname("postgres");
        let (client, connection) = config.connect(NoTls).await?;
        self.connections.spawn(async move {
            // Ends with its client.
            let _ = connection.await;
        });
        Ok(client)
    }

    pub(crate) async fn version(&mut self) -> String {
        let client = self.try_connect().await.unwrap();
        let row = client.query_one("SHOW server_version", &[]).await.unwrap();
        row.get(0)
    }

    /// A connection that works as one worker.
    pub(crate) async fn connect(&mut self) -> PostgresClient {
        let client = self.try_connect().await.unwrap();
        let finish_and_claim = format!("WITH finished AS ({FINISH}) {CLAIM}");
        PostgresClient {
            submit: client.prepare(SUBMIT).await.unwrap(),
            claim: client.prepare(CLAIM).await.unwrap(),
            finish: client.prepare(FINISH).await.unwrap(),
            finish_and_claim: client.prepare(&finish_and_claim).await.unwrap(),
            held: None,
            client,
        }
    }

    pub(crate) async fn stop(mut self) {
        let client = self.try_connect().await.unwrap();
        let unfinished = client.query("SELECT seq FROM jobs WHERE state <> 'completed'", &[]);
        assert!(unfinished.await.unwrap().is_empty(), "jobs were left");
        for process in self.processes.iter_mut().rev() {
            // "Fast": it does not wait for clients.
            stop(process, Signal::INT).await;
        }
    }
}

pub(crate) struct PostgresClient {
    client: tokio_postgres::Client,
    submit: Statement,
    claim: Statement,
    finish: Statement,
    finish_and_claim: Statement,
    /// The number and the token of the claimed job.
    held: Option<(i64, i64)>,
}

impl Client for PostgresClient {
    async fn live(&mut self, steps: &mut Steps) {
        steps
            .time("submit", self.client.query_one(&self.submit, &[&PAYLOAD]))
            .await
            .unwrap();
        let row = steps.time("finish and claim", self.next_job()).await;
        self.held = Some((row.get(0), row.get(1)));
    }

    async fn wind_up(&mut self) {
        if let Some((job, token)) = self.held.take() {
            self.client
                .execute(&self.finish, &[&job, &token, &RESULT])
                .await
                .unwrap();
        }
    }
}

impl PostgresClient {
    /// Finishes the held job and claims another, in one statement.
    async fn next_job(&self) -> Row {
        if let Some((job, token)) = self.held
            && let Some(row) = self
                .client
                .query_opt(&self.finish_and_claim, &[&job, &token, &RESULT])
                .await
                .unwrap()
        {
            return row;
        }
        // The only free row may have been taken, or not yet been seen.
        loop {
            if let Some(row) = self.client.query_opt(&self.claim, &[]).await.unwrap() {
                return row;
            }
        }
    }
}

/// Runs a server on the data in a folder.
fn serve(folder: &Path, data: &str, port: u16) -> Child {
    let mut server = program("postgres", folder);
    server.args(["-D", data, "-p", &port.to_string(), "-h", HOST]);
    for setting in [
        "unix_socket_directories=",
        "fsync=on",
        "synchronous_commit=on",
        "log_min_messages=fatal",
    ] {
        server.args(["-c", setting]);
    }
    let mut server = tokio::process::Command::from(server);
    server.kill_on_drop(true).spawn().unwrap()
}

/// A program of the server, as a user that it accepts.
fn program(name: &str, folder: &Path) -> Command {
    let mut command = Command::new(find(name));
    command.current_dir(folder);
    if rustix::process::geteuid().is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}

/// Debian keeps the server's programs out of `PATH`, in a folder per version.
fn find(name: &str) -> PathBuf {
    let versions = std::fs::read_dir("/usr/lib/postgresql")
        .into_iter()
        .flatten();
    let version = |path: &PathBuf| -> Option<u32> { path.file_name()?.to_str()?.parse().ok() };
    let newest = versions
        .filter_map(|entry| Some(entry.ok()?.path()))
        .max_by_key(version);
    let found = newest.map(|version| version.join("bin").join(name));
    found
        .filter(|path| path.exists())
        .unwrap_or_else(|| name.into())
}
