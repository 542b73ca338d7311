//! Databases with damage that no write meets, and what is left of a store whose log is damaged.

use std::{fs, os::unix::fs::FileExt as _, path::Path, sync::Arc, time::Duration};

use mvm_queue_core::sql::Statement;
use openraft::rt::WatchReceiver as _;
use rusqlite::Connection;
use tokio::time::timeout;

use super::harness::{Cluster, statement, wait_until};
use crate::{Ended, Loss, OpenError, Replica, Salvaged, database, log::LOG_FOLDER, state};

const MINUTE: Duration = Duration::from_secs(60);

fn read_old() -> Statement {
    statement("SELECT json(text) FROM old", vec![])
}

/// A cluster with a table that no later write touches. Its one value ends in a page of its own.
async fn with_old_rows(size: u64) -> Cluster {
    let cluster = Cluster::formed(size).await;
    let create = "CREATE TABLE old AS SELECT json_quote(format('%.6000c', 'x') || 'END') AS text";
    cluster.write(statement(create, vec![])).await;
    cluster.insert(1).await;
    for node in 1..=size {
        cluster.wait_count(node, 1).await;
    }
    cluster
}

/// Overwrites bytes of the database of a killed node, at the offset that `find` returns.
fn overwrite(store: &Path, bytes: &[u8], find: impl FnOnce(&Connection, &[u8]) -> usize) {
    let (_, path) = state::newest(store).unwrap();
    let connection = Connection::open(&path).unwrap();
    let checkpoint = "PRAGMA wal_checkpoint(TRUNCATE)";
    connection.query_row(checkpoint, (), |_| Ok(())).unwrap();
    let offset = find(&connection, &fs::read(&path).unwrap());
    let file = fs::File::options().write(true).open(&path).unwrap();
    file.write_all_at(bytes, offset as u64).unwrap();
}

fn zero_old_page(store: &Path) {
    overwrite(store, &[0; 4096], |connection, _| {
        let root = "SELECT rootpage FROM sqlite_schema WHERE name = 'old'";
        let page: u32 = connection.query_row(root, (), |row| row.get(0)).unwrap();
        (page as usize - 1) * 4096
    });
}

/// Restarts the leader with some damage, and has it lead again.
async fn damaged_leader(cluster: &Cluster, damage: impl FnOnce(&Path)) -> Arc<Replica> {
    let node = cluster.leader().await.node();
    cluster.kill(node).await;
    damage(&cluster.store(node));
    let replica = cluster.start(node).await.unwrap();
    assert_eq!(cluster.leader().await.node(), node);
    replica
}

/// The replica ends, stays out of service after a restart, and returns with another node's database.
async fn check_is_replaced(cluster: &Cluster, replica: &Replica) {
    let ended = timeout(MINUTE, replica.ended()).await;
    assert!(matches!(ended, Ok(Ended::Damaged(_))), "{ended:?}");
    let node = replica.node();
    cluster.kill(node).await;
    let refused = cluster.start(node).await.unwrap_err();
    assert!(
        matches!(refused, OpenError::DatabaseDamaged(_)),
        "{refused}"
    );
    cluster.rebuild(node).await.unwrap();
    let replica = cluster.start(node).await.unwrap();
    assert_eq!(replica.read(&read_old()).await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn damage_that_a_read_meets_ends_the_replica() {
    for is_glance in [false, true] {
        let cluster = with_old_rows(3).await;
        let replica = damaged_leader(&cluster, zero_old_page).await;
        cluster.insert(2).await;
        match is_glance {
            true => replica.glance(&read_old()).await.unwrap_err(),
            false => replica.read(&read_old()).await.unwrap_err(),
        };
        check_is_replaced(&cluster, &replica).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_database_makes_no_backup() {
    let cluster = with_old_rows(3).await;
    let replica = damaged_leader(&cluster, zero_old_page).await;
    replica.back_up("backup".into()).await.unwrap().unwrap_err();
    let backups = fs::read_dir(cluster.store(replica.node()).join("backups"));
    assert_eq!(backups.unwrap().count(), 0);
    check_is_replaced(&cluster, &replica).await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_database_is_not_sent_to_another_node() {
    let cluster = with_old_rows(3).await;
    let replica = damaged_leader(&cluster, zero_old_page).await;
    replica.lend_copy(None).await.unwrap_err();
    check_is_replaced(&cluster, &replica).await;
}

#[tokio::test(start_paused = true)]
async fn a_silent_node_does_not_keep_a_database_from_being_fetched_from_the_next() {
    let cluster = with_old_rows(3).await;
    cluster.kill(3).await;
    cluster.network.cut(3, 1);
    timeout(MINUTE, cluster.rebuild(3)).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_is_still_lent_is_not_given_to_a_node_that_needs_a_newer_one() {
    let cluster = with_old_rows(2).await;
    let (one, two) = [1, 2]
        .map(|node| cluster.network.replica(node).unwrap())
        .into();
    one.lend_copy(None).await.unwrap();
    cluster.insert(2).await;
    cluster.wait_count(1, 2).await;
    cluster.wait_count(2, 2).await;
    crate::replica::compact::shorten(&two, u64::MAX)
        .await
        .unwrap();
    wait_until("the log is shortened", || {
        two.raft().metrics().borrow_watched().purged.is_some()
    })
    .await;
    cluster.kill(2).await;
    cluster.rebuild(2).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_fetched_database_replaces_a_longer_log_of_an_older_term() {
    let cluster = with_old_rows(3).await;
    let leader = cluster.leader().await;
    let node = leader.node();
    for other in cluster.others(node) {
        cluster.network.cut(node, other);
        cluster.network.cut(other, node);
    }
    for _ in 0..10 {
        let lost = leader.write(vec![statement("DELETE FROM t", vec![])], None);
        timeout(Duration::from_millis(10), lost).await.unwrap_err();
    }
    cluster.kill(node).await;
    cluster.insert(2).await;
    for other in cluster.others(node) {
        cluster.wait_count(other, 2).await;
    }
    assert!(cluster.leader().await.view().last_log_index < leader.view().last_log_index);
    drop(leader);
    cluster.network.heal();
    cluster.rebuild(node).await.unwrap();
    cluster.start(node).await.unwrap();
    cluster.insert(3).await;
    cluster.wait_count(node, 3).await;
}

/// A node of release a8cd51e sends such copies.
#[tokio::test(start_paused = true)]
async fn a_damaged_copy_is_not_installed() {
    let cluster = with_old_rows(1).await;
    cluster.kill(1).await;
    zero_old_page(&cluster.store(1));
    let (_, path) = state::newest(&cluster.store(1)).unwrap();
    assert!(database::is_broken(&database::settle(&path).unwrap_err()));
}

/// Two nodes have no majority to decide, and the leader's database would otherwise replace the intact one.
#[tokio::test(start_paused = true)]
async fn a_damaged_value_is_found_by_a_comparison() {
    for size in [2, 3] {
        let cluster = with_old_rows(size).await;
        let damage = |store: &Path| {
            let end = |file: &[u8]| file.windows(4).position(|bytes| bytes == b"END\"");
            overwrite(store, &[b'\\'; 4], |_, file| end(file).unwrap());
        };
        let replica = damaged_leader(&cluster, damage).await;
        replica.read(&read_old()).await.unwrap_err();
        assert_eq!(replica.damage(), None);
        replica.suspect_damage();
        check_is_replaced(&cluster, &replica).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_that_fails_on_all_nodes_ends_none() {
    let cluster = with_old_rows(3).await;
    let leader = cluster.leader().await;
    let (follower, before) = (1 + leader.node() % 3, leader.view());
    let follower = cluster.network.replica(follower).unwrap();
    let wrong = statement("SELECT CAST(x'ff' AS TEXT)", vec![]);
    follower.read(&wrong).await.unwrap_err();
    follower.suspect_damage();
    timeout(MINUTE, follower.ended()).await.unwrap_err();
    let compared = leader.view().last_log_index - before.last_log_index;
    assert_eq!((compared, leader.damage()), (1, None));
}

#[tokio::test(start_paused = true)]
async fn a_store_is_salvaged_from_its_database_and_the_rest_of_its_log() {
    let cluster = with_old_rows(1).await;
    let replica = cluster.network.leave(1).unwrap();
    for insert in ["INSERT INTO t VALUES (2)", "INSERT INTO t VALUES (3)"] {
        let insert = vec![statement(insert, vec![])];
        replica.write(insert, None).await.unwrap();
    }
    // These two are acknowledged, and only the log has them.
    replica.state().kill();
    let (store, backup) = (cluster.store(1), cluster.folder.path().join("backup"));
    let salvage = || {
        cluster.disks[&1].export(&store.join(LOG_FOLDER));
        let salvaged = crate::salvage(&store, &backup).unwrap();
        let backup = Connection::open(&backup).unwrap();
        let count = |sql| backup.query_row(sql, (), |row| row.get::<_, u32>(0));
        let rows = ["SELECT count(*) FROM t", "SELECT count(*) FROM old"].map(count);
        (salvaged, rows.map(Result::unwrap))
    };
    let whole = (Salvaged::Whole(replica.reach().unwrap()), [3, 1]);
    let damage_first_entry = || cluster.disks[&1].damage("00000000000000000000.log", 40);

    damage_first_entry();
    assert_eq!(salvage(), whole);
    assert_eq!(crate::reach(&store), replica.reach());

    zero_old_page(&store);
    let (salvaged, rows) = salvage();
    assert!(
        matches!(salvaged, Salvaged::Partial { loss: Loss::Rows { incomplete, .. }, .. } if incomplete == ["old"])
    );
    assert_eq!(rows, [3, 0]);
    assert_eq!(crate::reach(&store), None);

    // That turns the bits back.
    damage_first_entry();
    assert_eq!(salvage(), whole);
}

#[tokio::test(start_paused = true)]
async fn a_log_with_a_gap_is_not_taken_for_all_that_there_was() {
    let cluster = with_old_rows(1).await;
    let had = cluster.network.replica(1).unwrap().reach();
    cluster.kill(1).await;
    let (store, backup) = (cluster.store(1), cluster.folder.path().join("backup"));
    // It spans heads of records.
    for offset in 200..300 {
        cluster.disks[&1].damage("00000000000000000000.log", offset);
    }
    cluster.disks[&1].export(&store.join(LOG_FOLDER));
    let loss = || match crate::salvage(&store, &backup).unwrap() {
        Salvaged::Partial { had: known, loss } if known == had => loss,
        other => panic!("{other:?}"),
    };
    zero_old_page(&store);
    assert!(crate::reach(&store) < had);
    assert!(matches!(loss(), Loss::Rows { .. }));
    for ending in ["db", "db-wal", "db-shm"] {
        let _ = fs::remove_file(state::first_path(&store).with_extension(ending));
    }
    assert_eq!(loss(), Loss::Entries(crate::reach(&store)));
}

#[tokio::test(start_paused = true)]
async fn the_backup_of_a_database_that_then_differs_is_renamed() {
    let cluster = with_old_rows(3).await;
    let leader = cluster.leader().await;
    let odd = 1 + leader.node() % 3;
    let has = |node: u64, name: &str| cluster.store(node).join("backups").join(name).exists();
    for name in ["good", "spoilt"] {
        leader.back_up(name.into()).await.unwrap().unwrap();
        wait_until("it has the backup", || has(odd, name)).await;
        leader.compare().await.unwrap();
        if name == "good" {
            cluster.spoil(odd);
        }
    }
    assert!(
        has(odd, "good")
            && has(odd, "spoilt.differs")
            && !has(odd, "spoilt")
            && has(leader.node(), "spoilt")
    );
}

#[tokio::test(start_paused = true)]
async fn a_database_that_differed_from_the_others_is_not_salvaged() {
    let cluster = with_old_rows(1).await;
    cluster.spoil(1);
    cluster.network.replica(1).unwrap().renew(1);
    cluster.kill(1).await;
    let (store, backup) = (cluster.store(1), cluster.folder.path().join("backup"));
    cluster.disks[&1].export(&store.join(LOG_FOLDER));
    crate::salvage(&store, &backup).unwrap();
    let backup = Connection::open(&backup).unwrap();
    let rows = backup.query_row("SELECT count(*) FROM t", (), |row| row.get(0));
    assert_eq!(rows, Ok(1));
}
