//! The ways of a cluster, one after the other: found, write, lose a node, a leader, a disk, a database.

use std::{any::Any, pin::pin, sync::Arc, time::Duration};

use mvm_queue_core::sql::Value;
use openraft::rt::WatchReceiver as _;
use tokio::time::{Instant, sleep, timeout};

use super::{
    disk::SimulatedDisk,
    harness::{Cluster, options, statement},
};
use crate::{
    Answer, Ended, Incarnation, Replica,
    hang::{DATABASE_PATIENCE, LOG_PATIENCE},
    types::{SnapshotMeta, Vote},
    wire::Progress,
};

#[tokio::test(start_paused = true)]
async fn what_is_left_of_a_node_holds_no_lock() {
    let cluster = Cluster::formed(1).await;
    cluster.insert(1).await;
    // The database waits for the disk when the node ends.
    let replica = cluster.leader().await;
    let insert = statement("INSERT INTO t VALUES (2)", vec![]);
    let written = timeout(
        Duration::from_micros(100),
        replica.write(vec![insert], None),
    );
    written.await.unwrap_err();
    cluster.network.leave(1);
    drop(replica);
    cluster.start(1).await.unwrap();
    cluster.insert(3).await;
    cluster.wait_count(1, 3).await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_forms_writes_and_outlives_its_leader() {
    let began = Instant::now();
    let cluster = Cluster::formed(3).await;
    assert!(
        began.elapsed() < Duration::from_secs(1),
        "{:?}",
        began.elapsed()
    );
    for number in 0..5 {
        cluster.insert(number).await;
    }
    let refused = cluster
        .write(statement("INSERT INTO t VALUES (3)", vec![]))
        .await;
    assert!(matches!(refused, Answer::Refused(_)), "{refused:?}");
    for node in 1..=3 {
        cluster.wait_count(node, 5).await;
    }
    let leader = cluster.leader().await.node();
    cluster.kill(leader).await;
    let killed = Instant::now();
    cluster.insert(5).await;
    assert!(
        killed.elapsed() < Duration::from_millis(1_500),
        "{:?}",
        killed.elapsed()
    );
    cluster.start(leader).await.unwrap();
    cluster.wait_count(leader, 6).await;
    let compared = cluster.leader().await.compare().await.unwrap();
    assert_eq!(
        (compared.same.len(), compared.differ.len()),
        (3, 0),
        "{compared:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_founder_stands_once_when_others_can_vote() {
    let cluster = Cluster::new(3);
    let founder = cluster.start(1).await.unwrap();
    let founding = tokio::spawn({
        let (founder, members) = (Arc::clone(&founder), cluster.incarnations.clone());
        async move { founder.initialize(members).await }
    });
    // An election takes less.
    sleep(Duration::from_secs(2)).await;
    cluster.start(2).await.unwrap();
    let began = Instant::now();
    founding.await.unwrap().unwrap();
    founder
        .wait_for_leader(|leader, _term| leader.is_some())
        .await;
    let took = began.elapsed();
    assert!(took < Duration::from_millis(300), "{took:?}");
    assert_eq!(founder.view().term, 1);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_does_not_hear_the_leader_deposes_it_only_with_a_majority() {
    let cluster = Cluster::formed(3).await;
    let leader = cluster.leader().await;
    let (before, lost) = (leader.view(), 1 + leader.node() % 3);
    let others: Vec<u64> = (1..=3).filter(|node| *node != lost).collect();
    for cut_from in [others, vec![leader.node()]] {
        for other in cut_from {
            cluster.network.cut(lost, other);
            cluster.network.cut(other, lost);
        }
        sleep(Duration::from_secs(10)).await;
        cluster.network.heal();
        cluster.insert(before.term as i64).await;
        cluster.write(statement("DELETE FROM t", vec![])).await;
        sleep(Duration::from_secs(2)).await;
        let after = leader.view();
        assert_eq!((after.leader, after.term), (before.leader, before.term));
    }
}

#[tokio::test(start_paused = true)]
async fn a_mute_leader_acknowledges_nothing_and_is_replaced() {
    let cluster = Cluster::formed(3).await;
    let mute = cluster.leader().await;
    let term = mute.view().term;
    for other in 1..=3 {
        cluster.network.cut(mute.node(), other);
    }
    let insert = statement("INSERT INTO t VALUES (1)", vec![]);
    let written = timeout(Duration::from_secs(3), mute.write(vec![insert], None)).await;
    assert!(!matches!(written, Ok(Ok(_))), "{written:?}");
    let next = cluster.leader().await;
    assert!(next.node() != mute.node() && next.view().term > term);
    // The same row again, which is refused if the first one counts.
    cluster.insert(1).await;
    cluster.network.heal();
    cluster.wait_count(mute.node(), 1).await;
}

/// So slow is a cluster on a busy host that emulates its machines.
#[tokio::test(start_paused = true)]
async fn nodes_that_answer_slowly_elect_a_leader_all_the_same() {
    let cluster = Cluster::formed(3).await;
    let before = cluster.leader().await.view();
    cluster.network.lose_one_in(0, Duration::from_millis(1_500));
    cluster.kill(before.leader.unwrap()).await;
    let left = cluster.network.replicas().remove(0);
    let elected = left.wait_for_leader(|leader, term| leader.is_some() && term > before.term);
    // One stands once it was told in time that it would be elected, which happens to one question in thirty here.
    timeout(Duration::from_secs(120), elected).await.unwrap();
    // It is given the time that it needs to lead.
    sleep(Duration::from_secs(60)).await;
    let elections = left.view().term - before.term;
    assert!(elections < 12, "{elections} elections");
}

#[tokio::test(start_paused = true)]
async fn a_long_cut_makes_no_later_election_slow() {
    let cluster = Cluster::formed(3).await;
    let leader = cluster.leader().await.node();
    for lost in (1..=3).filter(|node| *node != leader) {
        for other in (1..=3).filter(|node| *node != lost) {
            cluster.network.cut(lost, other);
            cluster.network.cut(other, lost);
        }
        sleep(Duration::from_secs(600)).await;
        cluster.network.heal();
        sleep(Duration::from_secs(2)).await;
    }
    assert_eq!(cluster.leader().await.node(), leader);
    cluster.kill(cluster.leader().await.node()).await;
    let killed = Instant::now();
    cluster.insert(2).await;
    assert!(
        killed.elapsed() < Duration::from_secs(2),
        "{:?}",
        killed.elapsed()
    );
}

/// As long as the log is short it is the log that is sent, and else a copy of the database. `MVM_STORE_MB=500` makes it long.
#[tokio::test(start_paused = true)]
async fn a_node_that_was_away_gets_what_it_lacks_once_over_a_slow_link() {
    const RATE: u64 = 100_000_000 / 8;
    let megabytes = std::env::var("MVM_STORE_MB").map_or(24, |text| text.parse().unwrap());
    let cluster = Cluster::formed(3).await;
    let away = cluster.leave_behind(megabytes * 1_000_000).await;
    let before = cluster.leader().await.view();
    cluster.network.limit(RATE);
    let (carried, began) = (cluster.network.carried_to(away), Instant::now());
    cluster.start(away).await.unwrap();
    let lacks = megabytes as f64 * 1e6;
    let least = Duration::from_secs_f64(lacks / RATE as f64);
    while cluster.counted(away).await != Some(1) {
        assert!(began.elapsed() < 2 * least, "{:?}", began.elapsed());
        sleep(Duration::from_millis(50)).await;
    }
    let carried = (cluster.network.carried_to(away) - carried) as f64;
    println!("{:?}, {:?} at least", began.elapsed(), least);
    assert!(carried < 1.1 * lacks, "{carried} bytes for {lacks}");
    let after = cluster.leader().await.view();
    assert_eq!((after.leader, after.term), (before.leader, before.term));
}

#[tokio::test(start_paused = true)]
async fn a_copy_goes_on_where_it_broke_off_also_from_another_leader() {
    // More than the log keeps.
    const LACKS: u64 = 110_000_000;
    let cluster = Cluster::formed(3).await;
    let away = cluster.leave_behind(LACKS as usize).await;
    // The leader keeps the node's entries for the first 10 s of its silence.
    sleep(Duration::from_secs(20)).await;
    for replica in cluster.network.replicas() {
        assert!(replica.raft().metrics().borrow_watched().purged.is_some());
    }
    let leader = cluster.leader().await;
    let folder = cluster.folder.path().join(leader.node().to_string());
    let is_copy =
        |file: std::fs::DirEntry| file.file_name().as_encoded_bytes().starts_with(b"copy-");
    let mut files = std::fs::read_dir(folder).unwrap().flatten();
    assert!(
        !files.any(is_copy),
        "a copy is made for a node that is away"
    );

    cluster.network.limit(100_000_000 / 8);
    let before = cluster.network.carried_to(away);
    let carried = || cluster.network.carried_to(away) - before;
    let wait_carried = async |bytes| {
        let began = Instant::now();
        while carried() < bytes {
            assert!(began.elapsed() < Duration::from_secs(30), "{}", carried());
            sleep(Duration::from_millis(10)).await;
        }
    };
    cluster.start(away).await.unwrap();
    wait_carried(LACKS / 3).await;
    cluster.network.cut(leader.node(), away);
    cluster.network.cut(away, leader.node());
    sleep(Duration::from_secs(15)).await;
    cluster.network.heal();
    wait_carried(LACKS * 2 / 3).await;
    assert_ne!(cluster.counted(away).await, Some(1));
    cluster.kill(leader.node()).await;
    cluster.wait_count(away, 1).await;
    assert!(carried() < LACKS * 11 / 10, "{} bytes", carried());
}

/// What was sent into the void is not waited for.
#[tokio::test(start_paused = true)]
async fn a_node_catches_up_as_soon_as_it_is_reached() {
    let cluster = Cluster::formed(3).await;
    let leader = cluster.leader().await.node();
    let away = 1 + leader % 3;
    cluster.wait_count(away, 0).await;
    for (round, is_killed) in [(1, true), (2, false)] {
        if is_killed {
            cluster.kill(away).await;
        } else {
            cluster.network.cut(leader, away);
        }
        cluster.insert(round).await;
        sleep(Duration::from_secs(20)).await;
        if is_killed {
            cluster.network.cut(leader, away);
            cluster.start(away).await.unwrap();
            sleep(Duration::from_millis(300)).await;
        }
        cluster.network.heal();
        let healed = Instant::now();
        cluster.wait_count(away, round as u64).await;
        let took = healed.elapsed();
        assert!(
            took < Duration::from_millis(2_500),
            "round {round}: {took:?}"
        );
        assert_eq!(cluster.leader().await.node(), leader);
    }
}

/// Signs of life wait there behind entries for longer than they are waited for.
#[tokio::test(start_paused = true)]
async fn a_very_slow_link_brings_what_a_node_lacks() {
    const RATE: u64 = 50_000;
    const ENTRIES: u64 = 100;
    let cluster = Cluster::formed(3).await;
    let away = 1 + cluster.leader().await.node() % 3;
    cluster.wait_count(away, 0).await;
    cluster.kill(away).await;
    for number in 0..ENTRIES {
        let large = "x".repeat(20_000);
        let insert = statement(
            "INSERT INTO t SELECT ?1 WHERE ?2 IS NOT NULL",
            vec![Value::Integer(number as i64), Value::Text(large)],
        );
        assert_eq!(cluster.write(insert).await, Answer::Done(vec![]));
    }
    cluster.network.limit(RATE);
    let began = Instant::now();
    cluster.start(away).await.unwrap();
    let least = Duration::from_secs(ENTRIES * 20_000 / RATE);
    while cluster.counted(away).await != Some(ENTRIES) {
        assert!(
            began.elapsed() < 2 * least,
            "{:?}",
            cluster.counted(away).await
        );
        sleep(Duration::from_millis(100)).await;
    }
    println!("{:?}, {least:?} at least", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_leader_hands_over_at_once() {
    let cluster = Cluster::formed(3).await;
    for round in 0..4 {
        let leader = cluster.leader().await;
        let began = Instant::now();
        assert!(leader.hand_over().await);
        cluster.insert(round).await;
        assert!(
            began.elapsed() < Duration::from_millis(300),
            "{:?}",
            began.elapsed()
        );
        assert_ne!(cluster.leader().await.node(), leader.node());
    }
    let alone = Cluster::formed(1).await;
    let leader = alone.leader().await;
    let began = Instant::now();
    assert!(!leader.hand_over().await);
    assert_eq!(
        began.elapsed(),
        Duration::ZERO,
        "there is nobody to wait for"
    );
    alone.insert(1).await;
}

/// Lets something of a leader hang until what `hang` returns is dropped. Within some time others must write without it.
async fn check_hang(hang: impl FnOnce(&Cluster, &Replica) -> Box<dyn Any>, within: Duration) {
    let cluster = Cluster::formed(3).await;
    cluster.insert(1).await;
    let leader = cluster.leader().await;
    // So that nothing is under way.
    sleep(Duration::from_secs(1)).await;
    let hanging = hang(&cluster, &leader);
    let began = Instant::now();
    let writing = tokio::spawn({
        let leader = Arc::clone(&leader);
        let insert = statement("INSERT INTO t VALUES (2)", vec![]);
        async move { leader.write(vec![insert], None).await }
    });
    let ended = timeout(within, leader.ended()).await;
    assert!(matches!(ended, Ok(Ended::Hangs(_))), "{ended:?}");
    let node = leader.node();
    cluster.network.leave(node);
    let mut back = pin!(async {
        leader.close().await;
        drop(leader);
        cluster.start(node).await.unwrap()
    });
    let writes = async {
        cluster.insert(3).await;
        let took = began.elapsed();
        assert!(took < within, "{took:?}");
        // Nobody was told that it is there, and it may be.
        let delete = statement("DELETE FROM t WHERE n = 2", vec![]);
        assert_eq!(cluster.write(delete).await, Answer::Done(vec![]));
        sleep(Duration::from_secs(60)).await;
    };
    tokio::select! {
        _ = &mut back => panic!("it is back before its disk answers"),
        () = writes => {}
    }
    drop(hanging);
    back.await;
    writing.await.unwrap().unwrap_err();
    cluster.wait_count(node, 2).await;
    let compared = cluster.leader().await.compare().await.unwrap();
    assert_eq!(compared.same.len(), 3, "{compared:?}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_disk_hangs_gives_way_until_it_answers() {
    let hang = |cluster: &Cluster, leader: &Replica| -> Box<dyn Any> {
        Box::new(cluster.disks[&leader.node()].hang())
    };
    check_hang(hang, LOG_PATIENCE + Duration::from_secs(3)).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_database_hangs_gives_way_until_it_answers() {
    let hang = |_: &Cluster, leader: &Replica| leader.state().hang();
    check_hang(hang, DATABASE_PATIENCE + Duration::from_secs(3)).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_raft_panics_takes_part_again() {
    let cluster = Cluster::formed(3).await;
    let node = cluster.leader().await.node();
    let replica = cluster.network.replica(node).unwrap();
    let raft = replica.raft();
    let asked = raft.external_request(|_state| panic!("as this test wants it"));
    asked.await.unwrap();
    let ended = replica.ended().await;
    assert_eq!(ended, Ended::Failed("Raft has panicked".into()));
    cluster.kill(node).await;
    drop(replica);
    cluster.start(node).await.unwrap();
    cluster.insert(1).await;
    cluster.wait_count(node, 1).await;
}

/// Raft may still have a copy to install when another replica has opened the files.
#[tokio::test(start_paused = true)]
async fn a_closed_database_is_not_replaced() {
    let cluster = Cluster::formed(1).await;
    let replica = cluster.leader().await;
    replica.close().await;
    let meta = SnapshotMeta::default();
    let replacing = replica.state().replace("received".into(), &meta);
    let refused = replacing.await.unwrap_err();
    assert!(refused.to_string().ends_with("is closed"), "{refused}");
}

/// The disk may have been full for a moment.
#[tokio::test(start_paused = true)]
async fn a_copy_that_failed_is_made_anew() {
    let cluster = Cluster::formed(1).await;
    let replica = cluster.leader().await;
    let copy = replica.state().copy(None).await.unwrap();
    let in_its_place = format!("1/copy-{}", copy.number);
    std::fs::create_dir(cluster.folder.path().join(in_its_place)).unwrap();
    replica.lend_copy(None).await.unwrap_err();
    drop(copy);
    replica.lend_copy(None).await.unwrap();
}

/// A leader that is elected again may offer the same copy.
#[tokio::test(start_paused = true)]
async fn a_copy_that_comes_after_an_election_does_not_count_as_installed() {
    let cluster = Cluster::formed(3).await;
    let leader = cluster.leader().await;
    let node = 1 + leader.node() % 3;
    cluster.wait_count(node, 0).await;
    let replica = cluster.network.replica(node).unwrap();
    let copy = leader.lend_copy(None).await.unwrap();
    let former = Vote::new_committed(0, leader.node());
    let ended = loop {
        let fetching = replica.fetching();
        match fetching.fetch(replica.raft(), leader.node(), former, copy.clone()) {
            Progress::Under(_) => sleep(Duration::from_millis(10)).await,
            ended => break ended,
        }
    };
    assert!(matches!(ended, Progress::Failed(_)), "{ended:?}");
}

#[tokio::test(start_paused = true)]
async fn a_node_without_its_disk_comes_in_as_another() {
    let mut cluster = Cluster::formed(3).await;
    cluster.insert(1).await;
    for (node, rows) in [(2, 2), (1, 3)] {
        cluster.kill(node).await;
        std::fs::remove_dir_all(cluster.folder.path().join(node.to_string())).unwrap();
        cluster.disks.insert(node, SimulatedDisk::default());
        cluster.incarnations.insert(node, Incarnation(200 + node));
        let replica = cluster.start(node).await.unwrap();
        let began = Instant::now();
        loop {
            let leader = cluster.leader().await.node();
            if replica.request_membership(leader).await.is_ok() {
                break;
            }
            assert!(began.elapsed() < Duration::from_secs(30));
            sleep(Duration::from_millis(50)).await;
        }
        cluster.insert(10 + node as i64).await;
        cluster.wait_count(node, rows).await;
        assert!(replica.has_vote());
    }
    for node in 1..=3 {
        cluster.wait_count(node, 3).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_database_that_differs_or_is_broken_comes_anew() {
    let cluster = Cluster::formed(3).await;
    cluster.insert(1).await;
    let odd = 1 + cluster.leader().await.node() % 3;
    let replica = cluster.network.replica(odd).unwrap();
    cluster.wait_count(odd, 1).await;
    cluster.spoil(odd);
    let compared = cluster.leader().await.compare().await.unwrap();
    assert_eq!(compared.differ, [odd], "{compared:?}");
    assert!(matches!(replica.ended().await, Ended::Damaged(_)));
    cluster.kill(odd).await;
    drop(replica);
    let options = options(cluster.folder.path(), odd, cluster.incarnations[&odd]);
    let wire = cluster.network.wire(odd);
    let others: Vec<u64> = (1..=3).filter(|node| *node != odd).collect();
    crate::rebuild(&options, &wire, &others).await.unwrap();
    cluster.start(odd).await.unwrap();
    cluster.insert(2).await;
    cluster.wait_count(odd, 2).await;
}

/// A node removes the files of the first release when its database is confirmed.
#[tokio::test(start_paused = true)]
async fn only_a_majority_confirms_a_database() {
    for (size, is_confirmed) in [(2, false), (3, true)] {
        let cluster = Cluster::formed(size).await;
        cluster.insert(1).await;
        let leader = cluster.leader().await;
        let odd = 1 + leader.node() % size;
        cluster.wait_count(odd, 1).await;
        cluster.spoil(odd);
        assert_eq!(leader.compare().await.unwrap().differ, [odd]);
        let confirmed = timeout(Duration::from_secs(1), leader.confirmed()).await;
        assert_eq!(confirmed.is_ok(), is_confirmed, "{size} nodes");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_in_a_row_take_one_round_trip_each_and_the_last_commit_is_told() {
    let cluster = Cluster::formed(2).await;
    let leader = cluster.leader().await;
    let before = cluster.network.messages();
    for _ in 0..100 {
        let insert = statement("INSERT INTO t VALUES (NULL)", vec![]);
        leader.write(vec![insert], None).await.unwrap();
    }
    let round_trips = (cluster.network.messages() - before) / 2;
    assert!(round_trips < 110, "{round_trips}");
    // By the simulated clock, and far less than a heartbeat.
    let written = Instant::now();
    cluster.wait_count(3 - leader.node(), 100).await;
    assert!(written.elapsed() <= Duration::from_millis(20));
}
