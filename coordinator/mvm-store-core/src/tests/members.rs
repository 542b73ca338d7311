//! Leaders that restart or lose their majority, memberships that were left half changed, and directories that return.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::{BufMut as _, Bytes};
use futures_util::{TryStreamExt as _, stream::FuturesOrdered};
use mvm_queue_core::sql::Value;
use openraft::ChangeMembers;
use tokio::time::{sleep, timeout};

use super::harness::{Cluster, statement, wait_until};
use crate::{
    Ended, Incarnation, Replica,
    wire::{Envelope, Request},
};

const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn a_leader_whose_sync_lost_an_entry_does_not_use_its_id_again() {
    let cluster = Cluster::formed(3).await;
    let leader = cluster.leader().await;
    let (node, before) = (leader.node(), leader.view());
    let disk = &cluster.disks[&node];
    disk.fail(true);
    let lost = statement("INSERT INTO t VALUES (1)", vec![]);
    leader.write(vec![lost], None).await.unwrap_err();
    assert!(matches!(leader.ended().await, Ended::Failed(_)));
    sleep(Duration::from_millis(10)).await;
    let follower = cluster.network.replica(1 + node % 3).unwrap();
    assert_eq!(follower.view().last_log_index, before.last_log_index + 1);
    cluster.kill(node).await;
    disk.drop_cache();
    disk.fail(false);

    let reopened = cluster.start(node).await.unwrap();
    cluster.insert(2).await;
    assert!(reopened.view().term > before.term);
    let compared = cluster.leader().await.compare().await.unwrap();
    assert_eq!(compared.same.len(), 3, "{compared:?}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_restarts_alone_does_not_lead() {
    let cluster = Cluster::formed(3).await;
    let leader = cluster.leader().await.node();
    for node in 1..=3 {
        cluster.kill(node).await;
    }
    let replica = cluster.start(leader).await.unwrap();
    let known = replica.wait_for_leader(|known, _term| known.is_some());
    timeout(MINUTE, known).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_reaches_one_follower_of_four_steps_down() {
    let cluster = Cluster::formed(5).await;
    let leader = cluster.leader().await;
    let [_bridge, one, two, down] = cluster.others(leader.node())[..] else {
        panic!("there are four others");
    };
    cluster.kill(down).await;
    for node in [one, two] {
        cluster.network.cut(leader.node(), node);
        cluster.network.cut(node, leader.node());
    }
    wait_until("the leader steps down", || !leader.leads()).await;
    cluster.insert(1).await;
    let view = cluster.leader().await.view();

    // The former leader returns without a further election.
    cluster.network.heal();
    cluster.wait_count(leader.node(), 1).await;
    assert_eq!(leader.view().term, view.term);
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_takes_writes_in_order_before_any_follower_has_answered_it() {
    let cluster = Cluster::formed(3).await;
    let leader = cluster.leader().await;
    let next = cluster.network.replica(1 + leader.node() % 3).unwrap();
    let create = statement("CREATE TABLE ordered (n TEXT)", vec![]);
    leader.write(vec![create], None).await.unwrap();
    let values = Vec::from_iter((10..30).map(|value| value.to_string()));
    let writing = async {
        next.wait_for_leader(|leader, _| leader == Some(next.node()))
            .await;
        let writes = values.iter().map(|value| {
            let insert = statement(
                "INSERT INTO ordered VALUES (?1)",
                vec![Value::Text(value.clone())],
            );
            next.write(vec![insert], None)
        });
        FuturesOrdered::from_iter(writes)
            .try_collect::<Vec<_>>()
            .await
    };
    let (_, written) = tokio::join!(leader.hand_over_to(next.node()), timeout(MINUTE, writing));
    written.unwrap().unwrap();
    let all = statement("SELECT n FROM ordered ORDER BY rowid", vec![]);
    assert_eq!(next.read(&all).await.unwrap(), values);
}

/// A leader of release a8cd51e left this state when a request to join timed out between the two steps.
#[tokio::test(start_paused = true)]
async fn the_next_leader_finishes_a_joint_membership() {
    let cluster = Cluster::formed(3).await;
    let leader = cluster.leader().await;
    let node = BTreeSet::from([1 + leader.node() % 3]);
    let raft = leader.raft();
    let demoted = raft.change_membership(ChangeMembers::RemoveVoters(node.clone()), true);
    demoted.await.unwrap();
    let as_that_release = leader.admitting.lock().await;
    let promoting = leader.enter_joint(ChangeMembers::AddVoterIds(node));
    promoting.await.unwrap();
    sleep(Duration::from_secs(5)).await;
    for replica in cluster.network.replicas() {
        assert_eq!(replica.members().membership().get_joint_config().len(), 2);
        assert_eq!(replica.view().voters.len(), 2);
        assert!(!replica.is_voter());
    }

    for node in 1..=3 {
        cluster.kill(node).await;
    }
    drop(as_that_release);
    for node in 1..=3 {
        cluster.start(node).await.unwrap();
    }
    let are_voters = || cluster.network.replicas().iter().all(|it| it.is_voter());
    wait_until("all are voters", are_voters).await;
    // The older half of the joint membership needed it.
    cluster.kill(leader.node()).await;
    cluster.insert(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_replaced_directory_gets_no_answer_as_a_candidate_and_learns_why() {
    let mut cluster = Cluster::formed(3).await;
    let leader = cluster.leader().await;
    let node = 1 + leader.node() % 3;
    let others = cluster.others(node);
    cluster.kill(node).await;
    let (disk, former) = (cluster.disks[&node].image(), cluster.incarnations[&node]);
    let replica = cluster.start_empty(node).await;
    timeout(MINUTE, replica.join(&others, &|_| {}))
        .await
        .unwrap();
    timeout(MINUTE, replica.stay_member(&others))
        .await
        .unwrap_err();

    let last = leader.log().lock().await.last();
    let canvass = async |leader: &Arc<Replica>, incarnation: Incarnation| {
        let incarnation = Some(incarnation);
        let envelope = Envelope {
            from: node,
            to: None,
            asked: Request::Canvass { last, incarnation },
        };
        leader.answer(envelope.encode()).await
    };
    canvass(&leader, cluster.incarnations[&node]).await.unwrap();
    let rejected = canvass(&leader, former).await.unwrap_err();
    assert!(rejected.to_string().contains("replaced"), "{rejected}");

    cluster.kill(node).await;
    std::fs::remove_dir_all(cluster.store(node)).unwrap();
    cluster.disks.insert(node, disk);
    cluster.incarnations.insert(node, former);
    let returned = cluster.start(node).await.unwrap();
    let told_by = timeout(MINUTE, returned.stay_member(&others)).await;
    assert_eq!(told_by, Ok(leader.node()));
}

/// Its requests for votes end before the sender's incarnation.
#[tokio::test(start_paused = true)]
async fn a_candidate_of_release_a8cd51e_is_answered() {
    let cluster = Cluster::formed(3).await;
    let mut message = Vec::new();
    message.put_u64_le(2);
    message.put_u8(1);
    message.put_u64_le(cluster.incarnations[&1].0);
    // A canvass by a node without entries.
    message.put_slice(&[11, 0]);
    let replica = cluster.network.replica(1).unwrap();
    replica.answer(Bytes::from(message)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_follower_whose_disk_went_back_catches_up_by_the_log_or_by_a_copy() {
    for is_log_shortened in [false, true] {
        let mut cluster = Cluster::formed(3).await;
        let leader = cluster.leader().await;
        let (node, term) = (1 + leader.node() % 3, leader.view().term);
        cluster.wait_count(node, 0).await;
        let earlier = cluster.disks[&node].image();
        for number in 0..20 {
            cluster.insert(number).await;
        }
        cluster.wait_count(node, 20).await;
        if is_log_shortened {
            let last = leader.view().applied_index;
            crate::replica::compact::shorten(&leader, last)
                .await
                .unwrap();
        }

        cluster.kill(node).await;
        std::fs::remove_dir_all(cluster.store(node)).unwrap();
        cluster.disks.insert(node, earlier);
        cluster.start(node).await.unwrap();
        cluster.wait_count(node, 20).await;
        // It counts for the majority again.
        cluster.kill(6 - node - leader.node()).await;
        cluster.insert(20).await;
        assert_eq!(leader.view().term, term);
    }
}
