//! Data directories of the first release (commit e2947e4): everything that was acknowledged is there afterwards.

use std::{collections::BTreeMap, io::Read as _, net::TcpListener, path::Path};

use serde_json::{Value, json};

use crate::{
    cluster::{Cluster, wait},
    support::{get, new_job},
};

/// The fields of a job that say what was submitted.
const SPEC: [&str; 7] = [
    "kind",
    "payload",
    "labels",
    "priority",
    "dependencies",
    "idempotency_key",
    "created_at_ms",
];

fn unpack(archive: &str, to: &Path) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/released")
        .join(archive);
    let file = std::fs::File::open(path).unwrap();
    tar::Archive::new(zstd::Decoder::new(file).unwrap())
        .unpack(to)
        .unwrap();
}

/// Files of the first release go once the databases made of them have been compared.
#[track_caller]
fn wait_proven(cluster: &Cluster, node: usize) {
    let data = cluster.data_dir(node);
    wait("the old files are removed", || {
        let left: Vec<_> = ["logs", "state_machine/db"]
            .into_iter()
            .filter(|name| data.join(name).exists())
            .collect();
        left.is_empty()
            .then_some(())
            .ok_or_else(|| format!("node {node} has {left:?}"))
    });
}

#[test]
fn a_node_that_was_stopped_in_order_has_all_that_it_had() {
    let mut cluster = Cluster::new(1);
    unpack("node.tar.zst", cluster.directory());
    std::fs::rename(cluster.directory().join("node"), cluster.data_dir(1)).unwrap();
    cluster.start(1);
    cluster.wait_ready(1);
    let expected = include_str!("../released/jobs.jsonl");
    let expected: BTreeMap<String, Value> = expected
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap())
        .map(|job| (job["id"].as_str().unwrap().to_owned(), job))
        .collect();
    let listed = get(cluster.address(1), "/api/v1/jobs?limit=500")
        .unwrap()
        .json();
    let listed = listed["jobs"].as_array().unwrap();
    for (id, job) in &expected {
        let found = listed.iter().find(|listed| listed["id"] == json!(id));
        let found = found.unwrap_or_else(|| panic!("{id} is gone"));
        // What ended stays as it was; the rest may go on.
        let fields = job.as_object().unwrap().iter();
        let has_ended = !job["finished_at_ms"].is_null();
        for (name, value) in fields.filter(|(name, _)| has_ended || SPEC.contains(&name.as_str())) {
            // Lists leave out what is usual.
            if !found[name].is_null() || ![json!(0), json!(false)].contains(value) {
                assert_eq!(&found[name], value, "{name} of {id}");
            }
        }
    }
    // The schedule has come due since.
    let others = listed.iter().filter(|job| job["schedule"] != "nightly");
    assert_eq!(others.count(), expected.len());
    let schedules = get(cluster.address(1), "/api/v1/schedules").unwrap().json();
    let then: Value = serde_json::from_str(include_str!("../released/schedules.jsonl")).unwrap();
    for name in ["name", "revision", "cron", "missed", "job"] {
        assert_eq!(schedules["schedules"][0][name], then[name], "{name}");
    }
    for (job, stream, expected) in [
        ("01MA973WMN000G20R6QZ4VJ1Z2", "stdout", "first\nüber\n"),
        ("01MA973XE8000M3MND11GXG4ZP", "stderr", "second\n"),
    ] {
        let path = format!("/api/v1/jobs/{job}/log?attempt=1");
        let log = get(cluster.address(1), &path).unwrap().json();
        let chunks = log["chunks"].as_array().unwrap().iter();
        let chunks = chunks.filter(|chunk| chunk["stream"] == stream);
        let output: String = chunks
            .map(|chunk| chunk["text"].as_str().unwrap())
            .collect();
        assert_eq!(output, expected, "{log}");
    }
    let workflows = get(cluster.workflows(1), "/api/v1/workflows?limit=500").unwrap();
    let workflows = workflows.json();
    let workflows = workflows.as_array().unwrap();
    let expected = include_str!("../released/workflows.jsonl").lines();
    assert_eq!(workflows.len(), expected.clone().count());
    for (found, then) in workflows.iter().zip(expected) {
        let then: Value = serde_json::from_str(then).unwrap();
        assert_eq!(found["id"], then["id"]);
        let fields = then.as_object().unwrap().iter();
        for (name, value) in fields.filter(|_| !then["finished_at"].is_null()) {
            assert_eq!(&found[name], value, "{name} of {}", then["id"]);
        }
    }
    let backups = get(cluster.address(1), "/api/v1/backups").unwrap().json();
    assert_eq!(backups["backups"].as_array().unwrap().len(), 1, "{backups}");
    wait_proven(&cluster, 1);
    cluster.stop(1);
    cluster.start(1);
    cluster.wait_ready(1);
    assert_eq!(
        new_job(cluster.address(1), "http://x/", "new")
            .unwrap()
            .status,
        201
    );
}

#[test]
fn three_nodes_that_were_killed_lose_nothing_acknowledged() {
    let mut cluster = Cluster::new(3);
    unpack("three-nodes.tar.zst", cluster.directory());
    for node in 1..=3 {
        let from = cluster.directory().join(format!("data{node}"));
        std::fs::rename(from, cluster.data_dir(node)).unwrap();
    }
    // A node alone takes its data over, and has no other node to prove it with.
    cluster.start(1);
    wait("the data is taken over", || {
        let is_there = cluster.data_dir(1).join("store").exists();
        is_there.then_some(()).ok_or("there is no store".to_owned())
    });
    cluster.stop(1);
    assert!(cluster.data_dir(1).join("state_machine/db").exists());
    (1..=3).for_each(|node| cluster.start(node));
    (1..=3).for_each(|node| cluster.wait_ready(node));
    let acknowledged: Value =
        serde_json::from_str(include_str!("../released/acknowledged.json")).unwrap();
    let acknowledged = acknowledged["acknowledged"].as_array().unwrap();
    assert!(acknowledged.len() > 20);
    for node in 1..=3 {
        let ids = cluster.ids(node, "linearizable").unwrap();
        for id in acknowledged {
            assert!(
                ids.contains(&id.as_str().unwrap().to_owned()),
                "{id} is gone from node {node}"
            );
        }
    }
    (1..=3).for_each(|node| wait_proven(&cluster, node));
    let leader = cluster.leader();
    cluster.kill(leader);
    cluster.start(leader);
    cluster.wait_ready(leader);
    assert_eq!(
        new_job(cluster.address(leader), "http://x/", "new")
            .unwrap()
            .status,
        201
    );
}

/// What a node of the first release answers at its port for clients, to which nodes then spoke.
#[test]
fn a_node_among_nodes_of_the_first_release_says_so_and_changes_nothing() {
    let mut cluster = Cluster::new(3);
    unpack("three-nodes.tar.zst", cluster.directory());
    std::fs::rename(cluster.directory().join("data1"), cluster.data_dir(1)).unwrap();
    let earlier = TcpListener::bind(cluster.address(2)).unwrap();
    std::thread::spawn(move || {
        while let Ok((mut stream, _)) = earlier.accept() {
            let mut request = [0; 4096];
            let _ = stream.read(&mut request).unwrap();
            let standing = r#"{"version":5,"body":{"node":2,"phase":"member","cluster":"c"}}"#;
            let answer = format!(
                "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{standing}",
                standing.len()
            );
            std::io::Write::write_all(&mut stream, answer.as_bytes()).unwrap();
        }
    });
    cluster.start(1);
    let said = cluster.wait_refused(1);
    assert!(said.contains("node 2 runs an earlier release"), "{said}");
    assert!(!cluster.data_dir(1).join("store").exists());
}
