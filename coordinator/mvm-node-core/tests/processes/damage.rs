//! Damage never costs the last copy of the data, and the manual's steps recover it. A directory that returns does no harm.

use std::{fs, os::unix::fs::FileExt as _, path::PathBuf};

use serde_json::json;

use crate::{
    cluster::{Cluster, wait},
    recovery::{DATABASE, JOBS, store, submit, wait_failure_counted, wait_has_all, wait_not_ready},
    step,
    support::{get, new_job, post_json},
};

const FIRST_LOG_FILE: &str = "log/00000000000000000000.log";
const LOST: &str = "no majority of the nodes has intact data";

/// Moves the data directory of a stopped node away, and returns where it is.
fn move_away(cluster: &Cluster, node: usize) -> PathBuf {
    let old = cluster.data_dir(node).with_extension("old");
    fs::rename(cluster.data_dir(node), &old).unwrap();
    old
}

fn put_back(cluster: &Cluster, node: usize, old: PathBuf) {
    cluster.wipe(node);
    fs::rename(old, cluster.data_dir(node)).unwrap();
}

#[track_caller]
fn wait_serves_locally(cluster: &Cluster, node: usize) {
    wait("the node has opened its store", || {
        let ready = get(cluster.address(node), "/ready?consistency=local");
        let status = ready.map_err(|error| error.to_string())?.status;
        (status == 200).then_some(()).ok_or(status.to_string())
    });
}

fn cluster_name(cluster: &Cluster, node: usize) -> serde_json::Value {
    let note = fs::read(cluster.data_dir(node).join("node.json")).unwrap();
    serde_json::from_slice::<serde_json::Value>(&note).unwrap()["cluster"].clone()
}

/// The steps of "A majority is damaged" in `docs/operations.md`.
fn recover(cluster: &mut Cluster) {
    let reports = [1, 2, 3].map(|node| wait_not_ready(cluster, node, "the newest known data"));
    assert!(reports.iter().all(|report| report.contains(LOST)));
    let (_, rest) = reports[0].split_once("data is on node ").unwrap();
    let newest: usize = rest[..1].parse().unwrap();
    (1..=3).for_each(|node| cluster.stop(node));
    let old = [1, 2, 3].map(|node| move_away(cluster, node));
    cluster.start_restored(1, &old[newest - 1]);
    (2..=3).for_each(|node| cluster.start(node));
    (1..=3).for_each(|node| wait_has_all(cluster, node));
    assert!(!cluster.data_dir(1).join("salvaged-0.sqlite").exists());
    old.iter().for_each(|old| fs::remove_dir_all(old).unwrap());
}

#[test]
fn a_damaged_majority_keeps_its_data_says_so_and_is_recovered() {
    let mut cluster = Cluster::formed(3);
    let name = cluster_name(&cluster, 1);

    step("all logs are damaged, each in its own way, and node 1 lacks the jobs");
    cluster.stop(1);
    submit(&cluster);
    (2..=3).for_each(|node| wait_has_all(&cluster, node));
    (2..=3).for_each(|node| cluster.kill(node));
    fs::remove_file(store(&cluster, 1).join(FIRST_LOG_FILE)).unwrap();
    fs::write(store(&cluster, 2).join("log/vote"), [0; 8192]).unwrap();
    fs::remove_dir_all(store(&cluster, 3).join("log")).unwrap();
    (1..=3).for_each(|node| cluster.start(node));
    wait_not_ready(&cluster, 1, LOST);

    step("nor do they found a cluster after a restart");
    (1..=3).for_each(|node| cluster.kill(node));
    (1..=3).for_each(|node| cluster.start(node));
    for node in 1..=3 {
        wait_not_ready(&cluster, node, LOST);
        assert_eq!(cluster_name(&cluster, node), name);
        let kept = cluster.data_dir(node).join("store.set-aside/1");
        assert!(kept.join(DATABASE).exists(), "node {node}");
    }
    recover(&mut cluster);

    step(
        "one node is empty and one damaged: the intact one says so too, and still serves local reads",
    );
    (1..=3).for_each(|node| cluster.stop(node));
    cluster.wipe(1);
    fs::remove_file(store(&cluster, 2).join("log/vote")).unwrap();
    (1..=3).for_each(|node| cluster.start(node));
    wait_not_ready(&cluster, 3, LOST);
    assert_eq!(cluster.ids(3, "local").unwrap().len(), JOBS);
    recover(&mut cluster);
}

#[test]
fn a_single_node_with_a_damaged_log_changes_nothing_and_is_restored_from_its_directory() {
    let mut cluster = Cluster::formed(1);
    submit(&cluster);
    let mut other = Cluster::new(1);
    other.start_restored(1, &cluster.data_dir(1));
    let said = other.wait_refused(1);
    assert!(said.contains("a node is running on it"), "{said}");

    // The last jobs are in the log alone.
    cluster.kill(1);
    fs::remove_file(store(&cluster, 1).join("log/vote")).unwrap();
    for _ in 0..2 {
        cluster.start(1);
        let said = cluster.wait_refused(1);
        assert!(said.contains("A majority is damaged"), "{said}");
    }
    let old = move_away(&cluster, 1);
    cluster.start_restored(1, &old.join("store").join(DATABASE));
    let said = cluster.wait_refused(1);
    assert!(said.contains("name the data directory"), "{said}");
    cluster.start_restored(1, &old);
    wait_has_all(&cluster, 1);
}

#[test]
fn damage_that_only_a_read_meets_is_repaired() {
    let mut cluster = Cluster::formed(3);
    let mark = "MARK".repeat(2_000);
    let job = json!({ "kind": "x", "payload": format!("{mark}END") });
    let node = 1 + cluster.leader() % 3;
    let submitted = post_json(cluster.address(node), "/api/v1/jobs", &job).unwrap();
    assert_eq!(submitted.status, 201);
    let lists_it = |cluster: &Cluster| {
        let list = get(cluster.address(node), "/api/v1/jobs?consistency=local");
        match list.map_err(|error| error.to_string())? {
            list if list.status == 200 && list.json()["jobs"][0]["payload"] == job["payload"] => {
                Ok(())
            }
            list => Err(format!("{:.200}", list.text())),
        }
    };
    for is_page in [true, false] {
        step("a whole page, which SQLite notices; then a value, which only a comparison shows");
        wait("the node lists the job", || lists_it(&cluster));
        cluster.stop(node);
        let files = fs::read_dir(store(&cluster, node)).unwrap().flatten();
        let mut paths = files.map(|file| file.path());
        let path = paths
            .find(|path| path.extension().is_some_and(|it| it == "db"))
            .unwrap();
        let database = rusqlite::Connection::open(&path).unwrap();
        let root = "SELECT rootpage FROM sqlite_schema WHERE name = 'jobs'";
        let root: u32 = database.query_row(root, (), |row| row.get(0)).unwrap();
        database
            .execute_batch("PRAGMA wal_checkpoint(TRUNCATE)")
            .unwrap();
        drop(database);
        let bytes = fs::read(&path).unwrap();
        let end = bytes.windows(7).position(|bytes| bytes == b"MARKEND");
        let file = fs::File::options().write(true).open(&path).unwrap();
        match is_page {
            true => file.write_all_at(&[0; 4096], u64::from(root - 1) * 4096),
            false => file.write_all_at(&[0; 16], end.unwrap() as u64),
        }
        .unwrap();
        cluster.start(node);
        wait("the node lists the job again", || lists_it(&cluster));
        wait_failure_counted(&cluster, node);
    }
}

#[test]
fn the_readable_rows_of_the_last_database_are_restored_only_on_request() {
    let mut cluster = Cluster::formed(1);
    submit(&cluster);
    cluster.stop(1);
    let path = store(&cluster, 1).join(DATABASE);
    let database = rusqlite::Connection::open(&path).unwrap();
    let root = "SELECT rootpage FROM sqlite_schema WHERE name = 'attempts'";
    let root: u32 = database.query_row(root, (), |row| row.get(0)).unwrap();
    database
        .execute_batch("PRAGMA wal_checkpoint(TRUNCATE)")
        .unwrap();
    drop(database);
    let file = fs::File::options().write(true).open(&path).unwrap();
    file.write_all_at(&[0; 4096], u64::from(root - 1) * 4096)
        .unwrap();
    fs::remove_file(store(&cluster, 1).join(FIRST_LOG_FILE)).unwrap();

    let old = move_away(&cluster, 1);
    cluster.start_restored(1, &old);
    let said = cluster.wait_refused(1);
    let rows = cluster.data_dir(1).join("partial.sqlite");
    assert!(said.contains(rows.to_str().unwrap()), "{said}");
    assert!(
        said.contains("these tables have lost rows: attempts;"),
        "{said}"
    );
    cluster.start_restored(1, &rows);
    wait_has_all(&cluster, 1);
    let job = new_job(cluster.address(1), "http://x/later", "later").unwrap();
    assert_eq!(job.status, 201, "{}", job.text());
}

#[test]
fn nodes_whose_stores_are_gone_found_nothing_and_continue_when_they_are_back() {
    let mut cluster = Cluster::formed(3);
    submit(&cluster);
    let away = |cluster: &Cluster, node: usize| cluster.directory().join(format!("store{node}"));
    (1..=3).for_each(|node| cluster.kill(node));
    for node in 1..=3 {
        fs::rename(store(&cluster, node), away(&cluster, node)).unwrap();
        cluster.start(node);
    }
    wait_not_ready(&cluster, 1, "node 3 has lost its directory `store`");
    (1..=3).for_each(|node| cluster.kill(node));
    for node in 1..=3 {
        fs::rename(away(&cluster, node), store(&cluster, node)).unwrap();
        cluster.start(node);
    }
    (1..=3).for_each(|node| wait_has_all(&cluster, node));

    step("one of them alone rejoins, and then refuses its earlier store");
    cluster.stop(3);
    fs::rename(store(&cluster, 3), away(&cluster, 3)).unwrap();
    cluster.start(3);
    wait_has_all(&cluster, 3);
    cluster.stop(3);
    fs::remove_dir_all(store(&cluster, 3)).unwrap();
    fs::rename(away(&cluster, 3), store(&cluster, 3)).unwrap();
    cluster.start(3);
    let said = cluster.wait_refused(3);
    assert!(said.contains("belongs to another data directory"), "{said}");

    step("a restore that is interrupted while it waits for the others founds nothing either");
    (1..=2).for_each(|node| cluster.stop(node));
    let old = move_away(&cluster, 1);
    cluster.start_restored(1, &old);
    wait_not_ready(&cluster, 1, "does not answer");
    cluster.kill(1);
    (2..=3).for_each(|node| cluster.wipe(node));
    (1..=3).for_each(|node| cluster.start(node));
    let said = cluster.wait_refused(1);
    assert!(said.contains("a restore into it was interrupted"), "{said}");
}

#[test]
fn a_database_is_not_fetched_from_another_cluster() {
    let mut cluster = Cluster::formed(3);
    (1..=3).for_each(|node| cluster.stop(node));
    let forgotten = move_away(&cluster, 1);
    (2..=3).for_each(|node| cluster.wipe(node));
    (1..=3).for_each(|node| cluster.start(node));
    submit(&cluster);
    (1..=3).for_each(|node| wait_has_all(&cluster, node));
    (1..=3).for_each(|node| cluster.stop(node));
    put_back(&cluster, 1, forgotten);
    fs::write(store(&cluster, 2).join(format!("{DATABASE}-damaged")), "").unwrap();
    for node in [1, 3] {
        cluster.start(node);
        wait_serves_locally(&cluster, node);
    }
    cluster.start(2);
    wait_has_all(&cluster, 2);
}

#[test]
fn two_replaced_directories_that_return_are_named() {
    let mut cluster = Cluster::formed(3);
    submit(&cluster);
    let old = [3, 2].map(|node| {
        cluster.stop(node);
        let old = move_away(&cluster, node);
        cluster.start(node);
        wait_has_all(&cluster, node);
        (node, old)
    });
    (2..=3).for_each(|node| cluster.kill(node));
    for (node, old) in old {
        put_back(&cluster, node, old);
        cluster.start(node);
    }
    wait_not_ready(&cluster, 3, "node 2 has a data directory that was replaced");
    recover(&mut cluster);
}

#[test]
fn a_directory_that_returns_rejoins_its_own_cluster_and_no_other() {
    let mut cluster = Cluster::formed(3);
    let node = submit(&cluster).max(2);
    let others = || (1..=3).filter(|other| *other != node);

    step("a node runs without its volume, and then with it again");
    cluster.stop(node);
    let old = move_away(&cluster, node);
    cluster.start(node);
    wait_has_all(&cluster, node);
    cluster.stop(node);
    put_back(&cluster, node, old);
    cluster.start(node);
    wait_failure_counted(&cluster, node);
    wait_has_all(&cluster, node);
    let other = others().next().unwrap();
    cluster.kill(other);
    wait("the node counts for the majority", || {
        let answer = new_job(cluster.address(node), "http://x/later", "later").unwrap();
        (answer.status < 300).then_some(()).ok_or(answer.text())
    });

    step("the others are a new cluster, and do not answer when the directory starts");
    (1..=3).for_each(|node| cluster.kill(node));
    let old = move_away(&cluster, node);
    others().for_each(|other| cluster.wipe(other));
    (1..=3).for_each(|node| cluster.start(node));
    (1..=3).for_each(|node| cluster.wait_ready(node));
    cluster.stop(node);
    put_back(&cluster, node, old);
    others().for_each(|other| cluster.pause(other));
    cluster.start(node);
    wait_serves_locally(&cluster, node);
    others().for_each(|other| cluster.resume(other));
    let said = cluster.wait_refused(node);
    assert!(said.contains("belongs to another cluster"), "{said}");
    assert!(store(&cluster, node).join("log/vote").exists());

    step("the same if the directory had not finished joining");
    let note = cluster.data_dir(node).join("node.json");
    let joining = fs::read_to_string(&note)
        .unwrap()
        .replace(r#""phase":"member""#, r#""phase":"joining""#);
    fs::write(note, joining).unwrap();
    others().for_each(|other| cluster.kill(other));
    cluster.start(node);
    wait_not_ready(&cluster, node, "joining");
    others().for_each(|other| cluster.start(other));
    let said = cluster.wait_refused(node);
    assert!(said.contains("belongs to another cluster"), "{said}");
    others().for_each(|other| cluster.wait_ready(other));
}
