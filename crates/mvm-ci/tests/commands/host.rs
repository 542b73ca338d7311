//! What three nodes take of their host, and how they bear a host that others keep busy. These run the program itself, with its
//! allocator and its threads.

use std::{
    cell::Cell,
    collections::BTreeMap,
    process::{Child, Command},
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use mvm_queue_check::{NodeId, http};
use mvm_queue_core::sql;
use serde_json::json;

use crate::loopback::Cluster;

const LEASE: Duration = Duration::from_secs(15);

#[tokio::test]
async fn a_restore_takes_much_less_memory_than_the_backup_has() {
    const BACKUP_MIB: u64 = 256;
    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup.sqlite");
    let database = rusqlite::Connection::open(&backup).unwrap();
    let mut script: Vec<_> = sql::upgrade(0).into_iter().map(|it| it.sql).collect();
    let large = format!(
        "CREATE TABLE _position (id INTEGER PRIMARY KEY, data BLOB);
         CREATE TABLE large AS WITH RECURSIVE rows(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM rows WHERE n < 16 * {BACKUP_MIB})
         SELECT zeroblob(65536) AS bytes FROM rows"
    );
    script.push(large.into());
    let script = format!("PRAGMA synchronous = OFF; {}", script.join(";"));
    database.execute_batch(&script).unwrap();

    let mut cluster = Cluster::new(LEASE);
    cluster.start_with(NodeId(1), &["--restore", backup.to_str().unwrap()], &[]);
    for node in cluster.others(NodeId(1)) {
        cluster.start_with(node, &[], &[]);
    }
    for node in cluster.nodes() {
        cluster.ready(node).await;
    }
    let peaks: Vec<u64> = cluster
        .nodes()
        .into_iter()
        .map(|node| cluster.peak_mib(node))
        .collect();
    println!("peaks in MiB: {peaks:?}");
    assert!(peaks.iter().all(|peak| *peak < 160), "{peaks:?}");
}

/// A process that keeps a processor busy until it is dropped, or this process ends.
struct Busy(Child);

impl Busy {
    fn start() -> Self {
        let script = "while kill -0 $PPID; do :; done";
        Self(Command::new("sh").args(["-c", script]).spawn().unwrap())
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

#[tokio::test]
#[ignore = "keeps every processor busy for two minutes"]
async fn busy_processors_cause_no_election_and_no_refusal() {
    const BUSY: Duration = Duration::from_secs(120);
    const CLIENTS_PER_NODE: usize = 4;
    const PROCESSES_PER_PROCESSOR: usize = 8;
    let mut cluster = Cluster::new(LEASE);
    let start = |cluster: &mut Cluster, node| {
        cluster.start_with(node, &[], &[("MVM_CI_RATE_LIMIT_PER_S", "0")]);
    };
    let nodes = cluster.nodes();
    nodes.iter().for_each(|node| start(&mut cluster, *node));
    for node in &nodes {
        cluster.ready(*node).await;
    }
    let leader = cluster.leader().await;
    let term = cluster.get(leader, "/cluster").await.unwrap().1["term"].clone();
    let processors = std::thread::available_parallelism().unwrap().get();
    let _busy: Vec<_> = (0..PROCESSES_PER_PROCESSOR * processors)
        .map(|_| Busy::start())
        .collect();

    // A follower is away for the last quarter, and then catches up on the busy host.
    let follower = cluster.others(leader)[0];
    let mut statuses = BTreeMap::new();
    for (asked, time) in [
        (nodes.clone(), BUSY * 3 / 4),
        (cluster.others(follower), BUSY / 4),
    ] {
        if !asked.contains(&follower) {
            cluster.kill(follower);
        }
        let (target, began, count) = (cluster.target(), Instant::now(), Cell::new(0_u32));
        let client = async |node: NodeId| {
            let mut seen = Vec::new();
            while began.elapsed() < time {
                let job = json!({ "kind": "x", "payload": "y".repeat(1_000) });
                let (method, path, body) = match count.replace(count.get() + 1) % 10 {
                    0 => ("GET", "/ready", None),
                    1 => ("GET", "/api/v1/jobs?limit=10", None),
                    _ => ("POST", "/api/v1/jobs", Some(job)),
                };
                let path = path.to_owned();
                let request = http::Request { method, path, body };
                seen.push(match http::Wire::send(&target, node, request, None).await {
                    Ok((200 | 201, _)) => "served".to_owned(),
                    Ok((status, problem)) => format!("{status} {}", problem["detail"]),
                    Err(error) => error,
                });
            }
            seen
        };
        let clients = asked.repeat(CLIENTS_PER_NODE).into_iter().map(client);
        for status in join_all(clients).await.into_iter().flatten() {
            *statuses.entry(status).or_insert(0) += 1;
        }
    }
    start(&mut cluster, follower);
    cluster.ready(follower).await;

    println!("{statuses:?}");
    assert!(statuses.keys().eq(["served"]), "{statuses:?}");
    assert_eq!(
        cluster.get(leader, "/cluster").await.unwrap().1["term"],
        term
    );
    assert!(!cluster.logs().contains("this node is out of service"));
}
